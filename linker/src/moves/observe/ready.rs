//! Checks whether a group is ready for an armed move (`--when-ready`). The checks block no command, and write
//! no evidence.

use std::time::Duration;

use towpath_api::{Request, Wait};
use towpath_linker_base::error::LinkerError;
use towpath_plans::gates::{GateName, GateReport, Risk};
use towpath_plans::model::FenceMode;
use towpath_plans::rollout::{Counts, Quorum};
use towpath_plans::transition::{Event, GroupMove, MoveKind, transition};

use crate::moves::Mover;
use crate::moves::duties::rollout::{ArmedMark, QueueMark, is_fenced, topic_names};
use crate::moves::steps::preflight::Preflight;

/// The poll at the end of a queue occupies a slot, so it must not wait long for an unavailable coordinator.
const REFRESH_TIMEOUT: Duration = Duration::from_secs(10);

/// Why a move cannot begin now.
pub struct Blocked {
    /// Stays the same while only the observed values change.
    pub kind: String,
    /// The cause and its fix.
    pub sentence: String,
    /// The causes and fixes as the status shows them.
    pub waits: Vec<Wait>,
}

impl Blocked {
    /// `None` if the gates of `subject`, which is a group or the producers, pass.
    pub fn by_gates(subject: &str, report: Result<GateReport, LinkerError>) -> Option<Blocked> {
        let report = match report {
            Ok(report) => report,
            Err(error) => {
                let (cause, fix) = error.message_and_fix();
                let wait = Wait::new(format!("the gates of {subject}"), cause, fix);
                let waits = vec![Wait { overrides: error.overrides(), ..wait }];
                return Some(Blocked { kind: "error".into(), sentence: error.one_line(), waits });
            }
        };
        let (mut names, mut sentences, mut waits) = (Vec::new(), Vec::new(), Vec::new());
        for gate in report.refusing() {
            let name = gate.name.as_str();
            let who = match gate.name {
                GateName::DirectWriters => "the producers' owners".to_owned(),
                _ => format!("the gate {name} of {subject}"),
            };
            names.push(name);
            sentences.push(format!("{name} {}: {} (fix: {})", gate.verdict, gate.reason, gate.fix));
            let group = (gate.name == GateName::MembersReady).then(|| subject.to_owned());
            waits.push(Wait {
                overrides: gate.overrides.clone(),
                group,
                ..Wait::new(who, &gate.reason, &gate.fix)
            });
        }
        (!names.is_empty()).then(|| Blocked { kind: names.join(" "), sentence: sentences.join("; "), waits })
    }
}

impl Mover {
    /// The group's members, if they were polled after `since` and no command is in progress.
    pub fn counts(&self, verb: MoveKind, since: Duration) -> Option<Counts> {
        if self.is_idle() { self.group.rollout.counts(verb, since) } else { None }
    }

    /// Whether all instances wait on the destination of `verb`, as of the last poll.
    pub fn has_left(&self, verb: MoveKind) -> bool {
        self.is_idle() && self.group.rollout.has_left(verb)
    }

    /// Whether the group consumes nothing until `verb`, even if the sessions of its old instances are still listed.
    pub fn has_stopped(&self, verb: MoveKind) -> bool {
        self.group.rollout.has_left(verb) || self.has_stopped_alarm(verb)
    }

    /// Whether the group has been stopped for longer than an armed move takes to begin.
    pub fn has_stopped_alarm(&self, verb: MoveKind) -> bool {
        self.group.rollout.has_stopped(verb)
    }

    /// See [`towpath_plans::rollout::Rollout::has_returned`].
    pub fn has_returned(&self, verb: MoveKind) -> bool {
        self.is_idle() && self.group.rollout.has_returned(verb)
    }

    /// Evaluates the gates once, including `members-ready`. `None` if the group cannot be observed, or cannot
    /// begin this move.
    pub async fn gates(&self, verb: MoveKind, request: &Request) -> Option<GateReport> {
        let request = Request { when_ready_ms: None, ..request.clone() };
        let record = self.begun(verb, &request).ok()?;
        Box::pin(Preflight::new(&request).evaluate(&self.group, &record)).await.ok()
    }

