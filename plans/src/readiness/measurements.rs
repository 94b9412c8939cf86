//! The latest measurement of each check, from replaying a family's evidence.

use std::collections::BTreeMap;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::history::History;
use super::rerun::outlasts;
use super::{Check, CheckScore, FailureKind, Measurement, Readiness, Shortfall};
use crate::evidence::{Actor, Body, Entry};
use crate::transition::LinkState;
use crate::{Plan, Side};

/// A measurement and its place in the evidence.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecordedMeasurement {
    pub measurement: Measurement,
    pub entry: u64,
    pub at_ms: i64,
    pub actor: Option<Actor>,
    /// Of a recovery drill on the source: a later drill on the target has taken its place.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    is_superseded: bool,
    /// Whether the check has failed under the current plan, and no measurement has passed since.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) follows_failure: bool,
}

/// What the scorecard is computed from.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Measurements {
    #[serde(serialize_with = "to_pairs", deserialize_with = "from_pairs")]
    latest: Latest,
    /// The failures of freshness of a cancelled link, which count again when the family is linked again.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[serde(serialize_with = "to_pairs", deserialize_with = "from_pairs")]
    cancelled_failures: Latest,
    plan: Option<Plan>,
    pub(super) is_completed: bool,
    #[serde(default)]
    history: History,
}

type Latest = BTreeMap<(Check, String, Option<Side>), RecordedMeasurement>;

/// JSON allows only strings as keys.
fn to_pairs<S: Serializer>(latest: &Latest, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_seq(latest)
}

fn from_pairs<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Latest, D::Error> {
    Ok(Vec::<(_, _)>::deserialize(deserializer)?.into_iter().collect())
}

impl Measurements {
    /// Takes in the next entry. Measurements of other topics, or of an earlier link, no longer count,
    /// except that a failure of freshness outlasts a new plan and a cancellation.
    pub fn follow(&mut self, entry: &Entry) {
        self.history.follow(entry);
        match &entry.body {
            Body::Measured(measurement) if !measurement.periods.is_empty() => {}
            Body::Measured(measurement) if self.failure_on(measurement.side, measurement).is_some() => {}
            Body::Measured(measurement) => {
                if (measurement.check, measurement.side) == (Check::Recovery, Some(Side::Target))
                    && self.source_failure_despite(measurement).is_none()
                    && let Some(source) = self.latest.get_mut(&(
                        Check::Recovery,
                        measurement.subject.clone(),
                        Some(Side::Source),
                    ))
                {
                    source.is_superseded = true;
                }
                let follows_failure = self.is_failing(measurement);
                // Any number of keys may be checked; the evidence keeps them all.
                self.latest.retain(|(check, subject, _), _| {
                    *check != Check::Erasure
                        || measurement.check != Check::Erasure
                        || *subject == measurement.subject
                });
                let recorded = RecordedMeasurement {
                    measurement: (**measurement).clone(),
                    entry: entry.sequence,
                    at_ms: entry.at_ms().unwrap_or_default(),
                    actor: entry.actor.clone(),
                    is_superseded: false,
                    follows_failure: follows_failure && self.result_of(measurement) != Some(Readiness::Pass),
                };
                self.latest
                    .insert((measurement.check, measurement.subject.clone(), measurement.side), recorded);
            }
            Body::PlanAdopted { plan, .. } | Body::PlanAmended { plan, .. } => {
                let is_amendment = matches!(entry.body, Body::PlanAmended { .. });
                let plan: Option<Plan> = serde_json::from_slice(plan.as_bytes()).ok();
                let topics =
                    |plan: &Option<Plan>| plan.as_ref().map(|plan| (plan.topics.clone(), plan.uses.clone()));
                let failures = self.freshness_failures();
                self.cancelled_failures.clear();
                if (self.is_completed && !is_amendment) || topics(&plan) != topics(&self.plan) {
                    self.latest.clear();
                }
                // Another probe or event time measures something else.
                let method = |plan: &Option<Plan>, group: &str| {
                    let (plan, group) = plan.as_ref().and_then(|plan| Some((plan, plan.group(group)?)))?;
                    Some((
                        plan.freshness.event_time.clone(),
                        group.feature_store.clone(),
                        group.ranker.clone(),
                    ))
                };
                self.latest.retain(|(check, group, _), _| {
                    *check != Check::Freshness || method(&plan, group) == method(&self.plan, group)
                });
                for (key, mut failure) in failures {
                    // The figure is of another link, topic or probe, so a higher budget must not make it a pass.
                    failure.measurement.shortfall = Some(Shortfall::unknown(
                        "the link, or its topics, probes or event time, have changed since the measurement",
                        "keep the group's producers and consumers running for freshness.window",
                    ));
                    self.latest.entry(key).or_insert(failure);
                }
                for recorded in self.latest.values_mut() {
                    recorded.follows_failure = false;
                }
                (self.plan, self.is_completed) = (plan, is_amendment);
            }
            Body::LinkChanged { to: LinkState::Cancelled, .. } => {
                *self =
                    Measurements { cancelled_failures: self.freshness_failures(), ..Measurements::default() };
            }
            Body::LinkChanged { to: LinkState::Completed, .. } => self.is_completed = true,
            _ => {}
        }
    }

