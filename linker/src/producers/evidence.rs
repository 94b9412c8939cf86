//! The evidence of producer moves. A move does not wait for the end of a store outage, so its entry is kept in
//! memory, with an alarm, until the store accepts it. If the service stops first, the next one writes the entry from
//! the journal, without the gates and the pause.

use std::collections::VecDeque;
use std::time::Duration;

use towpath_api::Request;
use towpath_api::outcome::MoveResult;
use towpath_env::retry::RetryPolicy;
use towpath_linker_base::error::LinkerError;
use towpath_linker_base::operation::Operation;
use towpath_plans::alarms::{Alarm, AlarmKind};
use towpath_plans::evidence::{Actor, Body};
use towpath_plans::gates::GateReport;
use towpath_plans::transition::{MoveKind, ProducersState};

use super::{Ended, Producers};
use crate::link::Link;

/// How long a command waits for the store to accept its evidence.
const EVIDENCE_WITHIN: Duration = Duration::from_secs(30);
const RETRY_INTERVAL: Duration = Duration::from_secs(2);

#[derive(Default)]
pub(super) struct Unwritten {
    /// Oldest first. The queue stays short, because no move begins during a store outage.
    moves: parking_lot::Mutex<VecDeque<(Option<Actor>, Body)>>,
    /// Prevents a command and the retries from writing the same entry.
    writing: tokio::sync::Mutex<()>,
    added: tokio::sync::Notify,
}

impl Unwritten {
    /// The move that the journal has and the evidence lacks, if there is one.
    pub fn at_start(link: &Link) -> Unwritten {
        let unwritten = Unwritten::default();
        let record = link.journal.with(|recorded| recorded.families.get(link.family())?.producers.clone());
        // A record that was rebuilt after the loss of the store has no attempt, and belongs to no observed move.
        let Some(record) = record.filter(|record| record.attempt > 0) else { return unwritten };
        let verb = match record.state {
            ProducersState::AtTarget => MoveKind::Cutover,
            ProducersState::AtSource => MoveKind::Rollback,
            ProducersState::ToTarget | ProducersState::ToSource | ProducersState::Ending => return unwritten,
        };
        if link.ledger.producers_side() == Some(verb.leaving()) {
            let body = Body::ProducersChanged {
                attempt: record.attempt,
                verb,
                side: record.side(),
                because: String::new(),
                ends: record.ends,
                pause_ms: None,
                gates: Vec::new(),
            };
            unwritten.push(None, body);
        }
        unwritten
    }

    fn push(&self, actor: Option<Actor>, body: Body) {
        self.moves.lock().push_back((actor, body));
        self.added.notify_one();
    }

    fn is_empty(&self) -> bool {
        self.moves.lock().is_empty()
    }

    async fn wait_for_entry(&self) {
        while self.is_empty() {
            self.added.notified().await;
        }
    }
}

impl Producers {
    pub(super) async fn record_evidence(
        &self,
        verb: MoveKind,
        request: &Request,
        ended: &Ended,
        report: &GateReport,
        operation: &Operation,
    ) {
        let record = self.record();
        let because = match (ended.result, ended.because.as_str()) {
            (MoveResult::Moved, _) => String::new(),
            (result, "") => result.to_string(),
            (_, because) => because.to_owned(),
        };
        let body = Body::ProducersChanged {
            attempt: record.attempt,
            verb,
            side: record.side(),
            because,
            ends: ended.ends.clone(),
            pause_ms: ended.pause.map(|pause| pause.as_millis() as u64),
            gates: report.records(),
        };
        self.diff.try_write_evidence().await;
        let mut delays = RetryPolicy::within(EVIDENCE_WITHIN).delays(&self.link.env);
        while let Err(error) = self.record_after_unwritten(&request.actor, &body).await {
            let error = error.one_line();
            if let Some(delay) = delays.next_delay() {
                tracing::info!(
                    family = self.link.family(),
                    error,
                    "cannot write evidence yet; waiting for the object store"
                );
                self.link.env.sleep(delay).await;
                continue;
            }
            let mut warning = format!("warning: the evidence lacks this {verb} of the producers: {error}");
            // A dry run or a blocked move has changed nothing.
            if matches!(ended.result, MoveResult::Moved | MoveResult::Undone) {
                self.unwritten.push(Some(request.actor.clone()), body);
                warning.push_str("; the service keeps retrying");
            }
            tracing::warn!(family = self.link.family(), "{warning}");
            operation.step(None, warning);
            return;
        }
    }

    async fn record_after_unwritten(&self, actor: &Actor, body: &Body) -> Result<(), LinkerError> {
        self.record_unwritten().await?;
        self.link.ledger.record_signed(Some(actor.clone()), vec![body.clone()]).await
    }

    async fn record_unwritten(&self) -> Result<(), LinkerError> {
        let _writing = self.unwritten.writing.lock().await;
        loop {
            let oldest = self.unwritten.moves.lock().front().cloned();
            let Some((actor, body)) = oldest else { return Ok(()) };
            self.link.ledger.record_signed(actor, vec![body]).await?;
            self.unwritten.moves.lock().pop_front();
        }
    }

    pub(super) async fn keep_recording_moves(&self) {
        loop {
            self.unwritten.wait_for_entry().await;
            if let Err(error) = self.record_unwritten().await {
                tracing::info!(
                    family = self.link.family(),
                    error = error.one_line(),
                    "cannot write the evidence of a producer move; retrying"
                );
                self.link.env.sleep(RETRY_INTERVAL).await;
            }
        }
    }

    pub(super) fn evidence_alarm(&self) -> Option<Alarm> {
        if self.unwritten.is_empty() {
            return None;
        }
        Some(Alarm::new(
            AlarmKind::EvidenceUnwritten,
            "the evidence lacks a move of the producers",
            "restore the object store, and keep the service running until it has written the entry",
        ))
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[test]
    fn the_retries_run_only_while_an_entry_is_unwritten() {
        let unwritten = Unwritten::default();
        let mut waiting = Box::pin(unwritten.wait_for_entry());
        assert!(waiting.as_mut().now_or_never().is_none());
        let body = Body::Noted { sentence: String::new() };
        unwritten.push(None, body);
        assert!(waiting.now_or_never().is_some());
        // A failed write is retried without a new entry.
        assert!(unwritten.wait_for_entry().now_or_never().is_some());
        unwritten.moves.lock().clear();
        assert!(unwritten.wait_for_entry().now_or_never().is_none());
    }
}
