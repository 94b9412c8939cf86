//! Compares the history of a run with what readers saw. It does no I/O.

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;

use super::history::{Decision, History, Input, Partition, RecordId, Topic, Write};

/// Examples are kept for this many findings of each kind.
const EXAMPLES_MAX: usize = 5;

/// A kind of finding.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, strum::VariantArray)]
#[serde(rename_all = "snake_case")]
pub enum Anomaly {
    /// A record of a committed transaction is missing.
    LostWrite,
    /// A reader saw a record of an aborted transaction.
    AbortedRead,
    /// Only some records of a transaction are visible.
    TornTransaction,
    /// A record is visible twice, or a group has produced two outputs for one input.
    Duplicate,
    /// The inputs of a group's outputs are not exactly the records below its committed offsets.
    OffsetMismatch,
    /// A record is not where it was acknowledged, or precedes an earlier record of its producer.
    Misplaced,
    /// A reader saw a record that nobody wrote.
    Invented,
    /// A read during the run differs from the same range of the final log.
    UnstableRead,
    /// The broker rejected a correct request, or accepted one from a fenced producer.
    WrongResponse,
}

impl Anomaly {
    /// In the order of the report.
    pub const ALL: &[Anomaly] = <Anomaly as strum::VariantArray>::VARIANTS;

    /// The name in the report.
    pub fn name(self) -> &'static str {
        match self {
            Anomaly::LostWrite => "lost write",
            Anomaly::AbortedRead => "aborted read",
            Anomaly::TornTransaction => "torn",
            Anomaly::Duplicate => "duplicate",
            Anomaly::OffsetMismatch => "offset mismatch",
            Anomaly::Misplaced => "misplaced",
            Anomaly::Invented => "invented",
            Anomaly::UnstableRead => "unstable read",
            Anomaly::WrongResponse => "wrong response",
        }
    }
}

/// What is wrong.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Findings {
    /// Only the anomalies that occurred.
    pub counts: BTreeMap<Anomaly, usize>,
    /// The first findings of each kind.
    pub examples: Vec<String>,
}

impl Findings {
    /// How often the anomaly occurred.
    pub fn count(&self, anomaly: Anomaly) -> usize {
        self.counts.get(&anomaly).copied().unwrap_or(0)
    }

    fn add(&mut self, anomaly: Anomaly, example: String) {
        let count = self.counts.entry(anomaly).or_default();
        *count += 1;
        if *count <= EXAMPLES_MAX {
            self.examples.push(format!("{}: {example}", anomaly.name()));
        }
    }
}

/// A record that a `read_committed` reader returned.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Seen {
    pub offset: i64,
    pub id: Option<RecordId>,
}

