//! The context that all steps of one command share: who requested it, when it must stop, and what it reports.
//! A step can be cancelled at any point, so it reports here immediately instead of in its result. A crash
//! loses the run, and recovery does not need it.

mod evictions;
mod interrupt;
pub mod pause;
pub mod stop;

use std::sync::Arc;
use std::time::Duration;

use kafka_protocol::ResponseError;
use tokio::sync::watch;
use towpath_env::Env;
use towpath_plans::evidence::{Actor, Body};
use towpath_plans::model::{StopMode, format_count};
use towpath_wire::client::code_name;

use self::evictions::Evictions;
pub use self::interrupt::{Interrupt, StepError};
pub use self::pause::LastDelivery;
use towpath_linker_base::error::Side;
use towpath_linker_base::operation::Operation;
use towpath_linker_groups::holder::{Parking, Removed, ResumeTimes};
use towpath_linker_groups::members::names;

use self::pause::Pause;

/// One run of a command, or of the recovery after a restart.
pub struct Run {
    /// For how long neither side delivers records to the group.
    pub pause: Pause,
    /// The members that were removed from the group.
    pub evictions: Evictions,
    /// Whether the target's coordinator took over the members with their partitions.
    pub has_adopted: bool,
    env: Env,
    group: String,
    operation: Option<Arc<Operation>>,
    abort: Option<watch::Receiver<Option<String>>>,
    actor: Option<Actor>,
    /// Problems that did not stop the move.
    alarms: Vec<String>,
    /// The alarms that no step has reported yet.
    unreported: Vec<String>,
    /// Evidence that is not written yet. The group's pause does not wait for the store.
    evidence: Vec<Body>,
}

impl Run {
    /// A run that no client watches or aborts.
    pub fn new(env: &Env, group: &str, pause_max: Duration) -> Run {
        Run {
            pause: Pause::new(env, pause_max),
            evictions: Evictions::default(),
            has_adopted: false,
            env: env.clone(),
            group: group.into(),
            operation: None,
            abort: None,
            actor: None,
            alarms: Vec::new(),
            unreported: Vec::new(),
            evidence: Vec::new(),
        }
    }

    /// Records the run's evidence under the name of `actor`.
    pub fn by(self, actor: &Actor) -> Run {
        Run { actor: Some(actor.clone()), ..self }
    }

    /// Reports the run's steps to `operation`, which can abort the run.
    pub fn watched_by(mut self, operation: &Arc<Operation>) -> Run {
        self.pause.report_to(operation, &self.group);
        Run { abort: Some(operation.aborted()), operation: Some(operation.clone()), ..self }
    }

    /// A run for a repair in the middle of this run. It reports to the same operation, but cannot be aborted,
    /// and its time does not count as a pause of the move.
    pub fn for_repair(&self) -> Run {
        Run { operation: self.operation.clone(), ..Run::new(&self.env, &self.group, Duration::MAX) }
    }

    pub fn actor(&self) -> Option<Actor> {
        self.actor.clone()
    }

    /// Reports a step to the operation, or to the log.
    pub fn step(&self, text: impl Into<String>) {
        match &self.operation {
            Some(operation) => operation.step(Some(&self.group), text),
            None => tracing::info!(group = self.group, "{}", text.into()),
        }
    }

    /// Reports a problem now, and again in the command's result.
    pub fn alarm(&mut self, text: String) {
        self.step(text.clone());
        self.alarms.push(text);
    }

    /// Reports problems when the move has succeeded, and in the command's result.
    pub fn add_alarms(&mut self, alarms: impl IntoIterator<Item = String>) {
        for alarm in alarms {
            self.unreported.push(alarm.clone());
            self.alarms.push(alarm);
        }
    }

    /// A migration's operation has only the steps of its moves, and not their results.
    pub fn report_alarms(&mut self) {
        for alarm in std::mem::take(&mut self.unreported) {
            self.step(alarm);
        }
    }

    pub fn alarms(&self) -> &[String] {
        &self.alarms
    }

    pub fn take_alarms(&mut self) -> Vec<String> {
        std::mem::take(&mut self.alarms)
    }

