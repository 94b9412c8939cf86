//! The values for which a partition transform has no result. Queries would miss their rows, so their records
//! are invalid.

use std::ops::RangeInclusive;

use towpath_plans::table::{PartitionField, Transform, Treatment};

use super::buffers::Buffers;
use super::layout::{Layout, ROOT};
use super::logical::Typing;
use super::shape::{Form, Leaf, Shape};
use crate::calendar::HOUR_MICROS;

pub(super) struct PartitionRange {
    column: usize,
    allowed: RangeInclusive<i64>,
}

impl PartitionRange {
    /// Returns `None` if every value that `shape` can have has a partition.
    pub fn of(field: &PartitionField, shape: &Shape, layout: &Layout) -> Option<PartitionRange> {
        let find = |path: &str| path.split('.').try_fold(ROOT, |parent, name| layout.child(parent, name));
        // In S3 Tables, a column has its field's name in lower case.
        let column = find(&field.column).or_else(|| find(&field.column.to_lowercase()))?;
        let source = shape
            .leaves()
            .into_iter()
            .find(|leaf| leaf.treatment == Treatment::Keep && leaf.column == column)?;
        let allowed = match field.transform {
            Transform::Hour => {
                i64::from(i32::MIN) * HOUR_MICROS..=(i64::from(i32::MAX) + 1) * HOUR_MICROS - 1
            }
            // Such a table may have rows whose partition has wrapped, as it does in Iceberg's libraries.
            Transform::Truncate(_) if layout.typing() == Typing::Original => return None,
            Transform::Truncate(width) => {
                let lowest = match source.form {
                    Form::Leaf(Leaf::Int) => i64::from(i32::MIN),
                    Form::Leaf(Leaf::Long) => i64::MIN,
                    _ => return None,
                };
                lowest - lowest.checked_rem(width.into())?..=i64::MAX
            }
            Transform::Identity
            | Transform::Year
            | Transform::Month
            | Transform::Day
            | Transform::Bucket(_) => {
                return None;
            }
        };
        Some(PartitionRange { column, allowed })
    }

    pub fn admits(&self, out: &Buffers, row: usize) -> bool {
        out.integer(self.column, row).is_none_or(|value| self.allowed.contains(&value))
    }
}
