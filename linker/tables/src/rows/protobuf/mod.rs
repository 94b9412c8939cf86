//! Decodes Protobuf's wire format into columns.

pub(super) mod decimal;
mod files;
mod measure;
mod schema;
mod untyped;

use prost::Message;
use prost_reflect::prost_types::Timestamp;
use prost_reflect::{DynamicMessage, Kind, MessageDescriptor};
use serde_json::json;

use super::buffers::Buffers;
use super::cell::Cell;
use super::input::{fixed, signed, take, utf8, varint};
use super::limits::{Fault, TREE_BYTES_MAX, VALUE_DEPTH_MAX};
use super::overflow;
use super::shape::{Form, Leaf, Shape};
pub(super) use files::{ProtoFile, compile, message_at, read_indexes};
pub(super) use schema::Messages;
use schema::{DELIMITED, FIXED_32, FIXED_64, Field, GROUP_END, GROUP_START, VARINT};
pub(super) use untyped::{symbol, to_json};

pub(super) fn decode(
    bytes: &[u8],
    messages: &Messages,
    shape: &Shape,
    out: &mut Buffers,
    row: usize,
) -> Result<(), Fault> {
    match message(bytes, &messages.fields, shape, out, row) {
        // Serializers write each field once, but concatenated messages are valid too. The library merges
        // them, and has the last word on any other unusual encoding.
        Err(fault) if matches!(fault, Fault::Repeated | Fault::Overflow) || !fault.is_limit() => {
            out.undo(row);
            let merged = tree(&messages.root, bytes)
                .map_err(|other| if fault == Fault::Repeated { other } else { fault })?;
            message(&merged.encode_to_vec(), &messages.fields, shape, out, row)
        }
        other => other,
    }
}

fn tree(descriptor: &MessageDescriptor, bytes: &[u8]) -> Result<DynamicMessage, Fault> {
    if bytes.len() > TREE_BYTES_MAX {
        return Err(Fault::TreeSize);
    }
    DynamicMessage::decode(descriptor.clone(), bytes).map_err(|_| Fault::Encoding)
}

/// A value on the wire, which is either a number or bytes. The default is also that of every Protobuf type.
#[derive(Clone, Copy, Default)]
struct Wire<'a> {
    bits: u64,
    bytes: &'a [u8],
}

#[inline(always)]
fn tag(input: &mut &[u8]) -> Result<(u32, u8), Fault> {
    let tag = u32::try_from(varint(input)?).ok().filter(|tag| *tag >= 8).ok_or(Fault::Encoding)?;
    Ok((tag >> 3, (tag & 7) as u8))
}

#[inline(always)]
fn read<'a>(input: &mut &'a [u8], number: u32, wire_type: u8, depth: usize) -> Result<Wire<'a>, Fault> {
    let mut wire = Wire::default();
    match wire_type {
        VARINT => wire.bits = varint(input)?,
        FIXED_64 => wire.bits = u64::from_le_bytes(fixed(input)?),
        FIXED_32 => wire.bits = u32::from_le_bytes(fixed(input)?).into(),
        DELIMITED => {
            let length = varint(input)? as usize;
            wire.bytes = take(input, length)?;
        }
        GROUP_START => wire.bytes = group(input, number, depth + 1)?,
        _ => return Err(Fault::Encoding),
    }
    Ok(wire)
}

#[inline(never)]
fn group<'a>(input: &mut &'a [u8], number: u32, depth: usize) -> Result<&'a [u8], Fault> {
    if depth > VALUE_DEPTH_MAX {
        return Err(Fault::Depth);
    }
    let start = *input;
    loop {
        let contents = &start[..start.len() - input.len()];
        let (inner, wire_type) = tag(input)?;
        if (inner, wire_type) == (number, GROUP_END) {
            return Ok(contents);
        }
        read(input, inner, wire_type, depth)?;
    }
}

