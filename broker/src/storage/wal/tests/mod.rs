//! What every kind of WAL must do, and an owner that records what a WAL acknowledges.

pub(super) mod acks;
mod conformance;
