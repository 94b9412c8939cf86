//! Takes the measurements of the readiness scorecard, and records them in a family's evidence.
//! `towpath_plans::readiness` evaluates them.
//!
//! Measurements use connections of their own, so that they never delay the mirror or a move, and so that they
//! continue after the family is completed.

mod capacity;
pub(crate) mod cost;
pub(crate) mod drills;
pub(crate) mod erasure;
mod family;
pub(crate) mod freshness;
pub(crate) mod governance;
pub(crate) mod measuring;
pub(crate) mod migration;
pub(crate) mod probes;
pub(crate) mod reading;
mod store;
pub(crate) mod tables;

pub(crate) use family::MeasuredFamily;
