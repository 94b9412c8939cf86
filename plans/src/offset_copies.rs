//! The copies of a group's committed offsets on its inactive side: which side has changed since the last copy,
//! and when a copy must be committed again so that it does not expire.
//!
//! | change | on the active side | on the inactive side |
//! | --- | --- | --- |
//! | a commit or a reset, in either direction | is copied | is replaced, with an alarm |
//! | OffsetDelete, DeleteGroups or expiry | keeps the copy, with an alarm | is restored, with an alarm |
//!
//! A deletion on the active side is not copied, because it cannot be told from an expiry. Offsets can expire
//! merely because the group's members are held on the other side, and the copy is then all that is left.

use std::collections::BTreeMap;
use std::time::Duration;

/// A copy is committed again after one to two intervals. That is within a minute, the lowest possible
/// `offsets.retention.minutes`, so it suffices where the config is not readable.
const REFRESH_INTERVAL_MIN: Duration = Duration::from_secs(15);
/// A broker may restart with a shorter retention than the one that was read.
const REFRESH_INTERVAL_MAX: Duration = Duration::from_secs(900);

/// The committed offsets of one partition at one poll. Each is in the numbering of its own cluster.
#[derive(Clone, Copy, Debug)]
pub struct PolledOffsets {
    pub active: Option<i64>,
    pub copy: Option<i64>,
    /// The copy that Towpath last committed; `None` if that is unknown.
    pub written: Option<i64>,
}

/// A change that the ordinary copying of the active side's offset would not handle.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OffsetChange {
    /// The active side had the offset `last`, and now only the copy exists.
    DeletedOnActiveSide {
        last: i64,
    },
    CopyDeleted,
    CopyOverwritten,
    /// The copy differs from the one that was written, but there was no original to protect, or the topic is
    /// another one.
    CopyOutdated,
}

/// What the earlier polls have seen of one partition, while the group stayed on one side.
#[derive(Clone, Copy, Debug, Default)]
pub struct OffsetHistory {
    last_active: Option<i64>,
    was_absent: bool,
}

impl OffsetHistory {
    /// A change is returned by every poll until the copy is written again, or until [`OffsetHistory::settle`].
    pub fn observe(&mut self, polled: PolledOffsets) -> Option<OffsetChange> {
        let was_absent = std::mem::replace(&mut self.was_absent, polled.active.is_none());
        let Some(active) = polled.active else {
            if polled.copy.is_none() {
                self.last_active = None;
            }
            // The deletion of a topic also deletes its offsets. By the second poll, every broker knows of it.
            let last = self.last_active?;
            return was_absent.then_some(OffsetChange::DeletedOnActiveSide { last });
        };
        let was_present = self.last_active.replace(active).is_some() && !was_absent;
        let written = polled.written?;
        match polled.copy {
            Some(copy) if copy == written => None,
            _ if !was_present => Some(OffsetChange::CopyOutdated),
            Some(_) => Some(OffsetChange::CopyOverwritten),
            None => Some(OffsetChange::CopyDeleted),
        }
    }

    /// The deletion on the active side has been reported, or needs no report.
    pub fn settle(&mut self) {
        if self.was_absent {
            self.last_active = None;
        }
    }
}

/// Decides when a group's copies are committed again. Kafka expires an offset that long after its commit if
/// no member subscribes to its topic, or if the group has only ever had standalone commits (KIP-211, KIP-496).
/// The holder subscribes to nothing, so its membership does not keep the copies.
#[derive(Debug)]
pub struct CopyRefresh<P> {
    /// When `copies` were seen or committed, on the monotonic clock.
    at: Option<Duration>,
    copies: BTreeMap<P, i64>,
    /// `None` until the cluster's retention has been requested.
    interval: Option<Duration>,
    retention: Option<Duration>,
}

impl<P> Default for CopyRefresh<P> {
    fn default() -> Self {
        CopyRefresh { at: None, copies: BTreeMap::new(), interval: None, retention: None }
    }
}

impl<P: Ord + Clone> CopyRefresh<P> {
    /// Whether one of the `copies`, by partition, has not changed for an interval. That stays true until
    /// [`CopyRefresh::restart`].
    pub fn is_due(&mut self, copies: &BTreeMap<P, i64>, now: Duration) -> bool {
        if self.at.is_some_and(|at| now < at + self.interval.unwrap_or(REFRESH_INTERVAL_MIN)) {
            return false;
        }
        let has_idle_copy =
            copies.iter().any(|(partition, offset)| self.copies.get(partition) == Some(offset));
        if !has_idle_copy {
            self.restart(copies, now);
        }
        has_idle_copy
    }

