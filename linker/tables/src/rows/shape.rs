//! The fields of one schema, in terms that all formats share, and what the mask does with each of them.

use towpath_plans::table::{Column, ColumnType, TableFile, Treatment};

use super::json::scalars::Notation;
use super::json::times::Unit;
use super::limits::COLUMN_DEPTH_MAX;
use super::logical::{Logical, Typing};

/// The type of a single value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Leaf {
    Boolean,
    Int,
    Long,
    Float,
    Double,
    Decimal {
        precision: u8,
        scale: u8,
    },
    String,
    Binary,
    Date,
    Timestamp {
        has_zone: bool,
    },
    /// Only in records: milliseconds, or the unit of a [`Notation::Epoch`], which are stored as a timestamp.
    Millis {
        has_zone: bool,
    },
    /// Only in records: 16 bytes, which are stored as a string.
    Uuid,
    Json,
    /// Only in tables.
    Hash,
}

impl Leaf {
    /// Tables store these names in their schemas.
    pub fn name(self) -> &'static str {
        match self {
            Leaf::Boolean => "boolean",
            Leaf::Int => "int",
            Leaf::Long => "long",
            Leaf::Float => "float",
            Leaf::Double => "double",
            Leaf::Decimal { .. } => "decimal",
            Leaf::String | Leaf::Uuid => "string",
            Leaf::Binary => "binary",
            Leaf::Date => "date",
            Leaf::Timestamp { has_zone: true } | Leaf::Millis { has_zone: true } => "timestamptz",
            Leaf::Timestamp { .. } | Leaf::Millis { .. } => "timestamp",
            Leaf::Json => "json",
            Leaf::Hash => "hash",
        }
    }
}

#[derive(Debug)]
pub(super) enum Form {
    Leaf(Leaf),
    Struct(Vec<Member>),
    List(Box<Shape>),
    /// The key and the value.
    Map(Box<[Shape; 2]>),
}

#[derive(Debug)]
pub(super) struct Shape {
    pub form: Form,
    /// Converts the record's value to the type of the leaf.
    pub logical: Option<Logical>,
    /// The name by which a mask refers to this value.
    pub path: String,
    /// A struct, list or map is kept if anything in it is stored.
    pub treatment: Treatment,
    /// An index into the layout, unless the value is dropped.
    pub column: usize,
    /// The number of fields at and below this one.
    pub width: usize,
    /// Only for JSON.
    pub notation: Notation,
    /// The unit of a time that is stored as a plain number.
    pub unit: Option<&'static str>,
}

#[derive(Debug)]
pub(super) struct Member {
    pub name: String,
    pub shape: Shape,
    /// The name that the field had when it first got a column.
    pub first_name: String,
    /// Avro's aliases.
    pub aliases: Vec<String>,
    /// A Protobuf field's message and number, such as `shop.Order#3`.
    pub number: Option<String>,
    /// The index in an Avro union.
    pub branch: Option<usize>,
}

impl Member {
    pub fn new(name: &str, shape: Shape) -> Member {
        Member {
            name: name.to_owned(),
            shape,
            first_name: name.to_owned(),
            aliases: Vec::new(),
            number: None,
            branch: None,
        }
    }
}

pub(super) fn join(path: &str, name: &str) -> String {
    if path.is_empty() { name.to_owned() } else { [path, ".", name].concat() }
}

impl Shape {
    fn new(form: Form) -> Shape {
        let mut shape = Shape {
            form,
            logical: None,
            path: String::new(),
            treatment: Treatment::Keep,
            column: 0,
            width: 0,
            notation: Notation::Strict,
            unit: None,
        };
        shape.width = 1 + shape.children().iter().map(|child| child.width).sum::<usize>();
        shape
    }

    pub fn leaf(leaf: Leaf) -> Shape {
        Shape::new(Form::Leaf(leaf))
    }

    pub fn declared(logical: Logical) -> Shape {
        Shape { logical: Some(logical), ..Shape::leaf(logical.leaf()) }
    }

    pub fn spelled(leaf: Leaf, notation: Notation) -> Shape {
        Shape { notation, ..Shape::leaf(leaf) }
    }

    pub fn record(members: Vec<Member>) -> Shape {
        Shape::new(Form::Struct(members))
    }

    pub fn list(element: Shape) -> Shape {
        Shape::new(Form::List(Box::new(element)))
    }

    pub fn map(key: Shape, value: Shape) -> Shape {
        Shape::new(Form::Map(Box::new([key, value])))
    }

