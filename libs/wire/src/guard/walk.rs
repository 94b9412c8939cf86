//! Walks over a message's bytes field by field, as its schema prescribes.

use super::Size;
use super::schema::{Kind, Message, Struct};
use crate::varint;

/// Memory that decoding takes besides the structures: the reference counts of the shared frame.
const BASE_BYTES: usize = 128;
/// Unknown tagged fields go into a `BTreeMap<i32, Bytes>`: its first node, and a share of another per entry
/// (nodes are at least five elevenths full).
const TAGGED_FIRST_BYTES: usize = 640;
const TAGGED_EACH_BYTES: usize = 128;
/// Kafka's clients and brokers refuse a longer text, also where its length has more room. Names are kept and
/// logged.
const TEXT_BYTES_MAX: usize = i16::MAX as usize;

/// Why a walk stopped.
pub(super) enum Stop {
    /// Position, field and reason.
    Malformed(usize, &'static str, &'static str),
    /// The budget is exceeded.
    Budget,
}

/// Walks over the message at the start of `body`. Bytes after its last field are ignored, as in Kafka:
/// librdkafka sends some after a Metadata request for all topics.
pub(super) fn walk(message: &Message, version: i16, body: &[u8], budget_bytes: usize) -> Result<Size, Stop> {
    let flexible = version >= message.flexible_from;
    let mut walk = Walk {
        body,
        position: 0,
        version,
        flexible,
        budget_bytes,
        field: "message",
        size: Size::default(),
        enclosing_text_bytes: 0,
    };
    walk.spend(message.root.decoded_bytes().saturating_add(BASE_BYTES))?;
    walk.kind(&message.root)?;
    Ok(walk.size)
}

struct Walk<'a> {
    body: &'a [u8],
    position: usize,
    version: i16,
    flexible: bool,
    budget_bytes: usize,
    field: &'static str,
    size: Size,
    /// The strings so far in the current structure, and in the structures around it.
    enclosing_text_bytes: usize,
}

impl<'a> Walk<'a> {
    fn remaining(&self) -> usize {
        self.body.len() - self.position
    }

    fn stop<T>(&self, reason: &'static str) -> Result<T, Stop> {
        Err(Stop::Malformed(self.position, self.field, reason))
    }

    fn spend(&mut self, bytes: usize) -> Result<(), Stop> {
        self.size.decoded_bytes = self.size.decoded_bytes.saturating_add(bytes);
        if self.size.decoded_bytes > self.budget_bytes { Err(Stop::Budget) } else { Ok(()) }
    }

    fn take(&mut self, count: usize) -> Result<&'a [u8], Stop> {
        if count > self.remaining() {
            return self.stop("it needs more bytes than are left");
        }
        let taken = &self.body[self.position..self.position + count];
        self.position += count;
        Ok(taken)
    }

    fn array<const N: usize>(&mut self) -> Result<[u8; N], Stop> {
        let mut out = [0; N];
        out.copy_from_slice(self.take(N)?);
        Ok(out)
    }

    fn varint(&mut self) -> Result<u32, Stop> {
        let read = varint::read_unsigned(|| self.array().map(|[byte]| byte))?;
        match read.map(u32::try_from) {
            Some(Ok(value)) => Ok(value),
            _ => self.stop("a varint exceeds 32 bits"),
        }
    }

    /// A length or count; `None` for null. `wide` lengths are INT32 where they are not compact, others INT16.
    fn length(&mut self, wide: bool, nullable: bool) -> Result<Option<usize>, Stop> {
        let length = match (self.flexible, wide) {
            (true, _) => i64::from(self.varint()?) - 1,
            (false, true) => i64::from(i32::from_be_bytes(self.array()?)),
            (false, false) => i64::from(i16::from_be_bytes(self.array()?)),
        };
        match usize::try_from(length) {
            Ok(length) => Ok(Some(length)),
            Err(_) if length == -1 && nullable => Ok(None),
            Err(_) if length == -1 => self.stop("it may not be null"),
            Err(_) => self.stop("its length is negative"),
        }
    }

    fn kind(&mut self, kind: &Kind) -> Result<(), Stop> {
        match kind {
            Kind::Fixed(size) => {
                self.take(*size)?;
            }
            Kind::Text { nullable } => {
                let Some(length) = self.length(false, *nullable)? else { return Ok(()) };
                if length > TEXT_BYTES_MAX {
                    return self.stop("it is longer than 32767 bytes");
                }
                if std::str::from_utf8(self.take(length)?).is_err() {
                    return self.stop("it is not UTF-8");
                }
                self.enclosing_text_bytes += length;
                self.size.text_bytes = self.size.text_bytes.saturating_add(length);
            }
            Kind::Blob { nullable } => {
                if let Some(length) = self.length(true, *nullable)? {
                    self.take(length)?;
                }
            }
            Kind::Array { element, nullable } => {
                if let Some(count) = self.length(true, *nullable)? {
                    self.elements(element, count)?;
                }
            }
            Kind::Struct(structure) => self.structure(structure)?,
            Kind::Optional(structure) => match self.array::<1>()?[0] as i8 {
                1 => self.structure(structure)?,
                i8::MIN..=-1 => {}
                _ => return self.stop("its presence byte is neither 1 nor negative"),
            },
        }
        Ok(())
    }

    fn elements(&mut self, element: &Kind, count: usize) -> Result<(), Stop> {
        // Every element takes at least one byte, in every version of every message (tested).
        if count > self.remaining() {
            return self.stop("its count exceeds the bytes that are left");
        }
        self.spend(count.saturating_mul(element.decoded_bytes()))?;
        let enclosing_text_bytes = self.enclosing_text_bytes;
        self.size.text_bytes =
            self.size.text_bytes.saturating_add(count.saturating_mul(enclosing_text_bytes));
        if matches!(element, Kind::Struct(_)) {
            self.size.structures += count;
        } else {
            self.size.values += count;
        }
        if let Kind::Fixed(size) = element {
            self.take(count.saturating_mul(*size))?;
            return Ok(());
        }
        for _ in 0..count {
            self.kind(element)?;
            self.enclosing_text_bytes = enclosing_text_bytes;
        }
        Ok(())
    }

    fn structure(&mut self, structure: &Struct) -> Result<(), Stop> {
        for field in structure.fields {
            if field.tag.is_none() && field.is_in(self.version) {
                self.field = field.name;
                self.kind(&field.kind)?;
            }
        }
        if self.flexible { self.tagged_fields(structure) } else { Ok(()) }
    }

    fn tagged_fields(&mut self, structure: &Struct) -> Result<(), Stop> {
        self.field = "tagged fields";
        let mut unknown = false;
        for _ in 0..self.varint()? {
            self.field = "tagged fields";
            let tag = self.varint()?;
            let size = self.varint()? as usize;
            if size > self.remaining() {
                return self.stop("it needs more bytes than are left");
            }
            match structure.fields.iter().find(|field| field.tag == Some(tag)) {
                Some(field) => {
                    self.field = field.name;
                    if !field.is_in(self.version) {
                        return self.stop("this version has no such tag");
                    }
                    // The crate's decoder ignores the size and reads the content.
                    let end = self.position + size;
                    self.kind(&field.kind)?;
                    if self.position != end {
                        return self.stop("the size of a tagged field is wrong");
                    }
                }
                None => {
                    if !unknown {
                        self.spend(TAGGED_FIRST_BYTES)?;
                    }
                    unknown = true;
                    self.spend(TAGGED_EACH_BYTES)?;
                    self.take(size)?;
                }
            }
        }
        Ok(())
    }
}