    /// Whether the copies are known to expire if the group is polled only once a minute.
    pub fn has_short_retention(&self) -> bool {
        self.retention.is_some_and(|retention| retention < Duration::from_secs(300))
    }

    pub fn needs_retention(&self) -> bool {
        self.interval.is_none()
    }

    /// `retention` is the cluster's `offsets.retention.minutes`; `None` if that is not readable.
    pub fn set_retention(&mut self, retention: Option<Duration>) {
        self.retention = retention;
        let interval = retention.unwrap_or_default() / 4;
        self.interval = Some(interval.clamp(REFRESH_INTERVAL_MIN, REFRESH_INTERVAL_MAX));
    }

    pub fn restart(&mut self, copies: &BTreeMap<P, i64>, now: Duration) {
        self.at = Some(now);
        self.copies.clone_from(copies);
    }
}

#[cfg(test)]
mod tests {
    use super::OffsetChange::{CopyDeleted, CopyOutdated, CopyOverwritten, DeletedOnActiveSide};
    use super::*;

    const AGREED: PolledOffsets = PolledOffsets { active: Some(10), copy: Some(110), written: Some(110) };

    fn changes(active: Option<i64>, copy: Option<i64>) -> [Option<OffsetChange>; 2] {
        let mut history = OffsetHistory::default();
        assert_eq!(history.observe(AGREED), None);
        let polled = PolledOffsets { active, copy, ..AGREED };
        [history.observe(polled), history.observe(polled)]
    }

    #[test]
    fn each_change_is_attributed_to_its_side() {
        assert_eq!(changes(Some(3), Some(110)), [None; 2], "a reset is copied like a commit");
        assert_eq!(changes(Some(50), Some(110)), [None; 2]);
        assert_eq!(changes(None, Some(110)), [None, Some(DeletedOnActiveSide { last: 10 })]);
        assert_eq!(changes(Some(10), None), [Some(CopyDeleted); 2]);
        assert_eq!(changes(Some(11), Some(103)), [Some(CopyOverwritten); 2]);
        assert_eq!(changes(None, None), [None; 2], "both sides agree");
    }

    #[test]
    fn a_deletion_is_reported_once_and_nothing_is_blamed_without_an_earlier_poll() {
        let deleted = PolledOffsets { active: None, ..AGREED };
        let mut history = OffsetHistory::default();
        assert_eq!([history.observe(deleted), history.observe(deleted)], [None; 2]);
        assert_eq!(history.observe(PolledOffsets { copy: None, ..AGREED }), Some(CopyOutdated));
        history.observe(deleted);
        assert!(history.observe(deleted).is_some());
        history.settle();
        assert_eq!(history.observe(deleted), None);
    }

    #[test]
    fn a_long_retention_makes_refreshes_rare() {
        let copies = BTreeMap::from([(0, 7)]);
        for (retention_s, interval_s) in [(None, 15), (Some(60), 15), (Some(600), 150), (Some(604_800), 900)]
        {
            let mut refresh = CopyRefresh::default();
            refresh.set_retention(retention_s.map(Duration::from_secs));
            refresh.restart(&copies, Duration::ZERO);
            assert!(!refresh.is_due(&copies, Duration::from_secs(interval_s - 1)));
            assert!(refresh.is_due(&copies, Duration::from_secs(interval_s)));
        }
    }

    #[test]
    fn no_copy_gets_a_minute_old_and_a_busy_group_needs_no_refresh() {
        for (idle_from_s, refreshes) in [(0, 8), (5, 7), (125, 0)] {
            let mut refresh = CopyRefresh::default();
            let (mut committed_s, mut count) = (0, 0);
            for second in (0..=120_u64).step_by(5) {
                let offset = second.min(idle_from_s);
                let copies = BTreeMap::from([(0, offset as i64)]);
                committed_s = offset.max(committed_s);
                assert!(second - committed_s <= 30, "{idle_from_s} {second}");
                if refresh.is_due(&copies, Duration::from_secs(second)) {
                    refresh.restart(&copies, Duration::from_secs(second));
                    committed_s = second;
                    count += 1;
                }
            }
            assert_eq!(count, refreshes, "{idle_from_s}");
        }
    }
}
