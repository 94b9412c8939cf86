//! Each test plants one anomaly in a correct run, and demands exactly the findings that follow from it.

use super::super::history::{Transaction, TransactionId};
use super::Anomaly::*;
use super::*;

const ORDERS: Partition = Partition { topic: Topic::Orders, index: 0 };
const COPIES: Partition = Partition { topic: Topic::Copies, index: 0 };
const GROUP: &str = "copiers";

#[derive(Default)]
struct Run {
    history: History,
    observed: Observed,
    next_offset: i64,
}

impl Run {
    /// A producer's transaction with one record in each topic. The broker shows the records that `shown`
    /// marks.
    fn produce(&mut self, decision: Decision, shown: [bool; 2]) -> Seen {
        self.add(None, decision, &[(ORDERS, None, shown[0]), (COPIES, None, shown[1])])
    }

    /// A loop's committed transaction, without its offsets.
    fn transform(&mut self, input: Seen) {
        let input = Some(Input { partition: 0, offset: input.offset });
        self.add(Some(GROUP), Decision::Committed, &[(COPIES, input, true)]);
    }

    fn commit_offset(&mut self, last: Seen) {
        self.observed.offsets.insert(GROUP, [(0, last.offset + 1)].into());
    }

    /// Returns the first record.
    fn add(
        &mut self,
        group: Option<&'static str>,
        decision: Decision,
        records: &[(Partition, Option<Input>, bool)],
    ) -> Seen {
        let transaction = TransactionId { worker: 0, number: self.history.transactions.len() };
        self.next_offset += 2;
        let offset = self.next_offset;
        let seen = |index| Seen { offset, id: Some(RecordId { transaction, index }) };
        let mut writes = Vec::new();
        for (index, &(partition, input, shown)) in records.iter().enumerate() {
            writes.push(Write { partition, offset: Some(offset), input });
            self.log(partition).extend(shown.then(|| seen(index)));
        }
        self.history.transactions.insert(transaction, Transaction { group, writes, decision });
        seen(0)
    }

    fn log(&mut self, partition: Partition) -> &mut Vec<Seen> {
        self.observed.log.entry(partition).or_default()
    }

    fn read_earlier(&mut self, from: i64, records: Vec<Seen>) {
        let until = self.next_offset + 1;
        self.observed.earlier_reads.push(Read { partition: ORDERS, from, until, records });
    }

    fn found(&self) -> Vec<(Anomaly, usize)> {
        check(&self.history, &self.observed).counts.into_iter().collect()
    }
}

/// A run with every legal outcome, whose group has transformed all inputs.
fn correct() -> Run {
    let mut run = Run::default();
    let first = run.produce(Decision::Committed, [true, true]);
    run.produce(Decision::Aborted, [false, false]);
    run.produce(Decision::Unknown, [false, false]);
    let second = run.produce(Decision::Unknown, [true, true]);
    run.transform(first);
    run.transform(second);
    run.commit_offset(second);
    run.read_earlier(0, vec![first, second]);
    run.read_earlier(first.offset + 1, vec![second]);
    run
}

#[test]
fn a_correct_run_has_no_findings_even_if_a_group_lags() {
    let mut run = correct();
    run.produce(Decision::Committed, [true, true]);
    assert_eq!(run.found(), []);
}

#[test]
fn a_committed_transaction_that_is_missing_is_lost() {
    let mut run = correct();
    run.produce(Decision::Committed, [false, false]);
    assert_eq!(run.found(), [(LostWrite, 2)]);
}

#[test]
fn a_visible_aborted_transaction_is_an_aborted_read() {
    let mut run = correct();
    run.produce(Decision::Aborted, [true, true]);
    assert_eq!(run.found(), [(AbortedRead, 2)]);
}

#[test]
fn an_aborted_record_is_found_if_only_an_earlier_reader_saw_it() {
    let mut run = correct();
    let aborted = run.produce(Decision::Aborted, [false, false]);
    run.read_earlier(aborted.offset, vec![aborted]);
    assert_eq!(run.found(), [(AbortedRead, 1), (UnstableRead, 1)]);
}

#[test]
fn half_a_transaction_is_torn_whatever_its_producer_knows() {
    let found = |decision| {
        let mut run = correct();
        run.produce(decision, [true, false]);
        run.found()
    };
    assert_eq!(found(Decision::Unknown), [(TornTransaction, 1)]);
    assert_eq!(found(Decision::Committed), [(LostWrite, 1), (TornTransaction, 1)]);
    assert_eq!(found(Decision::Aborted), [(AbortedRead, 1), (TornTransaction, 1)]);
}

#[test]
fn a_record_at_two_offsets_is_a_duplicate() {
    let mut run = correct();
    let record = run.produce(Decision::Committed, [true, true]);
    run.log(ORDERS).push(Seen { offset: record.offset + 1, ..record });
    assert_eq!(run.found(), [(Duplicate, 1)]);
}

#[test]
fn two_outputs_for_one_input_are_a_duplicate() {
    let mut run = correct();
    let input = run.log(ORDERS)[0];
    run.transform(input);
    assert_eq!(run.found(), [(Duplicate, 1)]);
}

#[test]
fn an_offset_without_its_output_and_an_output_without_its_offset_are_mismatches() {
    for has_output in [false, true] {
        let mut run = correct();
        let input = run.produce(Decision::Committed, [true, true]);
        if has_output {
            run.transform(input)
        } else {
            run.commit_offset(input)
        }
        assert_eq!(run.found(), [(OffsetMismatch, 1)]);
    }
}

#[test]
fn a_group_that_lost_all_its_offsets_is_a_mismatch() {
    let mut run = correct();
    run.observed.offsets.insert(GROUP, BTreeMap::new());
    assert_eq!(run.found(), [(OffsetMismatch, 2)]);
}

#[test]
fn an_output_for_an_aborted_input_is_a_mismatch() {
    let mut run = correct();
    let input = run.produce(Decision::Aborted, [false, false]);
    run.transform(input);
    run.commit_offset(input);
    assert_eq!(run.found(), [(OffsetMismatch, 1)]);
}

#[test]
fn a_record_at_another_offset_or_out_of_order_is_misplaced() {
    let mut run = correct();
    run.log(COPIES)[0].offset += 1;
    assert_eq!(run.found(), [(Misplaced, 1)]);
    let mut run = correct();
    run.log(COPIES).swap(0, 1);
    assert_eq!(run.found(), [(Misplaced, 1)]);
}

#[test]
fn an_altered_record_is_invented() {
    let mut run = correct();
    let id = run.log(COPIES)[0].id.unwrap();
    assert_eq!(RecordId::of(id.key().as_bytes(), id.value().as_bytes()), Some(id));
    run.log(COPIES).push(Seen { offset: 99, id: RecordId::of(id.key().as_bytes(), b"altered") });
    assert_eq!(run.found(), [(Invented, 1)]);
}

#[test]
fn a_committed_record_that_an_earlier_reader_skipped_is_an_unstable_read() {
    let mut run = correct();
    run.observed.earlier_reads[0].records.remove(0);
    assert_eq!(run.found(), [(UnstableRead, 1)]);
}

#[test]
fn a_wrong_response_is_a_finding() {
    let mut run = correct();
    run.history.wrong_responses.push("Produce: OUT_OF_ORDER_SEQUENCE_NUMBER".to_owned());
    assert_eq!(run.found(), [(WrongResponse, 1)]);
}
