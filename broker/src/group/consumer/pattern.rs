//! The regular expressions of subscriptions. Kafka specifies the syntax of RE2/J, and matches whole topic
//! names.

use regex::bytes::{Regex, RegexBuilder};

/// The most memory that a compiled expression may use. Matching takes linear time for every expression.
const COMPILED_BYTES_MAX: usize = 2 << 20;
/// The parser's memory grows with the length of the expression, before the limit above applies.
const EXPRESSION_BYTES_MAX: usize = 64 << 10;
/// The longest expression that may contain a Unicode class.
const UNICODE_BYTES_MAX: usize = 1 << 10;

pub(super) struct Pattern(Regex);

impl Pattern {
    /// The error is the message for the client.
    pub fn new(expression: &str) -> Result<Pattern, String> {
        let invalid = |reason: &str| format!("the regular expression {expression:.200} is invalid: {reason}");
        if expression.len() > EXPRESSION_BYTES_MAX {
            return Err(invalid(&format!("it is longer than {EXPRESSION_BYTES_MAX} bytes")));
        }
        let translated = translate(expression);
        // RE2 has neither flag, and both could turn on Unicode mode.
        if has_flag(&translated, 'u') || has_flag(&translated, 'x') {
            return Err(invalid("the flags u and x are not supported"));
        }
        // As in RE2, classes such as `\w` are ASCII. Only a class such as `\pL` needs Unicode mode, where
        // ignoring case takes a million steps per class.
        let may_use_unicode = expression.len() <= UNICODE_BYTES_MAX && !has_flag(&translated, 'i');
        let compile = |text: &str| {
            let build =
                |unicode| RegexBuilder::new(text).unicode(unicode).size_limit(COMPILED_BYTES_MAX).build();
            build(false).or_else(|error| if may_use_unicode { build(true) } else { Err(error) })
        };
        // The expression is also compiled alone, because the enclosing group would make `a)(b` valid.
        let compiled = compile(&translated).and_then(|_| compile(&format!(r"\A(?:{translated})\z")));
        compiled.map(Pattern).map_err(|error| invalid(error.to_string().lines().last().unwrap_or_default()))
    }

    pub fn matches(&self, topic: &str) -> bool {
        self.0.is_match(topic.as_bytes())
    }
}

/// Whether a group such as `(?i)` or `(?s-i:…)` names this flag.
fn has_flag(expression: &str, flag: char) -> bool {
    let mut groups = expression.split("(?").skip(1);
    groups.any(|group| group.chars().take_while(|c| c.is_ascii_alphabetic() || *c == '-').any(|c| c == flag))
}

/// Rewrites what RE2 accepts and the `regex` crate reads differently: `\Q…\E`, and `[`, `&`, `~` and a `-`
/// after `\w` in a class.
fn translate(expression: &str) -> String {
    let mut out = String::with_capacity(expression.len());
    let mut rest = expression;
    let mut in_class = false;
    while let Some(first) = rest.chars().next() {
        let mut length = first.len_utf8();
        if let Some(quoted) = rest.strip_prefix(r"\Q") {
            let (literal, after) = quoted.split_once(r"\E").unwrap_or((quoted, ""));
            out.push_str(&regex::escape(literal));
            rest = after;
            continue;
        }
        match first {
            '\\' => length += rest[1..].chars().next().map_or(0, char::len_utf8),
            '[' if !in_class => in_class = true,
            '[' if rest.starts_with("[:") => length = rest.find(":]").map_or(rest.len(), |end| end + 2),
            ']' => in_class = false,
            '[' | '&' | '~' if in_class => out.push('\\'),
            '-' if in_class && [r"\w", r"\d", r"\s", ":]"].iter().any(|class| out.ends_with(class)) => {
                out.push('\\');
            }
            _ => {}
        }
        let (token, after) = rest.split_at(length);
        out.push_str(token);
        rest = after;
    }
    out
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn an_expression_in_the_syntax_of_re2_matches_whole_names() {
        for (expression, matched, other) in [
            ("orders", "orders", "orders-eu"),
            ("a|b.*", "bc", "ab"),
            ("(^shop.*)|(^views$)", "shop.orders", "views2"),
            (r"\Qshop.orders\E-\d+", "shop.orders-12", "shop-orders-12"),
            (r"[\w-.]{1,249}", "a-b.c", ""),
            (r"[[:alpha:]-]+\p{Nd}", "a-b7", "a.b7"),
            ("(?i)ORDERS", "orders", "order"),
        ] {
            let pattern = Pattern::new(expression).unwrap();
            assert!(pattern.matches(matched) && !pattern.matches(other), "{expression}");
        }
    }

    #[test]
    fn invalid_and_oversized_expressions_are_rejected() {
        for expression in [
            "[",
            "a)(b",
            "*a",
            "(?=a)",
            r"(?i)\p{Any}",
            r"(?iu)\p{Any}",
            r"(a)\1",
            "((a{1000}){1000}){1000}",
            &"a".repeat(70_000),
        ] {
            assert!(Pattern::new(expression).is_err(), "{expression:.50}");
        }
    }

    proptest! {
        #[test]
        fn no_text_makes_the_translation_panic(expression in r"[\\QEw\[\]:&é()*-]{0,12}") {
            translate(&expression);
        }
    }
}