/// All that a reader returned for the offsets `from..until`.
#[derive(Clone, Debug)]
pub(super) struct Read {
    pub partition: Partition,
    pub from: i64,
    pub until: i64,
    pub records: Vec<Seen>,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Observed {
    /// All committed records, read when no transaction was open any more.
    pub log: BTreeMap<Partition, Vec<Seen>>,
    pub earlier_reads: Vec<Read>,
    /// The final committed offsets of each group, by partition of [`Topic::Orders`].
    pub offsets: BTreeMap<&'static str, BTreeMap<i32, i64>>,
}

pub(super) fn check(history: &History, observed: &Observed) -> Findings {
    let mut findings = Findings::default();
    let visible = check_log(history, observed, &mut findings);
    check_atomicity(history, &visible, &mut findings);
    for (group, offsets) in &observed.offsets {
        check_group(history, observed, &visible, (group, offsets), &mut findings);
    }
    for read in &observed.earlier_reads {
        check_earlier_read(history, observed, read, &mut findings);
    }
    for response in &history.wrong_responses {
        findings.add(Anomaly::WrongResponse, response.clone());
    }
    findings
}

/// Checks each record of the final log, and returns their ids.
fn check_log(history: &History, observed: &Observed, findings: &mut Findings) -> BTreeSet<RecordId> {
    let mut visible = BTreeSet::new();
    for (&partition, records) in &observed.log {
        let mut last_of_worker = BTreeMap::new();
        for seen in records {
            let Some((id, write)) = check_record(history, partition, seen, findings) else { continue };
            let place = || format!("{id} is at {partition}@{}", seen.offset);
            if !visible.insert(id) {
                findings.add(Anomaly::Duplicate, format!("{} again", place()));
                continue;
            }
            if write.partition != partition || write.offset.is_some_and(|offset| offset != seen.offset) {
                let example =
                    format!("{}, but was written to {}@{:?}", place(), write.partition, write.offset);
                findings.add(Anomaly::Misplaced, example);
            }
            if let Some(last) = last_of_worker.insert(id.transaction.worker, id).filter(|last| *last > id) {
                findings.add(Anomaly::Misplaced, format!("{}, after {last}", place()));
            }
        }
    }
    visible
}

/// Reports a record that no reader may see. Returns its write, if a worker wrote it.
fn check_record(
    history: &History,
    partition: Partition,
    seen: &Seen,
    findings: &mut Findings,
) -> Option<(RecordId, Write)> {
    let written = seen.id.and_then(|id| {
        let transaction = history.transactions.get(&id.transaction)?;
        Some((id, *transaction.writes.get(id.index)?, transaction.decision))
    });
    let Some((id, write, decision)) = written else {
        findings.add(Anomaly::Invented, format!("{partition}@{}", seen.offset));
        return None;
    };
    if decision == Decision::Aborted {
        findings.add(Anomaly::AbortedRead, format!("{id} at {partition}@{}", seen.offset));
    }
    Some((id, write))
}

fn check_atomicity(history: &History, visible: &BTreeSet<RecordId>, findings: &mut Findings) {
    for (&id, transaction) in &history.transactions {
        let all = transaction.writes.len();
        let ids = (0..all).map(|index| RecordId { transaction: id, index });
        let missing: Vec<RecordId> = ids.filter(|record| !visible.contains(record)).collect();
        if !missing.is_empty() && missing.len() < all {
            let (decision, count) = (transaction.decision, missing.len());
            findings
                .add(Anomaly::TornTransaction, format!("{id} ({decision:?}) lacks {count} of {all} records"));
        }
        if transaction.decision == Decision::Committed {
            for record in missing {
                let Write { partition, offset, .. } = transaction.writes[record.index];
                findings.add(Anomaly::LostWrite, format!("{record}, acknowledged at {partition}@{offset:?}"));
            }
        }
    }
}

/// A group has exactly one visible output for each committed input below its offsets, and no other output.
fn check_group(
    history: &History,
    observed: &Observed,
    visible: &BTreeSet<RecordId>,
    (group, offsets): (&str, &BTreeMap<i32, i64>),
    findings: &mut Findings,
) {
    let place = |input: &Input| format!("{}-{}@{}", Topic::Orders.name(), input.partition, input.offset);
    let mut transformed = BTreeSet::new();
    for id in visible {
        let transaction = &history.transactions[&id.transaction];
        if let Some(input) = transaction.writes[id.index].input
            && transaction.group == Some(group)
            && !transformed.insert(input)
        {
            findings
                .add(Anomaly::Duplicate, format!("{id} is a second output of {group} for {}", place(&input)));
        }
    }
    let mut consumed = BTreeSet::new();
    for (&partition, &committed) in offsets {
        let records = observed.log.get(&Partition { topic: Topic::Orders, index: partition });
        let below = records.into_iter().flatten().filter(|seen| seen.offset < committed);
        consumed.extend(below.map(|seen| Input { partition, offset: seen.offset }));
    }
    for input in consumed.symmetric_difference(&transformed) {
        let output = if consumed.contains(input) { "no output" } else { "an output" };
        let committed = offsets.get(&input.partition);
        let example = format!("{group} has committed {committed:?}, and has {output} for {}", place(input));
        findings.add(Anomaly::OffsetMismatch, example);
    }
}

fn check_earlier_read(history: &History, observed: &Observed, read: &Read, findings: &mut Findings) {
    let Read { partition, from, until, records } = read;
    let log = observed.log.get(partition).map_or(&[][..], Vec::as_slice);
    let position = |offset: i64| log.partition_point(|seen| seen.offset < offset);
    let expected = &log[position(*from)..position(*until.max(from))];
    if expected == records {
        return;
    }
    let same = expected.iter().zip(records).take_while(|(expected, seen)| expected == seen).count();
    let (then, now) = (records.get(same), expected.get(same));
    findings.add(Anomaly::UnstableRead, format!("{partition} from {from}: was {then:?}, is {now:?}"));
    for seen in records.iter().filter(|seen| log.get(position(seen.offset)) != Some(seen)) {
        check_record(history, *partition, seen, findings);
    }
}

#[cfg(test)]
#[path = "check_tests.rs"]
mod tests;
