//! Measures a Protobuf schema, before the compiler recurses into it or multiplies its names.

use prost_reflect::prost_types::{DescriptorProto, EnumDescriptorProto, FileDescriptorProto};

/// The bytes that the compiler copies from the names of scopes into the full names of their members.
pub(super) fn names_bytes(file: &FileDescriptorProto) -> usize {
    let scope = file.package().len();
    let services =
        file.service.iter().map(|service| (scope + service.name().len()) * (1 + service.method.len()));
    scope * file.extension.len()
        + services.sum::<usize>()
        + names_of_types(scope, &file.message_type, &file.enum_type)
}

fn names_of_types(scope: usize, messages: &[DescriptorProto], enums: &[EnumDescriptorProto]) -> usize {
    let mut bytes = enums.iter().map(|it| (scope + it.name().len()) * (1 + it.value.len())).sum();
    for message in messages {
        let scope = scope + 1 + message.name().len();
        bytes += scope * (1 + message.field.len() + message.extension.len() + message.oneof_decl.len());
        bytes += names_of_types(scope, &message.nested_type, &message.enum_type);
    }
    bytes
}

/// Whether the open brackets, together with the dots of the present name, ever number more than `limit`. Each part of
/// an option's name, as in `option (a).b.c = 1`, selects a nested message.
pub(super) fn is_nested_beyond(text: &str, limit: usize) -> bool {
    let (mut brackets, mut dots) = (0_usize, 0);
    let mut rest = text;
    while let Some(first) = rest.chars().next() {
        rest = &rest[first.len_utf8()..];
        match first {
            '"' | '\'' => rest = after_string(rest, first),
            '/' if rest.starts_with('*') => rest = after(&rest[1..], "*/"),
            '/' if rest.starts_with('/') => rest = after(rest, "\n"),
            // A comment in the value of an option.
            '#' => rest = after(rest, "\n"),
            '{' | '[' | '<' => (brackets, dots) = (brackets + 1, 0),
            '}' | ']' | '>' => (brackets, dots) = (brackets.saturating_sub(1), 0),
            '.' => dots += 1,
            '=' | ':' | ',' | ';' => dots = 0,
            _ => {}
        }
        if brackets + dots > limit {
            return true;
        }
    }
    false
}

fn after<'a>(text: &'a str, end: &str) -> &'a str {
    text.split_once(end).map_or("", |(_, rest)| rest)
}

/// The compiler reports a line break in a string as an error, and continues after it.
fn after_string(text: &str, quote: char) -> &str {
    let mut characters = text.chars();
    while let Some(character) = characters.next() {
        if character == quote || character == '\n' {
            break;
        }
        if character == '\\' && !characters.as_str().starts_with('\n') {
            characters.next();
        }
    }
    characters.as_str()
}
