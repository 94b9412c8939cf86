//! Compares the topic configs of both clusters, and executes what [`super::changes`] decides.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use kafka_protocol::ResponseError;
use towpath_api::Difference;
use towpath_linker_base::cluster::removal::{alter_topic, permitted_change};
use towpath_linker_base::error::{LinkerError, Side};
use towpath_linker_mirror::Mirror;
use towpath_plans::alarms::Alarm;
use towpath_plans::changes::{Action, Decision, RetentionIntent, Step};
use towpath_plans::removal::Permit;
use towpath_plans::transition::ProducersMove;
use towpath_wire::client::admin::{ConfigChange, describe_topic_configs};
use towpath_wire::client::{ClientError, ClusterMetadata, TopicMetadata};

use super::alarms::ConfigAlarms;
use super::changes::ComparedConfigs;
use super::durability::SourceDurability;
use super::settings::{self, Configs};
use crate::link::agreements::{AgreedTopic, AgreedValues, Intents, UncopiedDeletion};
use crate::link::context::{Selected, SyncContext};
use crate::link::rejections::Rejections;

/// A request that a cluster may reject.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct TopicChange {
    side: Side,
    topic: String,
    change: ConfigChange,
}

/// The configs of a topic that both clusters have described.
pub(crate) struct Described {
    pub source: Configs,
    pub target: Configs,
}

/// The topics whose configs a comparison has covered.
pub(crate) struct ComparedTopics {
    pub described: BTreeMap<String, Described>,
    pub intents: Intents,
}

/// One config to change.
struct ConfigWrite {
    change: ConfigChange,
    /// The difference to report; `None` if the effective value stays the same.
    what: Option<String>,
}

/// Keeps the configs of a link's topics in sync.
pub(crate) struct ConfigSync {
    pub(super) mirror: Arc<Mirror>,
    context: Arc<SyncContext>,
    rejected_changes: Rejections<TopicChange>,
    alarms: ConfigAlarms,
}

impl ConfigSync {
    pub fn new(context: Arc<SyncContext>) -> ConfigSync {
        let mirror = context.mirror.clone();
        ConfigSync {
            mirror,
            context,
            rejected_changes: Rejections::default(),
            alarms: ConfigAlarms::default(),
        }
    }

    pub fn alarms(&self) -> Vec<Alarm> {
        self.alarms.all(self.mirror.env.elapsed())
    }

    pub fn end_comparison(&self, now: Duration) {
        self.rejected_changes.prune(now);
    }

    /// The stored intent of each described topic that both clusters have. `target` has the target's topics.
    pub fn known_intents(
        &self,
        selected: &Selected<'_>,
        target: &ClusterMetadata,
        described: &BTreeMap<String, Described>,
    ) -> Intents {
        let agreed = self.context.agreed.get();
        let mut intents = Intents::new();
        for name in described.keys() {
            let copy = target.topics.get(name).filter(|copy| copy.error.is_none());
            let (Some(topic), Some(copy)) = (selected.get(name), copy) else { continue };
            let known = agreed.get(name).filter(|known| known.ids == topic_ids(topic, copy));
            intents.insert(name.clone(), known.map(AgreedTopic::intent).unwrap_or_default());
        }
        intents
    }

