//! Compiles a Protobuf schema with its imports, and finds the message that a record names.

use std::cell::RefCell;
use std::collections::HashMap;

use prost_reflect::{FileDescriptor, MessageDescriptor};
use protox::file::{File, FileResolver, GoogleFileResolver};

use super::measure;
use crate::rows::SchemaText;
use crate::rows::input::zigzag;
use crate::rows::limits::{
    Fault, REEXPORTING_FILES_MAX, SCHEMA_DEPTH_MAX, SCHEMA_NAMES_BYTES_MAX, VALUE_DEPTH_MAX,
};

const MAIN_FILE: &str = "registry-schema.proto";

/// Confluent's serializers do not register these imports as references. A file's folder is its package.
/// The definitions equal the descriptors in `googleapis-common-protos` 1.76 and `confluent-kafka` 2.16.
const IMPLIED_FILES: [(&str, &str); 20] = [
    (
        "confluent/meta.proto",
        "import 'google/protobuf/descriptor.proto';
         message Meta { string doc = 1; map<string, string> params = 2; repeated string tags = 3; repeated Rule rules = 4; }
         message Rule { string name = 1; string doc = 2; string expr = 3; string sql = 4; }
         extend google.protobuf.FileOptions { Meta file_meta = 1088; }
         extend google.protobuf.MessageOptions { Meta message_meta = 1088; }
         extend google.protobuf.FieldOptions { Meta field_meta = 1088; }
         extend google.protobuf.EnumOptions { Meta enum_meta = 1088; }
         extend google.protobuf.EnumValueOptions { Meta enum_value_meta = 1088; }",
    ),
    ("confluent/type/decimal.proto", "message Decimal { bytes value = 1; uint32 precision = 2; int32 scale = 3; }"),
    ("confluent/types/decimal.proto", "import public 'confluent/type/decimal.proto';"),
    ("confluent/type/variant.proto", "message Variant { bytes metadata = 1; bytes value = 2; }"),
    (
        "google/type/calendar_period.proto",
        "enum CalendarPeriod { CALENDAR_PERIOD_UNSPECIFIED = 0; DAY = 1; WEEK = 2; FORTNIGHT = 3; MONTH = 4;
         QUARTER = 5; HALF = 6; YEAR = 7; }",
    ),
    (
        "google/type/color.proto",
        "import 'google/protobuf/wrappers.proto';
         message Color { float red = 1; float green = 2; float blue = 3; google.protobuf.FloatValue alpha = 4; }",
    ),
    ("google/type/date.proto", "message Date { int32 year = 1; int32 month = 2; int32 day = 3; }"),
    (
        "google/type/datetime.proto",
        "import 'google/protobuf/duration.proto';
         message DateTime { int32 year = 1; int32 month = 2; int32 day = 3; int32 hours = 4; int32 minutes = 5;
         int32 seconds = 6; int32 nanos = 7;
         oneof time_offset { google.protobuf.Duration utc_offset = 8; TimeZone time_zone = 9; } }
         message TimeZone { string id = 1; string version = 2; }",
    ),
    (
        "google/type/dayofweek.proto",
        "enum DayOfWeek { DAY_OF_WEEK_UNSPECIFIED = 0; MONDAY = 1; TUESDAY = 2; WEDNESDAY = 3; THURSDAY = 4;
         FRIDAY = 5; SATURDAY = 6; SUNDAY = 7; }",
    ),
    ("google/type/decimal.proto", "message Decimal { string value = 1; }"),
    (
        "google/type/expr.proto",
        "message Expr { string expression = 1; string title = 2; string description = 3; string location = 4; }",
    ),
    ("google/type/fraction.proto", "message Fraction { int64 numerator = 1; int64 denominator = 2; }"),
    (
        "google/type/interval.proto",
        "import 'google/protobuf/timestamp.proto';
         message Interval { google.protobuf.Timestamp start_time = 1; google.protobuf.Timestamp end_time = 2; }",
    ),
    ("google/type/latlng.proto", "message LatLng { double latitude = 1; double longitude = 2; }"),
    ("google/type/money.proto", "message Money { string currency_code = 1; int64 units = 2; int32 nanos = 3; }"),
    (
        "google/type/month.proto",
        "enum Month { MONTH_UNSPECIFIED = 0; JANUARY = 1; FEBRUARY = 2; MARCH = 3; APRIL = 4; MAY = 5; JUNE = 6;
         JULY = 7; AUGUST = 8; SEPTEMBER = 9; OCTOBER = 10; NOVEMBER = 11; DECEMBER = 12; }",
    ),
    (
        "google/type/phone_number.proto",
        "message PhoneNumber { message ShortCode { string region_code = 1; string number = 2; }
         oneof kind { string e164_number = 1; ShortCode short_code = 2; } string extension = 3; }",
    ),
    (
        "google/type/postal_address.proto",
        "message PostalAddress { int32 revision = 1; string region_code = 2; string language_code = 3;
         string postal_code = 4; string sorting_code = 5; string administrative_area = 6; string locality = 7;
         string sublocality = 8; repeated string address_lines = 9; repeated string recipients = 10;
         string organization = 11; }",
    ),
    ("google/type/quaternion.proto", "message Quaternion { double x = 1; double y = 2; double z = 3; double w = 4; }"),
    (
        "google/type/timeofday.proto",
        "message TimeOfDay { int32 hours = 1; int32 minutes = 2; int32 seconds = 3; int32 nanos = 4; }",
    ),
];

