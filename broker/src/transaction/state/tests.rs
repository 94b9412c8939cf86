//! The transitions against the tables of KIP-360 and KIP-890.

use ResponseError::{InvalidProducerIdMapping, InvalidTxnState, ProducerFenced};

use super::*;
use crate::partition::Outcome::{Abort, Commit};

const CONTEXT: Context = Context { now_ms: 1_000, spare_id: Some(8) };

fn at(epoch: i16) -> ProducerEpoch {
    ProducerEpoch { id: 7, epoch }
}

fn last(decision: Decision) -> Transaction {
    decision.unwrap().pop().unwrap()
}

fn empty(epoch: i16) -> Transaction {
    Transaction::empty(at(epoch), None, 500, 0)
}

fn ongoing(epoch: i16) -> Transaction {
    last(empty(epoch).add(at(epoch), &[("t", 0)], 100))
}

#[test]
fn a_new_instance_fences_the_old_one_in_every_state_that_a_crash_may_leave() {
    let states = ongoing(3).init(None, 500, CONTEXT).unwrap();
    let seen: Vec<_> = states.iter().map(|state| (state.status.name(), state.producer.epoch)).collect();
    assert_eq!(seen, [("PrepareAbort", 4), ("CompleteAbort", 4), ("Empty", 5)]);
    for state in &states[1..] {
        assert_eq!(state.init(Some(at(3)), 500, CONTEXT), Err(ProducerFenced));
        assert_eq!(state.end_epoch(at(3), Abort, CONTEXT), Err(ProducerFenced));
        assert_eq!(state.end(at(3), Commit, 0), Err(ProducerFenced));
        assert_eq!(state.add(at(3), &[("t", 0)], 0), Err(ProducerFenced));
    }
}

#[test]
fn an_epoch_bump_may_be_retried_until_the_next_transaction_begins() {
    for before in [empty(3), ongoing(3)] {
        let bumped = last(before.init(Some(at(3)), 500, CONTEXT));
        assert_eq!((bumped.producer, bumped.status), (at(4), Status::Empty));
        assert_eq!(bumped.init(Some(at(3)), 500, CONTEXT), Ok(Vec::new()));
        assert_eq!(bumped.init(Some(at(2)), 500, CONTEXT), Err(ProducerFenced));
        let begun = last(bumped.add(at(4), &[("t", 0)], 0));
        assert_eq!(begun.init(Some(at(3)), 500, CONTEXT), Err(ProducerFenced));
    }
}

#[test]
fn end_txn_5_follows_the_table_of_kip_890() {
    let ended = |outcome| last(ongoing(3).end_epoch(at(3), outcome, CONTEXT));
    let initialized = last(empty(3).init(Some(at(3)), 500, CONTEXT));
    // The new epoch, if any, for: a retried abort, an abort, a retried commit, a commit.
    let table = [
        (initialized, [Err(ProducerFenced), Ok(Some(5)), Err(ProducerFenced), Err(InvalidTxnState)]),
        (ended(Abort), [Ok(None), Ok(Some(5)), Err(InvalidTxnState), Err(InvalidTxnState)]),
        (ended(Commit), [Err(InvalidTxnState), Ok(Some(5)), Ok(None), Err(InvalidTxnState)]),
        (ongoing(4), [Err(ProducerFenced), Ok(Some(5)), Err(ProducerFenced), Ok(Some(5))]),
    ];
    for (state, expected) in table {
        let found = [(3, Abort), (4, Abort), (3, Commit), (4, Commit)].map(|(epoch, outcome)| {
            state
                .end_epoch(at(epoch), outcome, CONTEXT)
                .map(|states| states.last().map(|last| last.producer.epoch))
        });
        assert_eq!(found, expected, "{state:?}");
    }
}

#[test]
fn an_older_end_txn_keeps_the_epoch_and_may_be_retried_with_the_same_outcome() {
    let committed = last(ongoing(3).end(at(3), Commit, 0));
    assert_eq!((committed.producer, committed.partitions.len()), (at(3), 0));
    assert_eq!(committed.end(at(3), Commit, 0), Ok(Vec::new()));
    assert_eq!(committed.end(at(3), Abort, 0), Err(InvalidTxnState));
    assert_eq!(empty(3).end(at(3), Abort, 0), Err(InvalidTxnState));
    assert_eq!(committed.end(ProducerEpoch { id: 9, epoch: 3 }, Commit, 0), Err(InvalidProducerIdMapping));
}

#[test]
fn an_exhausted_epoch_is_replaced_by_a_new_producer_id() {
    let fresh = ProducerEpoch { id: 8, epoch: 0 };
    let states = ongoing(EPOCH_MAX).end_epoch(at(EPOCH_MAX), Commit, CONTEXT).unwrap();
    assert_eq!((states[0].producer, states[1].producer), (at(i16::MAX), fresh), "markers carry the old ID");
    assert_eq!(states[1].end_epoch(at(EPOCH_MAX), Commit, CONTEXT), Ok(Vec::new()));
    assert_eq!(last(empty(EPOCH_MAX).init(Some(at(EPOCH_MAX)), 500, CONTEXT)).producer, fresh);
    assert_eq!(last(ongoing(EPOCH_MAX - 1).init(None, 500, CONTEXT)).producer, fresh);
    assert!(ongoing(EPOCH_MAX - 1).may_need_producer_id() && !ongoing(EPOCH_MAX - 2).may_need_producer_id());
    assert!(ongoing(EPOCH_MAX - 2).init(None, 500, Context { spare_id: None, ..CONTEXT }).is_ok());
}

#[test]
fn the_timeout_counts_from_the_first_partition() {
    let grown = last(ongoing(3).add(at(3), &[("t", 1)], 550));
    assert!(!grown.has_timed_out(600) && grown.has_timed_out(601) && !empty(3).has_timed_out(601));
}

#[test]
fn a_producer_whose_id_has_expired_may_retry_its_initialization() {
    let first = last(Transaction::first(Some(at(3)), 500, CONTEXT));
    assert_eq!(first.init(Some(at(3)), 500, CONTEXT), Ok(Vec::new()));
}
