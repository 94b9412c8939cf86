//! The types of a schema, and the macro with which [`super::messages`] declares schemas as a table.

use std::ops::RangeInclusive;

use kafka_protocol::protocol::StrBytes;

/// One API: its key, its request, its response.
pub(super) struct Api {
    pub key: i16,
    pub request: Message,
    pub response: Message,
}

/// A request or a response in all versions that may be decoded.
pub(super) struct Message {
    pub versions: RangeInclusive<i16>,
    /// The first version with compact lengths and tagged fields (KIP-482).
    pub flexible_from: i16,
    pub root: Kind,
}

/// A field of a structure.
#[derive(Clone, Copy)]
pub(super) struct Field {
    pub name: &'static str,
    pub kind: Kind,
    pub from: i16,
    pub to: i16,
    /// Tagged fields come after the others, in any order, and only if they are set.
    pub tag: Option<u32>,
    /// The number that versions without the field imply. For other kinds, the length.
    pub default: i8,
}

/// The type of a field or of an array's elements.
#[derive(Clone, Copy)]
pub(super) enum Kind {
    /// This number of bytes.
    Fixed(usize),
    /// A length, then UTF-8.
    Text { nullable: bool },
    /// A length, then bytes.
    Blob { nullable: bool },
    /// A count, then the elements.
    Array { element: &'static Kind, nullable: bool },
    /// Fields, one after the other.
    Struct(Struct),
    /// A byte that is 1 if the fields follow.
    Optional(Struct),
}

/// A structure: the size of the crate's decoded type, and the fields in wire order.
#[derive(Clone, Copy)]
pub(super) struct Struct {
    pub decoded_bytes: usize,
    pub fields: &'static [Field],
}

/// Flexible in no version.
pub(super) const NEVER: i16 = i16::MAX;

/// The pattern type of all ACLs in version 0 (KIP-290).
pub(super) const LITERAL: i8 = 3;

pub(super) const BOOL: Kind = Kind::Fixed(1);
pub(super) const I8: Kind = Kind::Fixed(1);
pub(super) const I16: Kind = Kind::Fixed(2);
pub(super) const U16: Kind = Kind::Fixed(2);
pub(super) const I32: Kind = Kind::Fixed(4);
pub(super) const I64: Kind = Kind::Fixed(8);
pub(super) const F64: Kind = Kind::Fixed(8);
pub(super) const UUID: Kind = Kind::Fixed(16);
pub(super) const TEXT: Kind = Kind::Text { nullable: false };
pub(super) const BLOB: Kind = Kind::Blob { nullable: false };

/// Declares an [`Api`], with one row for each field in wire order.
///
/// A row is `name: KIND`, followed by any of the methods of [`Field`]: `nullable`, `from N`, `to N`, `tag N` and
/// `default N`. A kind is a constant, an array `[KIND]`, a structure `(Type { rows })`, or an array of structures
/// `[Type { rows }]`. Each `Type` is the one that `kafka_protocol` decodes to.
macro_rules! api {
    (
        name: $name:ident, key: $key:literal;
        $(
            $side:ident: $module:ident::$body:ident,
            versions: $versions:expr, flexible_from: $flexible_from:tt $rows:tt
        )+
    ) => {
        pub(super) static $name: Api = Api {
            key: $key,
            $(
                $side: Message {
                    versions: $versions,
                    flexible_from: $flexible_from,
                    root: api!(@kind $module ($body $rows)),
                },
            )+
        };
    };
    (@kind $module:ident $constant:ident) => { $constant };
    (@kind $module:ident [$element:ident]) => { Kind::Array { element: &$element, nullable: false } };
    (@kind $module:ident [$element:ident $rows:tt]) => {
        Kind::Array { element: &api!(@kind $module ($element $rows)), nullable: false }
    };
    (@kind $module:ident ($type:ident { $($field:ident: $kind:tt $(, $method:ident $($value:expr)?)*;)* })) => {
        Kind::Struct(Struct {
            decoded_bytes: size_of::<kafka_protocol::messages::$module::$type>(),
            fields: &[$(Field::new(stringify!($field), api!(@kind $module $kind))$(.$method($($value)?))*),*],
        })
    };
}
pub(super) use api;

impl Field {
    /// A field that all versions have.
    pub(super) const fn new(name: &'static str, kind: Kind) -> Field {
        Field { name, kind, from: 0, to: i16::MAX, tag: None, default: 0 }
    }

    pub(super) const fn nullable(mut self) -> Field {
        self.kind = match self.kind {
            Kind::Text { .. } => Kind::Text { nullable: true },
            Kind::Blob { .. } => Kind::Blob { nullable: true },
            Kind::Array { element, .. } => Kind::Array { element, nullable: true },
            Kind::Struct(structure) | Kind::Optional(structure) => Kind::Optional(structure),
            // Only the compiler evaluates the table, so this cannot panic at run time.
            Kind::Fixed(_) => panic!("a number cannot be null"),
        };
        self
    }

    /// Only from this version on.
    pub(super) const fn from(mut self, version: i16) -> Field {
        self.from = version;
        self
    }

    /// Only up to this version.
    pub(super) const fn to(mut self, version: i16) -> Field {
        self.to = version;
        self
    }

    pub(super) const fn default(mut self, value: i8) -> Field {
        self.default = value;
        self
    }

    pub(super) const fn tag(mut self, tag: u32) -> Field {
        self.tag = Some(tag);
        self
    }

    pub(super) const fn is_in(&self, version: i16) -> bool {
        self.from <= version && version <= self.to
    }
}

impl Kind {
    /// Memory of one decoded element in a `Vec`.
    pub(super) const fn decoded_bytes(&self) -> usize {
        match self {
            Kind::Fixed(size) => *size,
            // `Bytes`, `StrBytes` and their `Option`s have the same size.
            Kind::Text { .. } | Kind::Blob { .. } => size_of::<StrBytes>(),
            Kind::Array { .. } => size_of::<Vec<u8>>(),
            Kind::Struct(structure) => structure.decoded_bytes,
            // The most that a discriminant can add.
            Kind::Optional(structure) => structure.decoded_bytes + size_of::<usize>(),
        }
    }
}