/// Never reads the file system.
struct Sources {
    texts: HashMap<String, String>,
    parsed: RefCell<Parsed>,
}

/// The measures of the files so far. The compiler resolves a file only after it has been measured.
#[derive(Default)]
struct Parsed {
    /// How many imports lead to each file. The compiler recurses into imports.
    depths: HashMap<String, usize>,
    names_bytes: usize,
    reexporting_files: usize,
}

impl Sources {
    fn parse(&self, name: &str, text: &str) -> Result<File, protox::Error> {
        let mut parsed = self.parsed.borrow_mut();
        let depth = parsed.depths.get(name).copied().unwrap_or(0);
        if depth > SCHEMA_DEPTH_MAX || measure::is_nested_beyond(text, SCHEMA_DEPTH_MAX) {
            return Err(protox::Error::new(format!("it is nested more than {SCHEMA_DEPTH_MAX} levels deep")));
        }
        let file = File::from_source(name, text)?;
        let descriptor = file.file_descriptor_proto();
        parsed.depths.extend(descriptor.dependency.iter().map(|import| (import.clone(), depth + 1)));
        parsed.names_bytes += measure::names_bytes(descriptor);
        parsed.reexporting_files += usize::from(!descriptor.public_dependency.is_empty());
        if parsed.names_bytes > SCHEMA_NAMES_BYTES_MAX {
            return Err(protox::Error::new(format!(
                "its full names take more than {SCHEMA_NAMES_BYTES_MAX} bytes"
            )));
        }
        if parsed.reexporting_files > REEXPORTING_FILES_MAX {
            return Err(protox::Error::new(format!(
                "more than {REEXPORTING_FILES_MAX} of its files have `import public`"
            )));
        }
        Ok(file)
    }
}

impl FileResolver for Sources {
    fn open_file(&self, name: &str) -> Result<File, protox::Error> {
        GoogleFileResolver::new().open_file(name).or_else(|missing| {
            if let Some(text) = self.texts.get(name) {
                return self.parse(name, text);
            }
            let (_, body) = IMPLIED_FILES.iter().find(|(implied, _)| *implied == name).ok_or(missing)?;
            let package = name.rsplit_once('/').unwrap_or_default().0.replace('/', ".");
            File::from_source(name, &format!("syntax = 'proto3'; package {package}; {body}"))
        })
    }
}

pub(in crate::rows) struct ProtoFile {
    descriptor: FileDescriptor,
    /// Confluent's Java serializer spells a map as a repeated message with `option map_entry`.
    declares_entries: bool,
}

pub(in crate::rows) fn compile(schema: &SchemaText) -> Result<ProtoFile, String> {
    let texts = schema.references.iter().cloned().chain([(MAIN_FILE.to_owned(), schema.text.clone())]);
    let mut compiler =
        protox::Compiler::with_file_resolver(Sources { texts: texts.collect(), parsed: RefCell::default() });
    compiler.open_file(MAIN_FILE).map_err(|error| error.to_string())?;
    let mut descriptor = compiler.descriptor_pool().get_file_by_name(MAIN_FILE).ok_or("it is empty")?;
    while let Some(imported) = reexported_file(&descriptor)? {
        descriptor = imported;
    }
    let reference = schema.references.iter().find(|(name, _)| name == descriptor.name());
    let text = reference.map_or(&schema.text, |(_, text)| text);
    Ok(ProtoFile { descriptor, declares_entries: text.contains("option map_entry") })
}

/// If a schema has only an `import public`, Confluent's Java serializer writes the indexes that the message
/// has in the imported file. The indexes cannot choose among several files.
fn reexported_file(file: &FileDescriptor) -> Result<Option<FileDescriptor>, String> {
    if file.messages().next().is_some() {
        return Ok(None);
    }
    let mut imports: Vec<FileDescriptor> = file.public_dependencies().collect();
    if imports.len() > 1 {
        return Err("it has no message of its own, and more than one public import".to_owned());
    }
    Ok(imports.pop())
}