    /// Stores the new agreed state, and then copies or restores the configs. `uncopied_deletions` updates the
    /// deletions that are stored with a topic.
    pub async fn reconcile(
        &self,
        selected: &Selected<'_>,
        target: &ClusterMetadata,
        compared: &ComparedTopics,
        uncopied_deletions: impl Fn(&str, &[UncopiedDeletion]) -> Vec<UncopiedDeletion>,
        found: &mut BTreeSet<Difference>,
    ) {
        let ComparedTopics { described, intents } = compared;
        let moved = self.cutover();
        let mut agreed = self.context.agreed.get();
        let mut decided = BTreeMap::new();
        for (name, intent) in intents {
            let (Some(topic), Some(copy), Some(configs)) =
                (selected.get(name), target.topics.get(name), described.get(name))
            else {
                continue;
            };
            let ids = topic_ids(topic, copy);
            let known = agreed.remove(name).filter(|known| known.ids == ids);
            let stored = known.as_ref().map(|known| known.uncopied_deletions.as_slice());
            let uncopied_deletions = uncopied_deletions(name, stored.unwrap_or_default());
            let mut state = known.map(|known| known.configs);
            let decisions = self.decide_configs(name, configs, moved.as_ref(), intent, &mut state);
            let retention = Some(intent.clone());
            agreed.insert(
                name.clone(),
                AgreedTopic { ids, configs: state.unwrap_or_default(), uncopied_deletions, retention },
            );
            let mut raised = BTreeMap::new();
            if self.mirror.features.relies_on_replicas && moved.is_none() {
                raised = SourceDurability::of(topic, &configs.source).raised_configs(copy, &configs.target);
            }
            for config in settings::left_on(self.mirror.features, &configs.source, &configs.target) {
                if !raised.contains_key(&config.key) {
                    self.context.differ(
                        found,
                        name,
                        format!("{}: {}", config.key, config.values),
                        &config.outcome,
                    );
                }
            }
            decided.insert(name, (decisions, raised));
        }
        let mirrored = self.context.mirrored();
        self.alarms.retain_topics(|topic| mirrored.contains(topic) || selected.contains_key(topic));
        self.context.agreed.set(&agreed);
        let store_problem = self.context.agreed.save().await.err().map(|error| error.message_and_fix().0);
        for (name, (decisions, raised)) in decided {
            let (Some(configs), Some(state)) = (described.get(name), agreed.get_mut(name)) else { continue };
            let mut writes =
                self.config_writes(name, &configs.target, &decisions, store_problem.as_deref(), found);
            for (key, value) in raised {
                let before = settings::value(&configs.target, &key).unwrap_or("unset");
                let what = Some(format!("{key}: source {value}, target {before}"));
                let write = ConfigWrite { change: ConfigChange::Set(key, value), what };
                writes.entry(Side::Target).or_default().push(write);
            }
            let permits = Vec::from_iter(decisions.iter().filter_map(|decision| decision.permit.clone()));
            for (side, writes) in writes {
                let outcomes = self.change_configs(side, name, writes, &permits, found).await;
                self.record_outcomes(side, name, &decisions, &outcomes, &mut state.configs);
            }
        }
        self.context.agreed.set(&agreed);
    }

    /// The configs with which the target keeps fewer records than the source, from a new description of both
    /// sides. Changes no config.
    pub async fn retention_problems(&self) -> Vec<LinkerError> {
        if let Some(moved) = self.cutover() {
            let _comparing = self.context.comparing.lock().await;
            let topics = Vec::from_iter(self.context.mirrored());
            let names: Vec<&str> = topics.iter().map(String::as_str).collect();
            let described = match self.describe_configs(&names).await {
                Ok(described) => described,
                Err(error) => return vec![error],
            };
            let mut agreed = self.context.agreed.get();
            for (name, configs) in &described {
                let intent = agreed.get(name).map(AgreedTopic::intent).unwrap_or_default();
                let mut state = agreed.remove(name).map(|known| known.configs);
                self.decide_configs(name, configs, Some(&moved), &intent, &mut state);
            }
        }
        let alarms = self.alarms.endangering_records(self.mirror.env.elapsed());
        alarms.into_iter().map(|alarm| LinkerError::refused(alarm.cause, alarm.fix.text)).collect()
    }

