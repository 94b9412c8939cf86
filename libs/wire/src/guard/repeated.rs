//! Requests in which one array is long, for tests of what a request may cost.

use super::schema::{Field, Kind, Message};
use crate::varint;

/// The names of the array fields of a request, also of the nested ones.
pub fn arrays(api_key: i16, api_version: i16) -> Vec<&'static str> {
    let mut names = Vec::new();
    if let Some(api) = super::find(api_key) {
        collect_arrays(&api.request.root, api_version, &mut names);
    }
    names
}

fn collect_arrays(kind: &Kind, version: i16, names: &mut Vec<&'static str>) {
    match kind {
        Kind::Array { element, .. } => collect_arrays(element, version, names),
        Kind::Struct(structure) | Kind::Optional(structure) => {
            for field in untagged(structure.fields, version) {
                if matches!(field.kind, Kind::Array { .. }) {
                    names.push(field.name);
                }
                collect_arrays(&field.kind, version, names);
            }
        }
        Kind::Fixed(_) | Kind::Text { .. } | Kind::Blob { .. } => {}
    }
}

fn untagged(fields: &'static [Field], version: i16) -> impl Iterator<Item = &'static Field> {
    fields.iter().filter(move |field| field.tag.is_none() && field.is_in(version))
}

/// Gets a field's name, and the position in the long array, which is `None` outside that array.
pub type FieldValue<'a, T> = &'a dyn Fn(&str, Option<usize>) -> T;

/// The content of a request.
pub struct Repetition<'a> {
    /// The long array. An array that is not around it has one element, or is null if it may be.
    pub array: &'static str,
    pub count: usize,
    pub number: FieldValue<'a, i128>,
    /// For strings and blobs. `None` is null where that is allowed, and empty elsewhere.
    pub bytes: FieldValue<'a, Option<Vec<u8>>>,
}

/// The body of the request, or `None` if the guard has no schema for it.
pub fn request(api_key: i16, version: i16, repetition: &Repetition<'_>) -> Option<Vec<u8>> {
    let Message { flexible_from, root, .. } = &super::find(api_key)?.request;
    let mut writer = Writer { repetition, version, flexible: version >= *flexible_from, out: Vec::new() };
    writer.write("", root, None);
    Some(writer.out)
}

struct Writer<'a> {
    repetition: &'a Repetition<'a>,
    version: i16,
    flexible: bool,
    out: Vec<u8>,
}

impl Writer<'_> {
    fn write(&mut self, name: &str, kind: &Kind, position: Option<usize>) {
        match kind {
            Kind::Fixed(size) => self.number((self.repetition.number)(name, position), *size),
            Kind::Text { nullable } | Kind::Blob { nullable } => {
                let bytes = (self.repetition.bytes)(name, position);
                let width = if matches!(kind, Kind::Text { .. }) { 2 } else { 4 };
                self.length(bytes.as_ref().map(Vec::len).or((!nullable).then_some(0)), width);
                self.out.extend(bytes.unwrap_or_default());
            }
            Kind::Array { element, .. } if name == self.repetition.array && position.is_none() => {
                self.length(Some(self.repetition.count), 4);
                (0..self.repetition.count).for_each(|position| self.write(name, element, Some(position)));
            }
            Kind::Array { element, nullable } => {
                let mut inner = Vec::new();
                collect_arrays(element, self.version, &mut inner);
                if *nullable && !inner.contains(&self.repetition.array) {
                    self.length(None, 4);
                } else {
                    self.length(Some(1), 4);
                    self.write(name, element, position);
                }
            }
            Kind::Struct(structure) => {
                for field in untagged(structure.fields, self.version) {
                    self.write(field.name, &field.kind, position);
                }
                if self.flexible {
                    self.out.push(0);
                }
            }
            Kind::Optional(_) => self.out.push(0xff),
        }
    }

    fn number(&mut self, value: i128, width: usize) {
        self.out.extend_from_slice(&value.to_be_bytes()[size_of::<i128>() - width..]);
    }

    fn length(&mut self, length: Option<usize>, width: usize) {
        if self.flexible {
            varint::write_unsigned(&mut self.out, length.map_or(0, |length| length as u64 + 1));
        } else {
            self.number(length.map_or(-1, |length| length as i128), width);
        }
    }
}
