//! The slots after a missing or damaged one: they decide whether the WAL ends here or a slot was lost.
//!
//! Puts may complete in any order, and slots after the first gap were never acknowledged. But a deleted slot
//! leaves the same kind of gap. So recovery takes a gap for the end of the log only if no later slot
//! contradicts it:
//!
//! - a slot of the same epoch that states as durable what recovery has not found, or a fence that was put
//!   after the last slot,
//! - slots of a later epoch, whose broker has recovered past this gap and left a fence. A fence ahead of the
//!   gap does not count: it was put without knowing whether the log would ever reach it.

use std::collections::BTreeMap;
use std::ops::Bound::Excluded;

use towpath_env::retry::RetryPolicy;

use super::recover::RECOVERY_TIMEOUT;
use super::slot::{Content, SlotId};
use super::slots::{ReadError, Slots};
use crate::metadata::WalPosition;
use crate::storage::wal::{StoreFailure, WalOpenError};

/// The slots after a given one, as the store lists them.
pub(super) struct SlotsAfter {
    /// Of the same epoch, ascending, without those that a later epoch voids.
    pub slots: Vec<u64>,
    /// The next epoch with slots other than fences ahead, and its first such slot.
    pub later: Option<(i64, u64)>,
}

/// Where recovery continues after a lost slot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Resume {
    /// At a slot of the same epoch.
    Slot(u64),
    /// In a later epoch, at its first slot.
    Epoch(i64, u64),
    /// Nowhere: there are no later slots.
    End,
}

impl SlotsAfter {
    /// Lists the slots after `at`, of epochs before `own`. One listing; if later epochs have slots, their
    /// first ones are read.
    pub async fn list(slots: &Slots, at: WalPosition, own: i64) -> Result<SlotsAfter, WalOpenError> {
        let after = slots.id(at.epoch, at.slot);
        let listed = slots.list_with_retries(after, RetryPolicy::within(RECOVERY_TIMEOUT)).await;
        let listed = listed.map_err(|failure| WalOpenError::Store(failure.into()))?;
        let mut epochs: BTreeMap<i64, Vec<u64>> = BTreeMap::new();
        for (epoch, slot, _) in listed {
            epochs.entry(epoch).or_default().push(slot);
        }
        epochs.values_mut().for_each(|slots| slots.sort_unstable());
        let epochs_after = epochs.range((Excluded(at.epoch), Excluded(own.max(at.epoch + 1))));
        let after = epochs_after.flat_map(|(epoch, slots)| slots.iter().map(move |slot| (*epoch, *slot)));
        let later = first_of_later_epoch(slots, &after.collect::<Vec<_>>()).await?;
        let void_from = later.map_or(u64::MAX, |(_, first)| first);
        let same = epochs.remove(&at.epoch).unwrap_or_default().into_iter();
        let slots = same.filter(|slot| *slot > at.slot && *slot < void_from).collect();
        Ok(SlotsAfter { slots, later })
    }

    /// Where the WAL continues if the slot before these is lost.
    pub fn resume(&self) -> Resume {
        match (self.slots.first(), self.later) {
            (Some(slot), _) => Resume::Slot(*slot),
            (None, Some((epoch, first))) => Resume::Epoch(epoch, first),
            (None, None) => Resume::End,
        }
    }

    /// The later epoch and its first slot, if slot `id` was the fence that led there.
    pub fn was_fence(&self, id: SlotId) -> Option<(i64, u64)> {
        self.later.filter(|(_, first)| *first == id.slot + 1)
    }

    /// Evidence that the slot at `gap` once existed; `expected` is the first sequence number not found yet.
    pub async fn loss_evidence(
        &self,
        slots: &Slots,
        gap: SlotId,
        expected: u64,
    ) -> Result<Option<String>, WalOpenError> {
        if let Some((epoch, slot)) = self.later {
            let later = SlotId { epoch, slot, ..gap }.path();
            return Ok(Some(format!("{later} exists, and its broker had fenced this epoch")));
        }
        for slot in &self.slots {
            let id = SlotId { slot: *slot, ..gap };
            let path = id.path();
            let found = match slots.read_with_retries(id, RetryPolicy::within(RECOVERY_TIMEOUT)).await {
                Ok(Some(found)) => found,
                Ok(None) => continue,
                Err(ReadError::Damaged(why)) => {
                    return Ok(Some(format!(
                        "the later WAL object {path} is corrupt, so a loss cannot be ruled out: {why}"
                    )));
                }
                Err(ReadError::Store(failure)) => return Err(WalOpenError::Store(failure.into())),
            };
            let says = match found.content {
                Content::Fence(fence) if !fence.ahead => {
                    "is a takeover marker, written after the last WAL object".to_owned()
                }
                _ if found.synced_below > expected => {
                    format!("states that records {expected} to {} were durable", found.synced_below - 1)
                }
                _ => continue,
            };
            return Ok(Some(format!("the later WAL object {path} {says}")));
        }
        Ok(None)
    }
}

/// The first of these slots that is not a fence ahead: its broker has recovered past the gap.
async fn first_of_later_epoch(
    slots: &Slots,
    listed: &[(i64, u64)],
) -> Result<Option<(i64, u64)>, WalOpenError> {
    for &(epoch, slot) in listed {
        match slots.read_with_retries(slots.id(epoch, slot), RetryPolicy::within(RECOVERY_TIMEOUT)).await {
            Ok(None) => {}
            Ok(Some(found)) if found.is_fence_ahead() => {}
            Ok(Some(_)) | Err(ReadError::Damaged(_)) => return Ok(Some((epoch, slot))),
            Err(ReadError::Store(failure)) => return Err(WalOpenError::Store(failure.into())),
        }
    }
    Ok(None)
}

impl Slots {
    /// As [`Slots::list`], repeated for a while when the store fails.
    async fn list_with_retries(
        &self,
        after: SlotId,
        policy: RetryPolicy,
    ) -> Result<Vec<(i64, u64, u64)>, StoreFailure> {
        let mut delays = policy.delays(&self.env);
        loop {
            match (self.list(Some(after)).await, delays.next_delay()) {
                (Err(_), Some(delay)) => self.env.sleep(delay).await,
                (listed, _) => return listed,
            }
        }
    }
}
