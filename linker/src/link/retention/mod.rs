//! Which records each side keeps: the retention that a topic's owner intends, and the deletions that the link repeats.

pub(crate) mod broker_defaults;
pub(crate) mod comparison;
pub(crate) mod delays;
mod deletions;
pub(crate) mod intent;
pub(crate) mod purge_evidence;
pub(crate) mod purges;
pub(crate) mod retained;
