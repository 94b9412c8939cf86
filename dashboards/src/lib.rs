//! Visual output: the evidence report, Grafana dashboards, Prometheus alert rules.
//!
//! Depends on no other crate of Towpath. The caller fills a model ([`report::ReportModel`]) and gets HTML;
//! what the evidence means is decided by the caller. `grafana/` and `prometheus/` hold files that are used as
//! they are.

#![forbid(unsafe_code)]

pub mod estate_report;
pub mod freshness;
pub mod quantity;
pub mod report;
pub mod scorecard;

pub use report::{ReportModel, render};
