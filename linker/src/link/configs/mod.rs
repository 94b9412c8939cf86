//! The configs of the linked topics: which are copied, and which side follows a change.

pub(crate) mod alarms;
mod changes;
pub(crate) mod durability;
pub(crate) mod retention;
pub(crate) mod settings;
pub(crate) mod sync;