/// Reads the path to a message in its file. The empty path stands for the first message.
pub(in crate::rows) fn read_indexes(input: &mut &[u8], indexes: &mut Vec<usize>) -> Result<(), Fault> {
    let mut next = || usize::try_from(zigzag(input)?).map_err(|_| Fault::Encoding);
    let count = next()?;
    if count > VALUE_DEPTH_MAX {
        return Err(Fault::Encoding);
    }
    indexes.clear();
    for _ in 0..count {
        indexes.push(next()?);
    }
    Ok(())
}

pub(in crate::rows) fn message_at(file: &ProtoFile, indexes: &[usize]) -> Option<MessageDescriptor> {
    let (first, nested) = indexes.split_first().unwrap_or((&0, &[]));
    let mut message = file.descriptor.messages().nth(*first)?;
    for index in nested {
        // Indexes count the messages in the schema's text, and not those that the compiler generates for
        // maps.
        let child = message
            .child_messages()
            .filter(|child| file.declares_entries || !child.is_map_entry())
            .nth(*index)?;
        message = child;
    }
    (!message.is_map_entry()).then_some(message)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rows::SchemaKind;

    #[test]
    fn a_schema_can_import_every_implied_file() {
        let imports = IMPLIED_FILES.map(|(name, _)| format!("import '{name}';")).concat();
        let message = "message M { confluent.type.Variant v = 1 [(confluent.field_meta) = { rules: [{ name: 'r' }] }]; }";
        let text = format!("syntax = 'proto3'; {imports} {message}");
        assert_eq!(
            compile(&SchemaText { kind: SchemaKind::Protobuf, text, references: Vec::new() }).err(),
            None
        );
    }

    #[test]
    fn no_nesting_overflows_the_stack() {
        const LEVELS: usize = 20_000;
        let option =
            "import 'google/protobuf/descriptor.proto'; message N { N n = 1; repeated N r = 2; int32 i = 3; }
                      extend google.protobuf.FileOptions { N o = 50000; }";
        let nested = |open: &str, close: &str| open.repeat(LEVELS) + &close.repeat(LEVELS);
        for body in [
            format!("{option} option (o) = {{ {} }};", nested("n {", "}")),
            format!("{option} option (o) = {{ {} }};", nested("n <", ">")),
            format!("{option} option (o) = {{ {} }};", nested("r: [{", "}]")),
            format!("{option} option (o) = {{ {} }};", nested("n { # }\n", "}")),
            format!("{option} option (o){}.i = 1;", " . n".repeat(LEVELS)),
            nested("message M { /* } */ reserved '}\\'}'; // }\n", "}"),
        ] {
            let text = format!("syntax = 'proto3'; {body}");
            let error =
                compile(&SchemaText { kind: SchemaKind::Protobuf, text, references: Vec::new() }).err();
            assert!(error.unwrap().contains("nested more than"), "{body:.200}");
        }
        let importing = |number: usize| format!("syntax = 'proto3'; import '{}.proto';", number + 1);
        let references = (1..1_000).map(|number| (format!("{number}.proto"), importing(number))).collect();
        let error = compile(&SchemaText { kind: SchemaKind::Protobuf, text: importing(0), references }).err();
        assert!(error.unwrap().contains("nested more than"));
    }

    #[test]
    fn a_small_schema_cannot_keep_the_compiler_busy() {
        let error = |text: String, references| {
            let text = format!("syntax = 'proto3'; {text}");
            compile(&SchemaText { kind: SchemaKind::Protobuf, text, references }).err().unwrap()
        };
        let fields = String::from_iter((1..15_000).map(|number| format!("int32 f{number} = {number};")));
        assert!(
            error(format!("message {} {{ {fields} }}", "M".repeat(400_000)), Vec::new())
                .contains("full names")
        );

        let import = |kind: &str, number: usize| format!("import {kind} '{number}.proto';");
        let file = |number: usize| {
            let imports = String::from_iter((number + 1..50).take(2).map(|next| import("public", next)));
            (format!("{number}.proto"), format!("syntax = 'proto3'; {imports}"))
        };
        let last_first = (0..50).rev().map(|number| import("", number)).collect();
        assert!(error(last_first, (0..50).map(file).collect()).contains("`import public`"));
    }

    #[test]
    fn a_schema_at_the_limit_of_nesting_compiles() {
        let comment = format!("// {0}\n/* {0} */ option java_package = '{0}';", "{.a".repeat(500));
        let text = format!("syntax = 'proto3'; {comment} {}{}", "message M {".repeat(31), "}".repeat(31));
        assert_eq!(
            compile(&SchemaText { kind: SchemaKind::Protobuf, text, references: Vec::new() }).err(),
            None
        );
    }
}
