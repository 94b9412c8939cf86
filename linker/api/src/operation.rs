//! Operations: commands that the service runs in the background, with their steps and their result.

use serde::{Deserialize, Serialize};
use towpath_plans::OperationKind;
use towpath_plans::evidence::Actor;
use towpath_plans::gates::{Acceptance, Risk};
use utoipa::ToSchema;

use crate::{Outcome, Problem};

/// How many of its first steps an operation always keeps; the other steps that it keeps are the latest.
pub const STEPS_FIRST_KEPT: usize = 100;

/// The caller and the options of a command, as the journal and the evidence record them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Request {
    /// The caller, as identified by the service.
    pub actor: Actor,
    /// Reason for the change.
    #[serde(default)]
    pub reason: String,
    /// Whether the command only reports what it would do.
    #[serde(default)]
    pub dry_run: bool,
    /// Whether a group moves without waiting for consumers to be held on the destination cluster.
    #[serde(default)]
    pub accept_outage: bool,
    /// Whether the caller confirmed that consumers which commit without joining the group have stopped.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub accept_memberless: bool,
    /// Only the partitions below this number move.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub partitions: Option<i32>,
    /// The move is armed: it waits until its groups are ready, for at most this many milliseconds after the
    /// operation started.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub when_ready_ms: Option<u64>,
    /// Set by the service for the dry run of groups that move together with the family's producers.
    #[serde(skip)]
    pub with_producers: bool,
    /// Set by the service for the dry run of a group whose command moves all groups of the family.
    #[serde(skip)]
    pub with_family: bool,
    /// The move is one half of a rollback drill, whose other half follows at once.
    #[serde(skip)]
    pub is_drill: bool,
    /// Set by the service for a drill: the move stops the group for this many milliseconds, and is then
    /// undone.
    #[serde(skip)]
    pub hold_ms: Option<u64>,
    /// The arguments of `--accept`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schema(value_type = Vec<String>)]
    pub accept: Vec<Acceptance>,
    /// The consequences of `accept`, and the caller's other statements, in words.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub accepts: Vec<String>,
}

impl Request {
    /// A request by `actor` with default options.
    pub fn by(actor: Actor) -> Request {
        Request {
            actor,
            reason: String::new(),
            dry_run: false,
            accept_outage: false,
            accept_memberless: false,
            partitions: None,
            when_ready_ms: None,
            with_producers: false,
            with_family: false,
            is_drill: false,
            hold_ms: None,
            accept: Vec::new(),
            accepts: Vec::new(),
        }
    }

    /// Adds a statement of the caller for the evidence.
    pub fn accepting(mut self, what: impl Into<String>) -> Request {
        self.accepts.push(what.into());
        self
    }

    /// Adds an argument of `--accept`.
    pub fn allowing(mut self, accepted: impl Into<Acceptance>) -> Request {
        let accepted: Acceptance = accepted.into();
        if !self.accept.contains(&accepted) {
            self.accepts.push(format!("{} (--accept {})", accepted.consequence(), accepted.risk.spec().name));
            self.accept.push(accepted);
        }
        self
    }

    /// The accepted risks, including those that the released fields stand for.
    pub fn risks(&self) -> Vec<Risk> {
        let outage = Risk::OUTAGE.into_iter().filter(|_| self.accept_outage);
        let memberless = self.accept_memberless.then_some(Risk::Memberless);
        outage.chain(memberless).chain(self.accept.iter().map(|it| it.risk)).collect()
    }

    pub fn allows(&self, risk: Risk) -> bool {
        self.risks().contains(&risk)
    }

    pub fn allows_for(&self, risk: Risk, value: &str) -> bool {
        self.accept.contains(&risk.of(value))
    }

    /// The groups or partitions for which this risk is accepted.
    pub fn allowed_values(&self, risk: Risk) -> Vec<String> {
        self.accept.iter().filter(|it| it.risk == risk).filter_map(|it| it.value.clone()).collect()
    }

    /// Every risk that the caller accepts, for the evidence.
    pub fn accepted(&self) -> Vec<String> {
        let outage =
            self.accept_outage.then(|| "an outage: members need not be ready (--accept-outage)".into());
        let memberless = self
            .accept_memberless
            .then(|| "duplicates if a consumer that uses assign() still runs (--accept-memberless)".into());
        outage.into_iter().chain(memberless).chain(self.accepts.iter().cloned()).collect()
    }
}

/// One step of an operation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct StepSeen {
    /// When the step happened, in milliseconds since the epoch.
    pub at_ms: i64,
    /// The group that the step concerns, if any.
    #[schema(required)]
    pub group: Option<String>,
    /// What happened, in a sentence.
    pub text: String,
}

