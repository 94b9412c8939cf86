//! Follows one key through the log that receives the copies, and derives which record each side ends with.
//! Pure.
//!
//! A record is newer than every record that its side had when it was appended. Only if neither side had the
//! other's record do the timestamps decide. For equal timestamps the direct write is the older one, because
//! producers move away from its side.

use std::hash::{DefaultHasher, Hash, Hasher};

use towpath_wire::batch::RecordView;

/// The producer of a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum WriterRole {
    Application,
    /// On the other side, the direct write precedes this side's records from `overtaken_from` on.
    Copier {
        overtaken_from: i64,
    },
    /// After a change of direction, mirrored records follow the last copies.
    Mirror,
    Repairer,
}

#[derive(Clone, Copy, Debug)]
struct Version {
    writer: WriterRole,
    offset: i64,
    timestamp_ms: i64,
    content: u64,
}

#[derive(Debug, Default)]
pub(super) struct KeyHistory {
    newest: Option<Version>,
    /// The offset of the last record that was written to this side first.
    last_local: Option<i64>,
    /// The content of the last record on this side, and on the other side once the link has caught up.
    last_on_this_side: u64,
    last_on_other_side: u64,
    pub is_reordered: bool,
    pub is_repaired: bool,
    /// Whether a direct write is the newest record only by its timestamp, against the direction in which the
    /// producers move.
    pub relies_on_clocks: bool,
}

impl KeyHistory {
    /// Takes the key's next record. Returns whether it is the newest one so far.
    pub(super) fn push(&mut self, writer: WriterRole, record: &RecordView) -> bool {
        let mut content = DefaultHasher::new();
        (&record.value, &record.headers).hash(&mut content);
        let next = Version {
            writer,
            offset: record.offset,
            timestamp_ms: record.timestamp_ms,
            content: content.finish(),
        };
        self.last_on_this_side = next.content;
        let is_newest = match writer {
            WriterRole::Copier { overtaken_from } if self.last_local >= Some(overtaken_from) => {
                self.is_reordered = true;
                // A repair is not concurrent: its original was read before it, or else precedes the direct
                // write on both sides.
                let concurrent = self
                    .newest
                    .filter(|it| it.writer == WriterRole::Application && it.offset >= overtaken_from);
                let is_newest =
                    concurrent.is_none_or(|concurrent| next.timestamp_ms > concurrent.timestamp_ms);
                self.relies_on_clocks |= is_newest && concurrent.is_some();
                is_newest
            }
            WriterRole::Copier { .. } | WriterRole::Mirror => {
                self.last_on_other_side = next.content;
                self.relies_on_clocks = false;
                true
            }
            WriterRole::Application => {
                self.last_on_other_side = next.content;
                self.last_local = Some(next.offset);
                true
            }
            WriterRole::Repairer => {
                self.last_on_other_side = next.content;
                self.last_local = Some(next.offset);
                self.is_repaired |= self.is_reordered;
                // An application can overtake a repair too. So a repair only substitutes for an original that
                // was not read.
                self.newest.is_none_or(|newest| newest.writer == WriterRole::Repairer)
            }
        };
        if is_newest {
            self.newest = Some(next);
        }
        is_newest
    }

    /// Whether compaction would keep an older record on either side.
    pub(super) fn needs_repair(&self) -> bool {
        self.newest.is_some_and(|newest| {
            self.last_on_this_side != newest.content || self.last_on_other_side != newest.content
        })
    }
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;

    use proptest::prelude::*;

    use super::*;

    /// Both logs of one key. A record's value is the time of its first write.
    #[derive(Default)]
    struct Logs {
        here: Vec<i64>,
        there: Vec<i64>,
        unmirrored: VecDeque<usize>,
        uncopied: VecDeque<(i64, WriterRole)>,
        repair_in_flight: Option<i64>,
        history: KeyHistory,
        newest: i64,
    }

    fn record(offset: i64, timestamp_ms: i64, value: i64) -> RecordView {
        RecordView {
            offset,
            timestamp_ms,
            key: None,
            value: Some(value.to_string().into()),
            headers: Vec::new(),
        }
    }

    impl Logs {
        fn append(&mut self, writer: WriterRole, value: i64) {
            if matches!(writer, WriterRole::Application | WriterRole::Repairer) {
                self.unmirrored.push_back(self.here.len());
            }
            if self.history.push(writer, &record(self.here.len() as i64, value, value)) {
                self.newest = value;
            }
            self.here.push(value);
        }

        fn write_directly(&mut self, value: i64) {
            let overtaken_from = self.unmirrored.front().copied().unwrap_or(self.here.len()) as i64;
            self.uncopied.push_back((value, WriterRole::Copier { overtaken_from }));
            self.there.push(value);
        }

        fn copy(&mut self) {
            if let Some((value, writer)) = self.uncopied.pop_front() {
                self.append(writer, value);
            }
        }

        fn mirror(&mut self) {
            self.there.extend(self.unmirrored.pop_front().map(|offset| self.here[offset]));
        }

        fn repair(&mut self) {
            match self.repair_in_flight.take() {
                Some(value) => self.append(WriterRole::Repairer, value),
                None => self.repair_in_flight = self.history.needs_repair().then_some(self.newest),
            }
        }
    }

    proptest! {
        #[test]
        fn both_sides_end_with_the_last_write(steps in prop::collection::vec(0..5u8, 0..40)) {
            let mut logs = Logs::default();
            for (step, now_ms) in steps.into_iter().chain([2, 3, 4].repeat(100)).zip(0..) {
                match step {
                    0 => logs.append(WriterRole::Application, now_ms),
                    1 => logs.write_directly(now_ms),
                    2 => logs.copy(),
                    3 => logs.mirror(),
                    _ => logs.repair(),
                }
            }
            let last_write = logs.here.iter().max();
            prop_assert_eq!((logs.here.last(), logs.there.last()), (last_write, last_write));
            prop_assert_eq!(logs.history.is_reordered, logs.here != logs.there);
        }
    }

    #[test]
    fn a_repair_of_an_earlier_record_does_not_replace_a_direct_write() {
        let mut history = KeyHistory::default();
        history.push(WriterRole::Repairer, &record(2, 100, 1));
        assert!(history.push(WriterRole::Copier { overtaken_from: 1 }, &record(3, 99, 2)));
        assert!(history.needs_repair() && !history.relies_on_clocks);
    }

    #[test]
    fn timestamps_decide_only_between_records_that_crossed() {
        for (overtaken_from, timestamp_ms, is_newest) in
            [(1, 4, true), (0, 4, false), (0, 5, false), (0, 6, true)]
        {
            let mut history = KeyHistory::default();
            history.push(WriterRole::Application, &record(0, 5, 1));
            assert_eq!(
                history.push(WriterRole::Copier { overtaken_from }, &record(1, timestamp_ms, 2)),
                is_newest
            );
        }
    }
}
