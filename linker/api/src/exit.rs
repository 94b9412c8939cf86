//! Exit codes of operations and of the `towpath` command.

/// The command succeeded.
pub const DONE: u8 = 0;
/// The command failed and changed nothing.
pub const FAILED: u8 = 1;
/// A gate failed.
pub const GATE_FAILED: u8 = 3;
/// A gate is inconclusive.
pub const GATE_INCONCLUSIVE: u8 = 4;
/// The diff found differences.
pub const DIFFERENCES: u8 = 5;
/// The operation is still in progress.
pub const RUNNING: u8 = 6;
/// The outcome is unknown.
pub const UNKNOWN: u8 = 7;
