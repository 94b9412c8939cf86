//! Counts, for each column, the values that a query of the column would miss or misread.

use iceberg::spec::Schema;
use serde::{Deserialize, Serialize};
use towpath_plans::model::format_count;

/// Every snapshot repeats the counts.
const STORED_COUNTS_MAX: usize = 50;
const COLUMNS_SHOWN: usize = 5;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[derive(strum::IntoStaticStr)]
#[strum(serialize_all = "snake_case")]
pub enum Misfit {
    /// The column is null, and `_rest` has the value.
    InRest,
    /// The column is null, and the table is masked.
    Dropped,
    /// The column has a time in early 1970, and the number would be a time of this century in another unit.
    /// Or the time is centuries ahead, and the digits spell a date.
    ImplausibleUnit,
    /// A floating-point column has another integer than the record.
    Rounded,
}

impl Misfit {
    pub fn as_str(self) -> &'static str {
        self.into()
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Count {
    /// An ID, because a name must not outlast a mask that removes the column.
    column: i32,
    cause: Misfit,
    values: u64,
    /// The [`Misfits::total`] after the last of these values.
    last: u64,
}

/// Sorted by column and cause.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Misfits(Vec<Count>);

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ColumnMisfits {
    pub column: String,
    pub cause: Misfit,
    pub values: u64,
    last: u64,
}

impl Misfits {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The number of values ever counted, which an operator acknowledges.
    pub fn total(&self) -> u64 {
        self.0.iter().map(|count| count.last).max().unwrap_or(0)
    }

    pub(super) fn add_row(&mut self, values: &[(i32, Misfit)]) {
        let last = self.total() + values.len() as u64;
        for &(column, cause) in values {
            self.add(Count { column, cause, values: 1, last });
        }
    }

    /// If there are too many columns, those with the most recent values stay.
    pub(crate) fn add_round(&mut self, round: &Misfits) {
        let earlier = self.total();
        for count in &round.0 {
            self.add(Count { last: earlier + count.last, ..*count });
        }
        self.0.sort_by_key(|count| std::cmp::Reverse(count.last));
        self.0.truncate(STORED_COUNTS_MAX);
        self.0.sort_by_key(|count| (count.column, count.cause));
    }

    fn add(&mut self, new: Count) {
        match self.0.binary_search_by_key(&(new.column, new.cause), |count| (count.column, count.cause)) {
            Ok(index) => self.0[index] = Count { values: self.0[index].values + new.values, ..new },
            Err(index) => self.0.insert(index, new),
        }
    }

    pub(crate) fn named(&self, schema: &Schema) -> Vec<ColumnMisfits> {
        let named = self.0.iter().filter_map(|&Count { column, cause, values, last }| {
            Some(ColumnMisfits { column: schema.name_by_field_id(column)?.to_owned(), cause, values, last })
        });
        named.collect()
    }
}

/// One message per cause, with the columns that have had such a value since the total was `acknowledged`.
/// Values that a mask has dropped have their own alarm, which names the record.
pub fn describe_misfits(columns: &[ColumnMisfits], acknowledged: u64) -> Vec<String> {
    let effects = [
        (Misfit::InRest, "values that do not fit their column are null there, and stored in _rest"),
        (
            Misfit::ImplausibleUnit,
            "times fall in early 1970 or centuries ahead, so they probably have another unit",
        ),
        (Misfit::Rounded, "integers lose digits in a floating-point column"),
    ];
    let mut messages = Vec::new();
    for (cause, effect) in effects {
        let affected = columns.iter().filter(|it| it.cause == cause && it.last > acknowledged);
        let mut counts = Vec::from_iter(
            affected.map(|it| format!("{} ({})", it.column, format_count(it.values, "value"))),
        );
        if counts.len() > COLUMNS_SHOWN {
            counts.truncate(COLUMNS_SHOWN);
            counts.push("and others".to_owned());
        }
        if !counts.is_empty() {
            messages.push(format!("{effect}: {}", counts.join(", ")));
        }
    }
    messages
}
