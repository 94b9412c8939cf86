//! Halts partitions, and gives each halt the fix that the mirror knows by itself.

use towpath_api::Halt;
use towpath_plans::alarms::{Fix, FixAction, FixCommand};
use towpath_plans::gates::{Risk, shell_word};
use towpath_wire::client::TopicPartition;

use super::replicator::{HaltKind, Replicator};
use crate::Mirror;

pub struct HaltedPartition {
    pub id: TopicPartition,
    pub kind: HaltKind,
    pub halt: Halt,
}

impl Mirror {
    pub(crate) fn halt(&self, replicator: &Replicator, kind: HaltKind, reason: String, fix: Fix) {
        let since_ms = self.env.now_ms();
        replicator.halt(kind, Halt { reason, fix: fix.text, command: fix.command, since_ms });
    }

    /// For a cause that can be removed without losing records. `first` is what must precede `towpath resume`.
    pub(crate) fn halt_until_resumed(&self, replicator: &Replicator, reason: String, first: &str) {
        let fix =
            Fix::with(FixAction::Resume.of(&self.link), |command| format!("{first}; then run {command}"));
        self.halt(replicator, HaltKind::Resumable, reason, fix);
    }

    /// For a kind that [`HaltKind::is_permanent`].
    pub fn halt_permanently(&self, replicator: &Replicator, kind: HaltKind, reason: String) {
        self.halt(replicator, kind, reason, self.fix_in_status());
    }

    /// For a halt that only a restart of the service ends.
    pub fn halt_until_restart(&self, replicator: &Replicator, reason: String, fix: String) {
        self.halt(replicator, HaltKind::Other, reason, fix.into());
    }

    /// Sorted by topic and partition.
    pub fn halted_partitions(&self) -> Vec<HaltedPartition> {
        let mut halted = Vec::new();
        for (id, mirrored) in self.partitions.read().iter() {
            if let Some(kind) = mirrored.replicator.halt_kind()
                && let Some(halt) = mirrored.replicator.halted()
            {
                halted.push(HaltedPartition { id: id.clone(), kind, halt });
            }
        }
        halted
    }

    /// The way to end a link depends on which clients have moved, and that changes while the partition is halted.
    pub fn fix_in_status(&self) -> Fix {
        format!("follow the fix that `towpath status {}` shows for the halt", shell_word(&self.link)).into()
    }

    /// The fix of [`HaltKind::Expired`] for these partitions.
    pub fn fix_of_expiry(&self, ids: &[TopicPartition]) -> Fix {
        let origin = self.origin();
        Fix::with(self.accepting_loss(ids), |command| {
            format!(
                "raise the retention of the {origin} topic, then run {command} to continue after the lost records"
            )
        })
    }

    /// The fix of [`HaltKind::Mismatch`] for these partitions.
    pub fn fix_of_mismatch(&self, ids: &[TopicPartition]) -> Fix {
        let diff = FixAction::Diff.of(&self.link);
        Fix::with(self.accepting_loss(ids), |command| {
            format!(
                "run `{diff}` to see which records differ; then roll back, cancel and link again with a new topic, or run \
                 {command} to keep the target's records and continue after them"
            )
        })
    }

    fn accepting_loss(&self, ids: &[TopicPartition]) -> FixCommand {
        let accept = ids.iter().map(|id| Risk::Loss.of(id.to_string())).collect();
        FixCommand { accept, ..FixAction::Resume.of(&self.link) }
    }
}