    /// Omits the topics that one of the clusters does not describe.
    pub(crate) async fn describe_configs(
        &self,
        topics: &[&str],
    ) -> Result<BTreeMap<String, Described>, LinkerError> {
        let mut described = BTreeMap::new();
        if topics.is_empty() {
            return Ok(described);
        }
        let failed = |side| LinkerError::cluster(side, "describe topic configs");
        let source =
            describe_topic_configs(&self.mirror.source, topics).await.map_err(failed(Side::Source))?;
        let mut target =
            describe_topic_configs(&self.mirror.target, topics).await.map_err(failed(Side::Target))?;
        for (name, source) in source {
            if source
                .as_ref()
                .is_err_and(|error| error.code() == Some(ResponseError::TopicAuthorizationFailed))
            {
                self.mirror.report_denial();
            }
            let (Ok(source), Some(Ok(target))) = (source, target.remove(&name)) else { continue };
            described.insert(name, Described { source, target });
        }
        Ok(described)
    }

    /// The record of the producers while they write to the target.
    fn cutover(&self) -> Option<ProducersMove> {
        if self.mirror.origin() == Side::Target { self.context.moved.lock().clone() } else { None }
    }

    /// Also updates the topic's alarms.
    fn decide_configs(
        &self,
        topic: &str,
        configs: &Described,
        moved: Option<&ProducersMove>,
        intent: &RetentionIntent,
        agreed: &mut Option<AgreedValues>,
    ) -> Vec<Decision> {
        let Described { source, target } = configs;
        let compared = ComparedConfigs {
            topic,
            source,
            target,
            features: self.mirror.features,
            phase: self.context.phase(),
            moved,
            intent,
            source_bootstrap: &self.mirror.source.config().bootstrap,
        };
        let decisions = compared.decide(agreed);
        self.alarms.update(&compared, &decisions, self.mirror.env.elapsed());
        decisions
    }

    /// The writes for each side. Reports the differences that stay. A change is copied only after the store has
    /// recorded that, while the writes that protect the target's records do not wait for the store.
    fn config_writes(
        &self,
        topic: &str,
        target: &Configs,
        decisions: &[Decision],
        store_problem: Option<&str>,
        found: &mut BTreeSet<Difference>,
    ) -> BTreeMap<Side, Vec<ConfigWrite>> {
        let mut writes: BTreeMap<Side, Vec<ConfigWrite>> = BTreeMap::new();
        for decision in decisions {
            let Decision { key, values, step, permit } = decision;
            let on_source = settings::described(key, values.source.as_deref().unwrap_or("default"));
            let what = format!("{on_source}, target {}", settings::value(target, key).unwrap_or("unset"));
            let to = match *step {
                Step::Unsupported => {
                    self.context.differ(found, topic, on_source, "the target has no such config");
                    continue;
                }
                Step::Pin | Step::Initialize | Step::Reconcile(Action::Restore(_)) => Side::Target,
                Step::Reconcile(Action::Copy { .. }) if self.alarms.is_ineffective(topic, key) => {
                    self.context.differ(found, topic, what, "copied without effect: see the alarm");
                    continue;
                }
                Step::Reconcile(Action::Copy { to }) => {
                    if let Some(problem) = store_problem {
                        self.alarms.reject(topic, decision, to, problem);
                        continue;
                    }
                    to
                }
                Step::Reconcile(Action::Nothing) => continue,
                Step::Extended => {
                    self.context.differ(found, topic, what, "kept: the target retains records for longer");
                    continue;
                }
                Step::Reconcile(Action::Keep) => {
                    self.context.differ(
                        found,
                        topic,
                        what,
                        "not copied: the values differed before the producer cutover",
                    );
                    continue;
                }
                Step::Reconcile(Action::Alarm { .. } | Action::Conflict(_)) => {
                    self.context.differ(found, topic, what, "not copied: see the alarm");
                    continue;
                }
            };
            let Some(change) = permit.as_ref().and_then(permitted_change) else { continue };
            let what = if *step == Step::Pin { None } else { Some(what) };
            writes.entry(to).or_default().push(ConfigWrite { change, what });
        }
        writes
    }