/// The progress of a long step.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Progress {
    /// The unit, for example `offsets compared`.
    pub what: String,
    /// Units finished.
    pub done: u64,
    /// Units in total.
    pub total: u64,
}

/// Whether an operation is in progress.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum OperationState {
    /// The operation is in progress.
    Running,
    /// The operation has ended and has an exit code.
    Ended,
}

/// An operation. Each line of an operation's event stream is one such document.
// A client that must pass on fields from a newer service chooses an `O` that keeps the JSON.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[schema(bound = "")]
pub struct OperationView<O = Outcome> {
    /// Unique until the service restarts. An armed move keeps its ID.
    pub id: String,
    /// The command, for example `cutover`.
    #[schema(value_type = String)]
    pub verb: OperationKind,
    /// Family name.
    pub family: String,
    /// The caller and the options.
    pub request: Request,
    /// When the operation started, in milliseconds since the epoch.
    pub started_ms: i64,
    /// When the operation ended, in milliseconds since the epoch.
    #[schema(required)]
    pub ended_ms: Option<i64>,
    /// Whether the operation is in progress.
    pub state: OperationState,
    /// The steps so far, in order. A long operation keeps its first 100 steps and the latest.
    pub steps: Vec<StepSeen>,
    /// Number of steps that were dropped after the first 100.
    #[serde(default)]
    pub steps_dropped: u64,
    /// Whether an abort was requested before the operation ended; absent if not.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_aborted: bool,
    /// Whether the command succeeded without a change, because everything was already as requested; absent if not.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub had_nothing_to_do: bool,
    /// The progress of the current step.
    #[schema(required)]
    pub progress: Option<Progress>,
    /// The command's exit code, once the operation has ended.
    #[schema(required)]
    pub exit_code: Option<u8>,
    /// The cause of a failure and its fix, as text.
    #[schema(required)]
    pub problem: Option<String>,
    /// The command's result; null while the operation runs, and if it failed without a result.
    #[schema(value_type = Option<Outcome>, required)]
    pub outcome: Option<O>,
    /// The same as `problem`, as separate fields. Not sent by version 0.1.0.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<Problem>,
    /// The values of `--accept` that the fix of `error` offers for this command; absent if it offers none.
    /// Table commands do not report them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schema(value_type = Vec<String>)]
    pub overrides: Vec<Acceptance>,
}

impl<O> OperationView<O> {
    /// The fix to show after the error's message. A message about several obstacles already has each fix
    /// below its obstacle, and is then the whole of `problem`.
    pub fn separate_fix(&self) -> Option<&str> {
        let error = self.error.as_ref()?;
        if self.problem.as_ref() == Some(&error.message) { None } else { error.fix.as_deref() }
    }

    /// The current progress, or else the latest step.
    pub fn doing(&self) -> String {
        match (&self.progress, self.steps.last()) {
            (Some(Progress { what, done, total }), _) => format!("{what}: {done} of {total}"),
            (None, Some(StepSeen { group: Some(group), text, .. })) => format!("{group}: {text}"),
            (None, Some(step)) => step.text.clone(),
            (None, None) => "begins".to_owned(),
        }
    }

    /// The steps that are kept, each with its zero-based number.
    pub fn numbered_steps(&self) -> impl Iterator<Item = (u64, &StepSeen)> {
        self.steps.iter().enumerate().map(|(index, step)| {
            if index < STEPS_FIRST_KEPT {
                (index as u64, step)
            } else {
                (index as u64 + self.steps_dropped, step)
            }
        })
    }
}

/// The operations that the service keeps in memory.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[schema(bound = "")]
pub struct Operations<O = Outcome> {
    /// Oldest first.
    #[schema(value_type = Vec<OperationView>)]
    pub operations: Vec<OperationView<O>>,
}

/// A summary of an operation in progress.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct UnderWay {
    /// Operation ID.
    pub operation: String,
    /// The command, for example `cutover`.
    #[schema(value_type = String)]
    pub verb: OperationKind,
    /// Family name.
    pub family: String,
    /// When the operation started, in milliseconds since the epoch.
    pub started_ms: i64,
    /// The current progress, or else the latest step.
    pub doing: String,
}

impl<O> From<&OperationView<O>> for UnderWay {
    fn from(view: &OperationView<O>) -> UnderWay {
        UnderWay {
            operation: view.id.clone(),
            verb: view.verb.clone(),
            family: view.family.clone(),
            started_ms: view.started_ms,
            doing: view.doing(),
        }
    }
}
