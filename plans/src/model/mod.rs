//! The plan: one signal family, its topics, groups, gates and options.
//!
//! [`Plan::from_yaml`] reads a file and returns either the complete plan, with every default filled in, or
//! every problem it found, each with line, column and fix. [`Plan::explain`] prints each setting with where
//! its value comes from. [`Plan::hash`] names a plan in journal and evidence.

mod cross_plan;
mod defaults;
mod error;
mod estimate;
mod hash;
mod index;
mod loosening;
mod order;
mod plan;
mod quantity;
mod read;
mod read_readiness;
pub(crate) mod reader;
mod record_field;
mod rules;
mod selector;
mod set;
mod text;
pub(crate) mod tree;

pub use cross_plan::{PlanFile, check_plans, link_order};
pub use defaults::{Setting, SettingSource};
pub use error::{PlanError, Problem};
pub use estimate::{BrokerLoad, Estimate};
pub use hash::PlanHash;
pub use index::PlanIndex;
pub use plan::{
    DiffOptions, EvidenceOptions, FenceMode, FreshnessOptions, Gates, GroupPlan, LinkOptions, Offsets, Plan,
    ReadinessOptions, RecordContents, Redeploy, Schemas, Security, StopMode, Uncommitted, Waves,
};
pub use quantity::{
    format_bytes, format_count, format_duration, format_large_count, format_rounded, format_size,
    format_thousands, noun_for, parse_bytes, parse_duration,
};
pub(crate) use read::read_document;
pub use reader::near_miss;
pub use record_field::RecordField;
pub(crate) use rules::is_plain;
pub use selector::{TopicPattern, TopicSelector};
pub use set::PlanSet;
pub use text::decode;

#[cfg(test)]
mod tests;
