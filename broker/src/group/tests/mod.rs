//! The coordinator on a log in memory.

mod consumer;
mod coordinator;
mod memory_backing;