    fn record_outcomes(
        &self,
        side: Side,
        topic: &str,
        decisions: &[Decision],
        outcomes: &BTreeMap<String, Result<(), ClientError>>,
        agreed: &mut AgreedValues,
    ) {
        for decision in decisions {
            let is_copy = decision.step == Step::Reconcile(Action::Copy { to: side });
            match outcomes.get(&decision.key) {
                Some(Ok(())) => {
                    if let Some(state) = agreed.get_mut(&decision.key) {
                        state.acknowledge_write();
                    }
                    self.alarms.end(topic, &decision.key);
                    if is_copy {
                        self.alarms.acknowledge_copy(topic, decision, self.mirror.env.elapsed());
                    }
                }
                Some(Err(error)) if is_copy && !error.is_retriable() && !error.is_outcome_unknown() => {
                    self.alarms.reject(topic, decision, side, &error.to_string());
                }
                Some(Err(_)) | None => {}
            }
        }
    }

    /// Sets all configs in one request, or one by one if the cluster rejects that request. Returns the outcome
    /// for each config that was requested.
    async fn change_configs(
        &self,
        side: Side,
        topic: &str,
        mut writes: Vec<ConfigWrite>,
        permits: &[Permit],
        found: &mut BTreeSet<Difference>,
    ) -> BTreeMap<String, Result<(), ClientError>> {
        let now = self.mirror.env.elapsed();
        let all: Vec<ConfigChange> = writes.iter().map(|write| write.change.clone()).collect();
        let has_rejected = all.iter().any(|change| {
            let request = TopicChange { side, topic: topic.to_owned(), change: change.clone() };
            self.rejected_changes.check(&request, now).is_err()
        });
        let all_set = all.len() > 1
            && !has_rejected
            && alter_topic(self.mirror.client(side), topic, &all, permits).await.is_ok();
        // The policy `delete` comes last. Without the other side's retention, it would delete records that the
        // other side keeps.
        writes.sort_by_key(|write| enables_deletion(&write.change));
        let mut lacks_retention = false;
        let mut outcomes = BTreeMap::new();
        for ConfigWrite { change, what } in writes {
            let (ConfigChange::Set(key, _) | ConfigChange::Unset(key)) = &change;
            let reported = if lacks_retention && enables_deletion(&change) {
                format!("not copied until the {side} accepts the {}'s retention", side.other())
            } else {
                let outcome =
                    if all_set { Ok(()) } else { self.change_config(side, topic, &change, permits).await };
                lacks_retention |=
                    outcome.is_err() && what.is_some() && settings::RETAINING.contains(&key.as_str());
                let reported = match &outcome {
                    Ok(()) => format!("set on the {side}"),
                    Err(error) => format!("rejected by the {side}: {error}"),
                };
                outcomes.insert(key.clone(), outcome);
                reported
            };
            if let Some(what) = what {
                self.context.differ(found, topic, what, &reported);
            }
        }
        outcomes
    }

    /// Changes one config, unless the cluster has recently rejected the same change.
    pub(crate) async fn change_config(
        &self,
        side: Side,
        topic: &str,
        change: &ConfigChange,
        permits: &[Permit],
    ) -> Result<(), ClientError> {
        let request = TopicChange { side, topic: topic.to_owned(), change: change.clone() };
        self.rejected_changes.check(&request, self.mirror.env.elapsed())?;
        let outcome =
            alter_topic(self.mirror.client(side), topic, std::slice::from_ref(change), permits).await;
        self.rejected_changes.record(request, &outcome, self.mirror.env.elapsed());
        outcome
    }
}

fn topic_ids(source: &TopicMetadata, target: &TopicMetadata) -> [String; 2] {
    [source.topic_id, target.topic_id].map(|id| id.to_string())
}

fn enables_deletion(change: &ConfigChange) -> bool {
    matches!(change, ConfigChange::Set(key, policy) if key == "cleanup.policy" && policy.contains("delete"))
}
