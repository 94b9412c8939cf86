//! Assigns the fields of a schema to columns. A column is added or promoted where necessary, and never
//! renamed or removed.

use std::collections::HashSet;

use towpath_plans::table::Treatment;

use super::layout::{Column, KAFKA, Layout, REST, Storage};
use super::logical::Typing;
use super::shape::{Form, Leaf, Member, Shape};

/// Besides Towpath's own, these are the metadata columns of Iceberg's readers.
const RESERVED_NAMES: [&str; 9] = [
    KAFKA,
    REST,
    "_file",
    "_pos",
    "_deleted",
    "_spec_id",
    "_partition",
    "_row_id",
    "_last_updated_sequence_number",
];

impl Layout {
    /// Assigns `shape` to the column `index`, which must fit it.
    pub fn bind(&mut self, shape: &mut Shape, index: usize) {
        shape.column = index;
        if let (Storage::Leaf(wanted), Some(stored)) = (storage_of(shape), self.leaf(index)) {
            self.columns[index].storage = Storage::Leaf(common_type(stored, wanted).unwrap_or(stored));
        }
        match &mut shape.form {
            Form::Leaf(leaf) if shape.treatment == Treatment::Hash => {
                self.columns[index].origin.add_hashed(*leaf);
            }
            Form::Leaf(_) => {}
            Form::Struct(members) => self.bind_members(members, index),
            Form::List(element) => self.bind_named(element, index, "element"),
            Form::Map(pair) => {
                self.bind_named(&mut pair[0], index, "key");
                self.bind_named(&mut pair[1], index, "value");
            }
        }
    }

    /// Assigns `shape` to the column with exactly this name.
    fn bind_named(&mut self, shape: &mut Shape, parent: usize, name: &str) {
        let index =
            self.child(parent, name).unwrap_or_else(|| self.add(Some(parent), name, storage_of(shape)));
        self.bind(shape, index);
    }

    pub fn bind_members(&mut self, members: &mut [Member], parent: usize) {
        // Two fields of one record must never share a column.
        let mut taken: HashSet<String> = members.iter().map(|member| member.name.clone()).collect();
        let existing: Vec<usize> = self.columns[parent]
            .children
            .iter()
            .copied()
            .filter(|index| !self.columns[*index].is_reserved())
            .collect();
        let mut names: HashSet<String> =
            existing.iter().map(|index| self.columns[*index].name.to_lowercase()).collect();
        names.extend(RESERVED_NAMES.map(str::to_owned));
        for member in members.iter_mut().filter(|member| member.shape.treatment != Treatment::Drop) {
            member.first_name = self.first_name(member, &existing, &taken);
            taken.insert(member.first_name.clone());
            let mut own: Vec<usize> = existing
                .iter()
                .copied()
                .filter(|index| self.columns[*index].first_name() == member.first_name)
                .collect();
            let index = match own.iter().copied().find(|index| self.fits(&member.shape, *index)) {
                Some(index) => index,
                None => {
                    let index = self.add_member(member, parent, own.first().copied(), &mut names);
                    own.push(index);
                    index
                }
            };
            if let Some(unit) = self.unit(&member.shape) {
                self.columns[index].origin.unit = Some(unit.to_owned());
            }
            for column in own {
                let origin = &mut self.columns[column].origin;
                if member.name != member.first_name && !origin.renamed.contains(&member.name) {
                    origin.renamed.push(member.name.clone());
                }
                let number = member.number.clone().filter(|number| !origin.protobuf.contains(number));
                origin.protobuf.extend(number);
            }
            self.bind(&mut member.shape, index);
        }
    }

    /// A known name takes precedence over a number or alias. A schema thus keeps its columns however the
    /// table evolves, which the diff relies on.
    fn first_name(&self, member: &Member, existing: &[usize], taken: &HashSet<String>) -> String {
        let columns = existing.iter().map(|index| &self.columns[*index]);
        let mut free = columns
            .filter(|column| column.first_name() == member.name || !taken.contains(column.first_name()));
        let has_name = |column: &Column, name: &String| {
            column.first_name() == name.as_str() || column.origin.renamed.contains(name)
        };
        let found = free.clone().find(|column| has_name(column, &member.name)).or_else(|| {
            free.find(|column| {
                member.number.as_ref().is_some_and(|number| column.origin.protobuf.contains(number))
                    || member.aliases.iter().any(|alias| has_name(column, alias))
            })
        });
        found.map_or(member.name.as_str(), Column::first_name).to_owned()
    }

