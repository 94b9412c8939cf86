//! The messages that stand for a decimal: Confluent's, and Debezium's as Kafka Connect's Protobuf converter
//! writes it.

use prost_reflect::{DynamicMessage, FieldDescriptor, Kind, MapKey, MessageDescriptor};

use super::schema::Field;
use super::{read, tag};
use crate::rows::limits::Fault;
use crate::rows::logical::{Encoded, Logical};

pub(super) fn is_decimal(message: &MessageDescriptor) -> bool {
    let count = match (message.full_name(), message.name()) {
        ("confluent.type.Decimal", _) => 3,
        (_, "VariableScaleDecimal") => 2,
        _ => return false,
    };
    let fields = [("value", Kind::Bytes), ("scale", Kind::Int32), ("precision", Kind::Uint32)];
    message.fields().len() == count
        && fields[..count].iter().all(|(name, kind)| {
            message.get_field_by_name(name).is_some_and(|field| field.kind() == *kind && !field.is_list())
        })
}

/// The precision and scale in the option `confluent.field_meta`.
pub(super) fn declared_by(field: &FieldDescriptor) -> Option<Logical> {
    let options = field.options();
    let (_, meta) =
        options.extensions().find(|(extension, _)| extension.full_name() == "confluent.field_meta")?;
    let parameters = meta.as_message()?.get_field_by_name("params")?;
    let number = |name: &str| {
        parameters.as_map()?.get(&MapKey::String(name.to_owned()))?.as_str()?.parse::<i64>().ok()
    };
    Logical::decimal(number("precision"), number("scale")?)
}

pub(super) fn of_wire<'a>(mut input: &'a [u8], fields: &[Field]) -> Result<Encoded<'a>, Fault> {
    let mut unscaled: &[u8] = &[];
    let mut scale = 0;
    while !input.is_empty() {
        let (number, wire_type) = tag(&mut input)?;
        let wire = read(&mut input, number, wire_type, 0)?;
        match fields.iter().find(|field| field.number == number) {
            Some(field) if field.wire_type != wire_type => return Err(Fault::Encoding),
            Some(Field { kind: Kind::Bytes, .. }) => unscaled = wire.bytes,
            Some(Field { kind: Kind::Int32, .. }) => scale = wire.bits as i32,
            _ => {}
        }
    }
    Ok(Encoded::Scaled { unscaled, scale })
}

pub(in crate::rows) fn of_message(message: &DynamicMessage) -> Encoded<'_> {
    let unscaled = message.fields().find_map(|(_, value)| value.as_bytes());
    let scale = message.fields().find_map(|(_, value)| value.as_i32());
    Encoded::Scaled {
        unscaled: unscaled.map(|bytes| &bytes[..]).unwrap_or_default(),
        scale: scale.unwrap_or(0),
    }
}
