//! The readiness scorecard of a live pipeline: two brokers, the linking service, a real Redis, and a ranker.

mod capacity;
mod completed;
mod domains;
mod drills;
mod feast;
mod freshness;
mod history;
mod pipeline;
mod world;
