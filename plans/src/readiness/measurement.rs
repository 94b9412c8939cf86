//! One result of one check, as the evidence records it.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::history::Periods;
use crate::Side;

/// One of the six questions about a family.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum Domain {
    Freshness,
    Replay,
    Recovery,
    Governance,
    Cost,
    Migration,
}

impl Domain {
    /// Every domain with its name, in the scorecard's order.
    pub const NAMED: [(&str, Domain); 6] = [
        ("freshness", Domain::Freshness),
        ("replay", Domain::Replay),
        ("recovery", Domain::Recovery),
        ("governance", Domain::Governance),
        ("cost", Domain::Cost),
        ("migration", Domain::Migration),
    ];
}

impl fmt::Display for Domain {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(Domain::NAMED[*self as usize].0)
    }
}

/// The component that fails in a recovery drill.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum FailureKind {
    Broker,
    Consumer,
    Connector,
    Processor,
}

impl FailureKind {
    /// Every kind with its name.
    pub const NAMED: [(&str, FailureKind); 4] = [
        ("broker", FailureKind::Broker),
        ("consumer", FailureKind::Consumer),
        ("connector", FailureKind::Connector),
        ("processor", FailureKind::Processor),
    ];
}

impl fmt::Display for FailureKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(FailureKind::NAMED[*self as usize].0)
    }
}

/// What is measured.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum Check {
    /// The p99 of a group's freshness, in milliseconds. The subject is the group.
    Freshness,
    /// The p99 of the latency in a burst drill, in milliseconds. With a group as the subject, it is that
    /// group's predicted freshness.
    Burst,
    /// The projected time to replay the full retention, in milliseconds. With a group as the subject, it is
    /// the predicted time of that group's rebuild.
    Replay,
    /// The time to recover from a failure, in milliseconds. The subject is the kind of failure.
    Recovery,
    /// Where the records are stored and processed.
    Location,
    /// Who can read and write the topics, and who consumes them.
    Access,
    /// The longest retention of a topic, in milliseconds.
    Retention,
    /// The number of values of a key that still exist. The subject is the key's pseudonym.
    Erasure,
    /// The monthly cost, in hundredths of the currency.
    Cost,
    /// The comparison of both sides.
    Diff,
    /// The longer pause of a rollback drill, in milliseconds. The subject is the group.
    Rollback,
    /// The active groups that no plan moves.
    Unplanned,
    /// A person's statement. The subject is the domain.
    Attestation,
    /// The masks, the retention and the overdue erasures of the tables of the family's topics.
    Tables,
    /// The records per minute that a group can process at least. The subject is the group.
    Capacity,
}

impl Check {
    /// The name in tables and sentences, such as `freshness of ranker`.
    pub fn title(self, subject: &str) -> String {
        match self {
            Check::Freshness if subject.is_empty() => "freshness".into(),
            Check::Freshness => format!("freshness of {subject}"),
            Check::Burst if subject.is_empty() => "burst drill".into(),
            Check::Burst => format!("burst of {subject}"),
            Check::Replay if subject.is_empty() => "replay drill".into(),
            Check::Replay => format!("rebuild of {subject}"),
            Check::Capacity => format!("capacity of {subject}"),
            Check::Recovery => format!("{subject} failure"),
            Check::Location => "location".into(),
            Check::Access => "access".into(),
            Check::Retention => "retention".into(),
            Check::Erasure => format!("erasure of {subject}"),
            Check::Tables => "tables".into(),
            Check::Cost => "monthly cost".into(),
            Check::Diff => "diff".into(),
            Check::Rollback if subject.is_empty() => "rollback drill".into(),
            Check::Rollback => format!("rollback of {subject}"),
            Check::Unplanned => "unplanned groups".into(),
            Check::Attestation => format!("attestation of {subject}"),
        }
    }
}