    pub fn of_columns(columns: &[Column], typing: Typing, depth: usize) -> Shape {
        let member =
            |column: &Column| Member::new(&column.name, Shape::of_type(&column.kind, typing, depth + 1));
        Shape::record(columns.iter().map(member).collect())
    }

    fn of_type(kind: &ColumnType, typing: Typing, depth: usize) -> Shape {
        let usual = |leaf: Leaf| Shape::spelled(leaf, Notation::Usual.if_declared(typing));
        let epoch = |notation: Notation| Shape::spelled(Leaf::Millis { has_zone: true }, notation);
        match kind {
            ColumnType::Struct(_) | ColumnType::List(_) | ColumnType::Map(_) if depth >= COLUMN_DEPTH_MAX => {
                Shape::leaf(Leaf::Json)
            }
            ColumnType::Struct(columns) => Shape::of_columns(columns, typing, depth),
            ColumnType::List(element) => Shape::list(Shape::of_type(element, typing, depth + 1)),
            ColumnType::Map(value) => {
                Shape::map(Shape::leaf(Leaf::String), Shape::of_type(value, typing, depth + 1))
            }
            ColumnType::Boolean => Shape::leaf(Leaf::Boolean),
            ColumnType::Int => Shape::leaf(Leaf::Int),
            ColumnType::Long => Shape::leaf(Leaf::Long),
            ColumnType::Float => usual(Leaf::Float),
            ColumnType::Double => usual(Leaf::Double),
            &ColumnType::Decimal { precision, scale } => usual(Leaf::Decimal { precision, scale }),
            &ColumnType::DecimalBase64 { precision, scale } => {
                Shape::declared(Logical::Decimal { precision, scale: scale.into() })
            }
            ColumnType::String => Shape::leaf(Leaf::String),
            ColumnType::Binary => Shape::leaf(Leaf::Binary),
            ColumnType::Date => Shape::leaf(Leaf::Date),
            ColumnType::DateDays => Shape::spelled(Leaf::Date, Notation::Days),
            ColumnType::Timestamp => usual(Leaf::Timestamp { has_zone: true }),
            ColumnType::TimestampNtz => Shape::spelled(Leaf::Timestamp { has_zone: false }, Notation::Usual),
            ColumnType::TimestampS => epoch(Notation::Epoch(Unit::Seconds)),
            ColumnType::TimestampMs => epoch(Notation::Epoch(Unit::Millis).if_declared(typing)),
            ColumnType::TimestampUs => epoch(Notation::Epoch(Unit::Micros)),
            ColumnType::TimestampNs => epoch(Notation::Epoch(Unit::Nanos)),
            ColumnType::Json => Shape::leaf(Leaf::Json),
        }
    }

    pub fn children(&self) -> Vec<&Shape> {
        match &self.form {
            Form::Leaf(_) => Vec::new(),
            Form::Struct(members) => members.iter().map(|member| &member.shape).collect(),
            Form::List(element) => vec![element.as_ref()],
            Form::Map(pair) => pair.iter().collect(),
        }
    }

    pub fn leaves(&self) -> Vec<&Shape> {
        match self.form {
            Form::Leaf(_) => vec![self],
            _ => self.children().into_iter().flat_map(Shape::leaves).collect(),
        }
    }

    /// Sets the paths and treatments, and returns whether anything is stored. Without a `file`, everything is
    /// dropped.
    pub fn mask(&mut self, path: String, file: Option<&TableFile>) -> bool {
        let kept_if = |is_stored: bool| if is_stored { Treatment::Keep } else { Treatment::Drop };
        self.treatment = match &mut self.form {
            Form::Leaf(_) => file.map_or(Treatment::Drop, |file| file.treatment(&path)),
            Form::Struct(members) => {
                let mut is_stored = false;
                for member in members {
                    is_stored |= member.shape.mask(join(&path, &member.name), file);
                }
                kept_if(is_stored)
            }
            Form::List(element) => kept_if(element.mask(path.clone(), file)),
            Form::Map(pair) => {
                // A map cannot be stored without its keys or without its values.
                let has_keys = pair[0].mask(join(&path, "key"), file);
                let has_both = pair[1].mask(join(&path, "value"), file.filter(|_| has_keys));
                kept_if(pair[0].mask(join(&path, "key"), file.filter(|_| has_both)))
            }
        };
        self.path = path;
        self.treatment != Treatment::Drop
    }
}
