//! The monthly cost of a workload on today's cluster, on a tuned Kafka cluster, and on the target.
//!
//! [`Prices`] is a file that users replace. [`Inputs`] describes the workload, and knows which values were
//! measured. [`estimate`] applies the formulas that `docs/guides/scorecard.md#formulas` lists.

mod inputs;
mod model;
mod prices;

pub use inputs::{CostInput, Input, InputOrigin, Inputs, StoreUse, ZoneUse};
pub use model::{CostEstimate, CostItem, CostLine, default_wal_price, estimate, format_amount};
pub use prices::{DEFAULT_PRICES, Prices};

/// A wrong price file or input, and its fix.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct CostError {
    pub message: String,
    pub fix: String,
}

#[cfg(test)]
mod tests;