    /// `earlier` is a column of the same field with another type. `names` are in lower case, as SQL engines
    /// compare them.
    fn add_member(
        &mut self,
        member: &Member,
        parent: usize,
        earlier: Option<usize>,
        names: &mut HashSet<String>,
    ) -> usize {
        let storage = storage_of(&member.shape);
        let mut base = member.first_name.replace(|letter: char| !letter.is_alphanumeric(), "_");
        if self.lowers_names {
            base = base.to_lowercase();
        }
        // Partition fields have this prefix, and must not have the name of a column.
        if base.starts_with("_by_") {
            base.insert(0, '_');
        }
        if earlier.is_some() || base.is_empty() {
            base += "__";
            base += match storage {
                Storage::Leaf(leaf) => self.unit(&member.shape).unwrap_or(leaf.name()),
                Storage::List => "list",
                Storage::Map => "map",
                _ => "struct",
            };
        }
        let (mut name, mut count) = (base.clone(), 1);
        while !names.insert(name.to_lowercase()) {
            count += 1;
            name = format!("{base}__{count}");
        }
        let index = self.add(Some(parent), &name, storage);
        if let Some(earlier) = earlier {
            self.columns[index].origin = self.columns[earlier].origin.clone();
            self.columns[index].origin.unit = None;
        }
        self.columns[index].origin.field = (name != member.first_name).then(|| member.first_name.clone());
        index
    }

    /// A table with [`Typing::Original`] does not know the units of its existing rows, so its fields keep
    /// their columns.
    fn unit(&self, shape: &Shape) -> Option<&'static str> {
        match &shape.form {
            Form::Leaf(_) if shape.treatment == Treatment::Keep && self.typing() == Typing::Declared => {
                shape.unit
            }
            Form::Leaf(_) | Form::Struct(_) => None,
            Form::List(element) => self.unit(element),
            Form::Map(pair) => self.unit(&pair[1]),
        }
    }

    fn fits(&self, shape: &Shape, index: usize) -> bool {
        let column = &self.columns[index];
        if let Some(stored) = &column.origin.unit
            && self.unit(shape).is_some_and(|unit| unit != stored)
        {
            return false;
        }
        match (&shape.form, storage_of(shape), &column.storage) {
            (_, Storage::Leaf(wanted), Storage::Leaf(stored)) => common_type(*stored, wanted).is_some(),
            (Form::Struct(_), _, Storage::Struct) => true,
            (Form::List(element), _, Storage::List) => self.fits(element, column.children[0]),
            // Iceberg does not allow the type of a map's key to change.
            (Form::Map(pair), _, Storage::Map) => {
                storage_of(&pair[0]) == self.columns[column.children[0]].storage
                    && self.fits(&pair[1], column.children[1])
            }
            _ => false,
        }
    }
}

fn storage_of(shape: &Shape) -> Storage {
    match shape.form {
        Form::Leaf(_) if shape.treatment == Treatment::Hash => Storage::Leaf(Leaf::Hash),
        Form::Leaf(Leaf::Millis { has_zone }) => Storage::Leaf(Leaf::Timestamp { has_zone }),
        Form::Leaf(Leaf::Uuid) => Storage::Leaf(Leaf::String),
        Form::Leaf(leaf) => Storage::Leaf(leaf),
        Form::Struct(_) => Storage::Struct,
        Form::List(_) => Storage::List,
        Form::Map(_) => Storage::Map,
    }
}

/// The promotions of Iceberg's format version 2.
fn common_type(stored: Leaf, wanted: Leaf) -> Option<Leaf> {
    match (stored, wanted) {
        _ if stored == wanted => Some(stored),
        (Leaf::Int | Leaf::Long, Leaf::Int | Leaf::Long) => Some(Leaf::Long),
        (Leaf::Float | Leaf::Double, Leaf::Float | Leaf::Double) => Some(Leaf::Double),
        (Leaf::Decimal { precision, scale }, Leaf::Decimal { precision: other, scale: same })
            if scale == same =>
        {
            Some(Leaf::Decimal { precision: precision.max(other), scale })
        }
        _ => None,
    }
}
