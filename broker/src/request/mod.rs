//! The parsed forms of Produce and Fetch requests. `api` handles them, and `zones` passes them between
//! brokers.

pub mod fetch;
pub mod produce;