    /// The record with which the move would begin, or why it cannot.
    fn begun(&self, verb: MoveKind, request: &Request) -> Result<GroupMove, String> {
        let link = &self.group.link;
        let (actor, reason) = (request.actor.name.clone(), request.reason.clone());
        let begin = Event::Begin { verb, actor, reason, plan_hash: link.plan_hash, share: None };
        match transition(&self.record(), &begin, link.env.now_ms()) {
            Ok(next) => Ok(next.record),
            Err(rejected) => Err(format!("the group is {}; fix: {}", rejected.state, rejected.fix)),
        }
    }

    /// Names the topics that have no member on the destination of `verb`, as of the last poll.
    pub fn topics_without_member(&self, verb: MoveKind) -> Option<String> {
        let topics = self.group.rollout.topics_without_member(verb);
        (!topics.is_empty()).then(|| topic_names(&topics))
    }

    /// Makes the group's polls frequent, until the result is dropped.
    pub fn mark_armed(&self, since: Duration) -> ArmedMark<'_> {
        self.group.rollout.mark_armed(since)
    }

    /// Marks the group as waiting behind the moves of other families, until the result is dropped.
    pub fn mark_queued(&self) -> QueueMark<'_> {
        self.group.rollout.mark_queued()
    }

    /// Polls the group's members now, unless they were polled a moment ago. After a failure, [`Mover::counts`] still
    /// rejects an old poll.
    pub async fn refresh_members(&self) {
        if self.group.rollout.is_poll_stale() {
            let _ = tokio::time::timeout(REFRESH_TIMEOUT, self.group.poll()).await;
        }
    }

    /// Whether the target holds requests for the group's offsets, and neither cluster has a member.
    pub fn has_only_offset_requests(&self) -> bool {
        self.group.rollout.has_only_offset_requests()
    }

    /// Whether the group has committed offsets, and has never been seen with a member.
    pub fn is_job(&self) -> bool {
        self.group.observer().commits.lock().is_job()
    }

    /// How many members an armed move waits for.
    pub fn quorum(&self, verb: MoveKind, request: &Request) -> Quorum {
        let group = &self.group.group;
        // After the rollback, the members that are left on the target continue as forwarded members.
        let keeps_all = verb == MoveKind::Rollback && self.group.rollout.is_forwarded();
        if is_fenced(&self.record(), verb) {
            Quorum::NoneLeft
        } else if group.held().is_none() && group.fence == FenceMode::Wait {
            Quorum::All
        } else if request.allows(Risk::MembersReady) || keeps_all {
            Quorum::One
        } else {
            Quorum::Half
        }
    }

    /// Evaluates the gates once. A dry run omits the conditions on the number of members.
    pub async fn blocked(&self, verb: MoveKind, request: &Request) -> Option<Blocked> {
        let group = &*self.group;
        let blocked = |kind: &str, sentence: String| {
            let waits = vec![Wait::new(format!("group {}", group.name()), &sentence, "")];
            Some(Blocked { kind: kind.to_owned(), sentence, waits })
        };
        let record = match self.begun(verb, request) {
            Ok(record) => record,
            Err(sentence) => return blocked("state", sentence),
        };
        let mut preflight = Preflight::new(request);
        let report = Box::pin(preflight.evaluate(group, &record)).await;
        if let Some(blocked) = Blocked::by_gates(group.name(), report) {
            return Some(blocked);
        }
        // The move would wait for them without a limit, and block the group's other commands meanwhile.
        if preflight.cannot_hold && group.group.fence == FenceMode::Wait && !request.dry_run {
            let mut unheld = blocked(
                "unheld",
                "its members cannot be held, so all of them must be redeployed first".into(),
            )?;
            unheld.waits.iter_mut().for_each(|wait| wait.group = Some(group.name().to_owned()));
            return Some(unheld);
        }
        None
    }
}
