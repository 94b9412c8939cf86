//! Frameworks with exactly-once guarantees on the bundled broker, which is killed while they process a steady
//! input.
//!
//! `TOWPATH_TEST_ON_KAFKA=4.1.1` runs the same tests on Apache Kafka, and `TOWPATH_TEST_KILLS` sets the
//! number of kills.

mod connect;
mod flink;
mod streams;
mod trial;
