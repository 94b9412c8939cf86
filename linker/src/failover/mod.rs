//! A cutover without the source, and the source's return.
//!
//! The command needs only the journal, the offset maps and the target:
//!
//! 1. [`source`] finds out why an ordinary cutover is impossible, and which brokers still respond.
//! 2. [`stop`] stops the groups and drains the partitions on those brokers, for a few seconds.
//! 3. [`decision`] reads the boundaries and the groups' offsets. One journal entry has all of them.
//! 4. [`switch`] applies that entry to the target. A restarted service repeats this step.
//!
//! The family then stays stopped until its source is healthy, and [`absence`] watches both clusters. It starts with a
//! suspended mirror, which [`returned`] releases once the groups are held on the source and the tails are counted.

pub(crate) mod absence;
pub(crate) mod decision;
mod groups;
pub(crate) mod returned;
pub(crate) mod source;
pub(crate) mod stop;
pub(crate) mod switch;

use towpath_linker_base::state::Entry;
use towpath_plans::failover::FailoverChange;

fn entry(family: &str, change: FailoverChange) -> Entry {
    Entry::Failover { family: family.to_owned(), change }
}
