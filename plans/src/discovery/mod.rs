//! Turns the inventory of a cluster into proposed families: what must move together, in which order, and with
//! which plan.

mod applications;
mod changes;
mod family;
mod findings;
mod grouping;
mod implied_gaps;
mod inventory;
mod leftovers;
mod mirror_maker;
mod naming;
mod offsets;
mod plan_file;
mod principals;
mod proposal;
mod quotas;
mod redeploy;
#[cfg(test)]
mod tests;

pub use changes::{ChangeKind, EstateChange, changes};
pub use family::*;
pub use grouping::GroupingOptions;
pub use inventory::*;
pub use mirror_maker::{
    MissingOffsets, OffsetKeys, copied_topics, is_mirror_maker_key, is_named_like_mirror_offsets,
    is_named_like_offsets, mirror_maker,
};
pub use naming::is_hidden;
pub use naming::{format_size, printable};
pub use plan_file::{plan_file, proposed_for};
pub use principals::principals;
pub use proposal::propose;
