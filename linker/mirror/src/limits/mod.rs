//! How fast the mirror and the diff may read, and how many threads they use.

pub(crate) mod awaited;
pub(crate) mod backlog;
pub mod budget;
pub(crate) mod cores;
pub mod holds;
pub mod pace;
