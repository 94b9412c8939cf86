//! Translates a message between two versions that are not flexible, according to its schema.
//!
//! Kafka 4 removed the oldest versions of many APIs (KIP-896), so `kafka_protocol` lacks them. They differ from
//! the oldest remaining version only in fields that were added or removed.

use super::find;
use super::schema::{Field, Kind, Message};

/// The request `body` in version `to`; `None` if it is no such request of version `from`.
pub fn request(api_key: i16, from: i16, to: i16, body: &[u8]) -> Option<Vec<u8>> {
    translate(&find(api_key)?.request, from, to, body)
}

/// As [`request`], for a response.
pub fn response(api_key: i16, from: i16, to: i16, body: &[u8]) -> Option<Vec<u8>> {
    translate(&find(api_key)?.response, from, to, body)
}

fn translate(message: &Message, from: i16, to: i16, body: &[u8]) -> Option<Vec<u8>> {
    if from.max(to) >= message.flexible_from {
        return None;
    }
    let mut translation = Translation { from, to, input: body, output: Vec::with_capacity(body.len()) };
    translation.value(&message.root)?;
    Some(translation.output)
}

struct Translation<'a> {
    from: i16,
    to: i16,
    input: &'a [u8],
    output: Vec<u8>,
}

impl<'a> Translation<'a> {
    fn value(&mut self, kind: &Kind) -> Option<()> {
        match kind {
            Kind::Fixed(size) => self.copy(*size).map(drop),
            Kind::Text { .. } | Kind::Blob { .. } => {
                let length = self.copy_length(kind)?;
                self.copy(length).map(drop)
            }
            // Each element consumes input, so a wrong count ends at the end of the message.
            Kind::Array { element, .. } => (0..self.copy_length(kind)?).try_for_each(|_| self.value(element)),
            Kind::Struct(structure) => {
                structure.fields.iter().filter(|field| field.tag.is_none()).try_for_each(|it| self.field(it))
            }
            Kind::Optional(_) => None,
        }
    }

    fn field(&mut self, field: &Field) -> Option<()> {
        if field.is_in(self.from) {
            let start = self.output.len();
            self.value(&field.kind)?;
            if !field.is_in(self.to) {
                self.output.truncate(start);
            }
        } else if field.is_in(self.to) {
            let bytes = i128::from(field.default).to_be_bytes();
            self.output.extend_from_slice(&bytes[bytes.len() - width(&field.kind)?..]);
        }
        Some(())
    }

    fn copy(&mut self, length: usize) -> Option<&'a [u8]> {
        let bytes = self.input.split_off(..length)?;
        self.output.extend_from_slice(bytes);
        Some(bytes)
    }

    /// Null counts as 0.
    fn copy_length(&mut self, kind: &Kind) -> Option<usize> {
        match self.copy(width(kind)?)? {
            [0x80..=0xff, ..] => Some(0),
            bytes => Some(bytes.iter().fold(0, |length, byte| length << 8 | usize::from(*byte))),
        }
    }
}

/// The size of a number, or of the length with which another value begins.
fn width(kind: &Kind) -> Option<usize> {
    match kind {
        Kind::Fixed(size) => Some(*size),
        Kind::Text { .. } => Some(2),
        Kind::Blob { .. } | Kind::Array { .. } => Some(4),
        Kind::Struct(_) | Kind::Optional(_) => None,
    }
}