    /// Whether the last conclusive result of the check that `later` repeats is a failure.
    fn is_failing(&self, later: &Measurement) -> bool {
        self.get(later.check, &later.subject, later.side).is_some_and(|earlier| {
            earlier.follows_failure || self.result_of(&earlier.measurement) == Some(Readiness::Fail)
        })
    }

    fn result_of(&self, measurement: &Measurement) -> Option<Readiness> {
        Some(CheckScore::of(self.plan.as_ref()?, measurement).result)
    }

    /// The earlier failure that still counts after `later`.
    pub fn failure_despite(&self, later: &Measurement) -> Option<&RecordedMeasurement> {
        self.failure_on(later.side, later).or_else(|| self.source_failure_despite(later))
    }

    fn failure_on(&self, side: Option<Side>, later: &Measurement) -> Option<&RecordedMeasurement> {
        let earlier = self.get(later.check, &later.subject, side)?;
        outlasts(self.plan.as_ref()?, &earlier.measurement, later).then_some(earlier)
    }

    /// The applications move to the target, and so do their failures to recover. The source's brokers do not.
    pub(super) fn source_failure_despite(&self, later: &Measurement) -> Option<&RecordedMeasurement> {
        if later.check != Check::Recovery || later.subject == FailureKind::Broker.to_string() {
            return None;
        }
        self.failure_on(Some(Side::Source), later).filter(|failure| !failure.is_superseded)
    }

    /// The failures of the current or cancelled link that no later measurement on the target has superseded.
    fn freshness_failures(&self) -> Latest {
        let mut failures = self.cancelled_failures.clone();
        let Some(plan) = &self.plan else { return failures };
        for (key, recorded) in &self.latest {
            let (check, group, _) = key;
            if *check != Check::Freshness || self.is_completed {
                continue;
            }
            let on_target = self.get(Check::Freshness, group, Some(Side::Target));
            let is_superseded = on_target.is_some_and(|later| later.entry > recorded.entry);
            if !is_superseded && CheckScore::of(plan, &recorded.measurement).result == Readiness::Fail {
                failures.insert(key.clone(), recorded.clone());
            }
        }
        failures
    }

    /// The latest plan, unless its link was cancelled.
    pub fn plan(&self) -> Option<&Plan> {
        self.plan.as_ref()
    }

    pub fn history(&self) -> &History {
        &self.history
    }

    /// Whether nobody has asked for a measurement: there is only what the service samples for groups whose budget is undecided.
    pub fn has_only_undecided(&self, plan: &Plan) -> bool {
        self.latest.keys().all(|(check, group, _)| {
            matches!(check, Check::Freshness | Check::Capacity)
                && plan.group(group).is_some_and(|group| group.is_budget_undecided)
        })
    }

    pub fn is_empty(&self) -> bool {
        self.latest.is_empty()
    }

    pub fn get(&self, check: Check, subject: &str, side: Option<Side>) -> Option<&RecordedMeasurement> {
        self.latest.get(&(check, subject.to_owned(), side))
    }

    /// The subjects of which `check` has a measurement; a subject is repeated for each side.
    pub(super) fn subjects(&self, check: Check) -> impl Iterator<Item = &str> {
        self.latest.keys().filter(move |key| key.0 == check).map(|key| key.1.as_str())
    }
}