    /// Buffers entries for the evidence.
    pub fn add_evidence(&mut self, bodies: impl IntoIterator<Item = Body>) {
        self.evidence.extend(bodies);
    }

    pub fn evidence(&self) -> &[Body] {
        &self.evidence
    }

    pub fn take_evidence(&mut self) -> Vec<Body> {
        std::mem::take(&mut self.evidence)
    }

    /// Reports why the members on this side will resume late, if they could not be parked in a JoinGroup
    /// request.
    pub fn report_parking(&self, side: Side, parking: Parking) {
        let why = match parking {
            Parking::Ready => return,
            Parking::NoTrigger(Some(ResponseError::GroupMaxSizeReached)) => {
                "the group has reached group.max.size".into()
            }
            Parking::NoTrigger(Some(code)) => code_name(code),
            Parking::Expired => "the move took longer than their JoinGroup requests can wait".into(),
            Parking::NoTrigger(None) => "the coordinator did not respond".into(),
        };
        self.step(format!(
            "the members on the {side} will resume at their next heartbeat instead of immediately: {why}"
        ));
    }

    /// Reports the members that were removed when a holder stopped the group on this side.
    pub fn report_removed(&mut self, side: Side, stop: StopMode, removed: Removed) {
        let Removed { late, is_unconfirmed, displaced, obstacle, bypassed, leader_stall } = removed;
        if let Some(stall) = leader_stall {
            self.pause.add_earlier(stall);
            let sentence = format!(
                "the Kafka Streams leader of {} has probably missed a SyncGroup response on the {side}; the stop \
                 waited {} s for that thread, which pause_max does not limit",
                self.group,
                stall.as_secs()
            );
            self.step(sentence.clone());
            self.evidence.push(Body::Noted { sentence });
        }
        if !bypassed.is_empty() {
            self.alarm(format!(
                "a new member led the group for one generation during the stop; members that use kafka-python may have consumed \
                 its records again{}",
                names(&bypassed)
            ));
        }
        let why = obstacle.map(|obstacle| format!(" ({obstacle})")).unwrap_or_default();
        if !displaced.is_empty() {
            self.step(format!(
                "{} had to rejoin so that the holder could become leader{why}; their uncommitted \
                 records are redelivered{}",
                format_count(displaced.len(), "member"),
                names(&displaced)
            ));
        }
        if !late.is_empty() && stop == StopMode::InOrder {
            let (removed, then) =
                if is_unconfirmed { ("may have been", "if so, ") } else { ("had to be", "") };
            self.alarm(format!(
                "{} {removed} removed before all members had stopped{why}; {then}their uncommitted records are redelivered{}",
                format_count(late.len(), "member"),
                names(&late)
            ));
        }
        let clients: Vec<&str> = displaced
            .iter()
            .chain(&late)
            .map(|member| member.instance_id.as_deref().unwrap_or(&member.client_id))
            .collect();
        if is_unconfirmed {
            self.record_removal(side, &clients, "may have been evicted");
        } else {
            self.record_evictions(side, &clients);
        }
        self.evictions.has_late |= !late.is_empty();
        self.evictions.add_by_holder(side, displaced.into_iter().chain(late));
    }

    pub fn record_evictions(&mut self, side: Side, clients: &[&str]) {
        self.record_removal(side, clients, "were evicted");
    }

    /// Hosts are omitted, because the evidence may contain them only as pseudonyms.
    fn record_removal(&mut self, side: Side, clients: &[&str], what: &str) {
        if clients.is_empty() {
            return;
        }
        let sentence = format!(
            "members of {} {what} on the {side}; the uncommitted records of evicted members are redelivered: {}",
            self.group,
            clients.join(", ")
        );
        self.evidence.push(Body::MembersEvicted { group: self.group.clone(), sentence });
    }

    /// The members resumed consuming during the pause, which therefore starts again.
    pub fn restart_pause(&mut self, resume_times: ResumeTimes) {
        if let Some(paused_ms) = self.pause.restart(resume_times) {
            self.step(format!(
                "the members resumed consuming after a rebalance of {paused_ms} ms; stopping them with the next \
                 rebalance"
            ));
        }
    }
}
