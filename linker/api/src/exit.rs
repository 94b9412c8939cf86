//! Exit codes of operations and of the `towpath` command.

/// The command succeeded.
pub const DONE: u8 = 0;
/// The command failed and changed nothing. If it moves several groups, the groups that it has already moved
/// stay moved.
pub const FAILED: u8 = 1;
/// A gate failed and blocked the command.
pub const GATE_FAILED: u8 = 3;
/// A gate is inconclusive and blocked the command, or the diff could not compare all records yet.
pub const GATE_INCONCLUSIVE: u8 = 4;
/// The diff found differences, or `broker audit` or `broker status` has findings.
pub const DIFFERENCES: u8 = 5;
/// The operation is still in progress, for example after Ctrl-C. `towpath watch` follows it.
pub const RUNNING: u8 = 6;
/// The outcome is unknown. Check `towpath status`; it is safe to repeat the command.
pub const UNKNOWN: u8 = 7;