/// `parent` is a struct, the map of an entry, or the value of a wrapper.
fn message(
    mut input: &[u8],
    fields: &[Field],
    parent: &Shape,
    out: &mut Buffers,
    at: usize,
) -> Result<(), Fault> {
    let shape_of = |index: usize| match &parent.form {
        Form::Struct(members) => &members[index].shape,
        Form::Map(pair) => &pair[index],
        _ => parent,
    };
    let seen = out.seen.len();
    out.seen.resize(seen + fields.len(), false);
    while !input.is_empty() {
        let (number, wire_type) = tag(&mut input)?;
        let mut wire = read(&mut input, number, wire_type, 0)?;
        // Most messages number their fields from 1 without gaps.
        let dense = Some(number as usize - 1)
            .filter(|index| fields.get(*index).is_some_and(|field| field.number == number));
        let Some(index) = dense.or_else(|| fields.binary_search_by_key(&number, |field| field.number).ok())
        else {
            continue;
        };
        let (field, shape) = (&fields[index], shape_of(index));
        match &shape.form {
            Form::List(element)
                if wire_type == DELIMITED && matches!(field.wire_type, VARINT | FIXED_32 | FIXED_64) =>
            {
                out.open(shape, at);
                while !wire.bytes.is_empty() {
                    let slot = out.element(shape)?;
                    value(read(&mut wire.bytes, number, field.wire_type, 0)?, field, element, out, slot)?;
                }
            }
            _ if wire_type != field.wire_type => return Err(Fault::Encoding),
            Form::List(element) => {
                out.open(shape, at);
                let slot = out.element(shape)?;
                value(wire, field, element, out, slot)?;
            }
            Form::Map(_) => {
                out.open(shape, at);
                let slot = out.element(shape)?;
                message(wire.bytes, &field.inner, shape, out, slot)?;
            }
            _ if out.seen[seen + field.exclusive] => return Err(Fault::Repeated),
            _ => {
                out.seen[seen + field.exclusive] = true;
                value(wire, field, shape, out, at)?;
            }
        }
    }
    for (index, field) in fields.iter().enumerate() {
        if field.has_presence || out.seen[seen + index] {
            continue;
        }
        let shape = shape_of(index);
        match shape.form {
            Form::List(_) => out.open(shape, at),
            Form::Map(_) => {
                out.open(shape, at);
                out.close_map(shape, at)?;
            }
            _ => value(Wire::default(), field, shape, out, at)?,
        }
    }
    out.seen.truncate(seen);
    Ok(())
}

fn value(wire: Wire<'_>, field: &Field, shape: &Shape, out: &mut Buffers, at: usize) -> Result<(), Fault> {
    let Wire { bits, bytes } = wire;
    let name;
    let cell = match &field.kind {
        Kind::Bool => Cell::Boolean(bits != 0),
        Kind::Int32 | Kind::Sfixed32 => Cell::Integer((bits as i32).into()),
        Kind::Int64 | Kind::Sfixed64 => Cell::Integer(bits as i64),
        Kind::Sint32 => Cell::Integer(signed((bits as u32).into())),
        Kind::Sint64 => Cell::Integer(signed(bits)),
        Kind::Uint32 | Kind::Fixed32 => Cell::Integer((bits as u32).into()),
        Kind::Uint64 | Kind::Fixed64 => Cell::Decimal { unscaled: bits.into(), scale: 0 },
        Kind::Float => Cell::Float(f32::from_bits(bits as u32).into()),
        Kind::Double => Cell::Float(f64::from_bits(bits)),
        Kind::String => Cell::Bytes(utf8(bytes)?),
        Kind::Bytes => Cell::Bytes(bytes),
        Kind::Enum(symbols) => {
            name = symbol(symbols, bits as i32);
            Cell::Bytes(name.as_bytes())
        }
        Kind::Message(descriptor) => match shape.form {
            Form::Leaf(Leaf::Timestamp { .. }) => {
                let Timestamp { seconds, nanos } = Timestamp::decode(bytes).map_err(|_| Fault::Encoding)?;
                let micros = i128::from(seconds) * 1_000_000 + i128::from(nanos.div_euclid(1_000));
                let Ok(micros) = i64::try_from(micros) else {
                    return overflow::put(json!({ "nanos": nanos, "seconds": seconds }), shape, out, at);
                };
                Cell::Integer(micros)
            }
            Form::Leaf(Leaf::Json) => {
                out.put_json(
                    shape,
                    at,
                    to_json(&tree(descriptor, bytes)?, field.typing).to_string().as_bytes(),
                );
                return out.check(0, 0);
            }
            Form::Leaf(_) => {
                return match shape.logical {
                    Some(logical) => logical.put(decimal::of_wire(bytes, &field.inner)?, shape, out, at),
                    None => message(bytes, &field.inner, shape, out, at),
                };
            }
            _ => {
                out.open(shape, at);
                return message(bytes, &field.inner, shape, out, at);
            }
        },
    };
    out.put(shape, at, cell);
    Ok(())
}