/// The result of a check or a domain, ordered from good to bad.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
#[derive(strum::Display)]
#[strum(serialize_all = "snake_case")]
pub enum Readiness {
    /// Measured recently, and within the budget.
    Pass,
    /// Not measured, measured too long ago, or without a budget.
    Unknown,
    /// Over the budget, or the measurement found a fault.
    Fail,
}

/// Why a check does not pass.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Shortfall {
    pub result: Readiness,
    pub reason: String,
    pub fix: String,
}

impl Shortfall {
    pub fn fail(reason: impl Into<String>, fix: impl Into<String>) -> Shortfall {
        Shortfall { result: Readiness::Fail, reason: reason.into(), fix: fix.into() }
    }

    pub fn unknown(reason: impl Into<String>, fix: impl Into<String>) -> Shortfall {
        Shortfall { result: Readiness::Unknown, ..Shortfall::fail(reason, fix) }
    }
}

/// What a check observed. It contains no budget, so that a changed plan evaluates it again.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Measurement {
    pub check: Check,
    /// Empty unless [`Check`] defines a subject.
    pub subject: String,
    /// `None` if the check concerns both sides.
    pub side: Option<Side>,
    /// The result in a few words, for a table.
    pub observed: String,
    /// The figure that is compared with the budget, in the unit that [`Check`] defines.
    pub value: Option<u64>,
    /// A rate limit slowed the measurement, so a value over the budget proves nothing.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_upper_bound: bool,
    /// What keeps the check from passing, whatever the budget is.
    pub shortfall: Option<Shortfall>,
    /// Further figures, each with its unit in its name.
    pub figures: BTreeMap<String, u64>,
    /// Further findings, one sentence each.
    pub details: Vec<String>,
    /// The entry under `failures` in the service configuration that a recovery drill has run.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub configured_failure: Option<String>,
    /// Only in the entries of the [freshness history](super::history), which are no results of a check.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub periods: Periods,
}

impl Measurement {
    pub fn new(check: Check, side: Option<Side>, observed: impl Into<String>) -> Measurement {
        Measurement {
            check,
            subject: String::new(),
            side,
            observed: observed.into(),
            value: None,
            is_upper_bound: false,
            shortfall: None,
            figures: BTreeMap::new(),
            details: Vec::new(),
            configured_failure: None,
            periods: Periods::new(),
        }
    }

    /// A check that could not be carried out.
    pub fn unobserved(check: Check, side: Option<Side>, (reason, fix): (String, String)) -> Measurement {
        Measurement::new(check, side, "not observed").lacking(Shortfall::unknown(reason, fix))
    }

    pub fn about(self, subject: impl ToString) -> Measurement {
        Measurement { subject: subject.to_string(), ..self }
    }

    pub fn with_value(self, value: u64) -> Measurement {
        Measurement { value: Some(value), ..self }
    }

    pub fn with_figures<'a>(mut self, figures: impl IntoIterator<Item = (&'a str, u64)>) -> Measurement {
        self.figures.extend(figures.into_iter().map(|(name, figure)| (name.to_owned(), figure)));
        self
    }

    pub(super) fn figure(&self, name: &str) -> Option<u64> {
        self.figures.get(name).copied()
    }

    pub fn with_details(mut self, details: impl IntoIterator<Item = String>) -> Measurement {
        self.details.extend(details);
        self
    }

    /// Keeps the worse shortfall, or the earlier of two with the same result.
    pub fn lacking(mut self, shortfall: impl Into<Option<Shortfall>>) -> Measurement {
        let result = |shortfall: &Option<Shortfall>| shortfall.as_ref().map(|shortfall| shortfall.result);
        let shortfall = shortfall.into();
        if result(&shortfall) > result(&self.shortfall) {
            self.shortfall = shortfall;
        }
        self
    }
}

/// As a sentence of the evidence.
impl fmt::Display for Measurement {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let side = self.side.map(|side| format!(" on the {side}")).unwrap_or_default();
        write!(f, "{}{side}: {}", self.check.title(&self.subject), self.observed)?;
        self.shortfall.iter().try_for_each(|shortfall| write!(f, "; {}", shortfall.reason))
    }
}
