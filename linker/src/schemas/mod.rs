//! The schemas of a family: the observations for the gate `schemas`, and `schemas: copy`.
//!
//! Nothing here runs unless both clusters have a `schema_registry`. The mirror never decodes records, so
//! `sample` reads its own.

mod apicurio;
mod check;
mod copy;
pub(crate) mod formats;
mod imports;
mod registry;
mod sample;
mod texts;
mod usage;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;
use towpath_api::Request;
use towpath_env::Env;
use towpath_linker_base::schedule::PollKind;
use towpath_plans::Plan;
use towpath_plans::alarms::{Alarm, AlarmKind};
use towpath_plans::evidence::Body;
use towpath_plans::gates::{Gate, Risk, SchemasObserved, TopicSchemas, Verdict, evaluate_schemas};
use towpath_plans::model::{Schemas, format_count};
use towpath_plans::transition::{LinkState, MoveKind};
use towpath_wire::schema_id::SchemaRef;

use self::copy::{Copier, CopyRound};
pub use self::imports::Imports;
pub use self::registry::Registry;
use towpath_linker_base::config::ServiceConfig;
use towpath_linker_base::error::{LinkerError, Side};
use towpath_linker_base::evidence::Ledger;
use towpath_linker_base::operation::Operation;
use towpath_linker_base::state::journal::Journal;
use towpath_linker_mirror::Mirror;

use self::sample::Sampler;
use self::usage::LookupCache;

/// How many topic checks pass between two samples, and between two comparisons of all copied subjects.
const CHECKS_PER_PASS: u32 = 6;
/// How often the source's registry is polled for new versions.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Each subject costs one request per poll, and managed registries limit the rate of requests.
const POLL_INTERVAL_PER_SUBJECT: Duration = Duration::from_millis(50);
/// How long a gate waits for a new sample, before it reports the sample that it has.
const SAMPLE_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a gate waits for the copy, which continues in the background.
const COPY_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a gate waits for the registries. Each request has its own timeout, so only thousands of versions
/// take this long.
const COMPARISON_TIMEOUT: Duration = Duration::from_secs(120);
/// A rollback is urgent.
const ROLLBACK_COMPARISON_TIMEOUT: Duration = Duration::from_secs(15);
/// Changes in one entry of the evidence, and subjects in one alarm each.
const CHANGES_PER_ENTRY: usize = 50;
const ALARMS_MAX: usize = 5;
/// How long the alarm about a record that has preceded its schema lasts.
const LATE_ALARM_DURATION: Duration = Duration::from_millis(AlarmKind::SchemaLate.lasts_ms());

/// The registries of a plan's two clusters.
pub struct Registries {
    /// The source cluster's registry.
    pub source: Registry,
    /// The target cluster's registry.
    pub target: Registry,
    env: Env,
}

impl Registries {
    /// Returns `None` unless both clusters have a schema registry.
    pub fn of(config: &ServiceConfig, plan: &Plan, env: &Env) -> Option<Registries> {
        let registry = |name: &str, side| {
            Some(Registry::new(config.clusters.get(name)?.schema_registry.as_ref()?, name, side, env))
        };
        let (source, target) = (registry(&plan.source, Side::Source)?, registry(&plan.target, Side::Target)?);
        Some(Registries { source, target, env: env.clone() })
    }

    pub(crate) fn is_shared(&self) -> bool {
        self.source.rest().url() == self.target.rest().url()
    }

    fn on_side(&self, side: Side) -> &Registry {
        if side == Side::Source { &self.source } else { &self.target }
    }
}

/// The schemas of one family's topics.
pub struct FamilySchemas {
    plan: Arc<Plan>,
    registries: Registries,
    mirror: Arc<Mirror>,
    journal: Journal,
    imports: Imports,
    ledger: Ledger,
    sampler: Sampler,
    /// The cached lookups of the source's registry, followed by those of the target's registry.
    lookups: [tokio::sync::Mutex<LookupCache>; 2],
    copier: tokio::sync::Mutex<Copier>,
    copy_alarms: Mutex<Vec<Alarm>>,
    check_alarm: Mutex<Option<Alarm>>,
    /// Ids that were imported while consumers were on the target, until the next sample.
    late_ids: Mutex<BTreeSet<SchemaRef>>,
    /// The alarm about a late import, and its expiry time on the monotonic clock.
    late_alarm: Mutex<Option<(Alarm, Duration)>>,
}

impl FamilySchemas {
    /// Sends no request. [`FamilySchemas::run`] starts the background work.
    pub fn new(
        plan: Arc<Plan>,
        registries: Registries,
        mirror: Arc<Mirror>,
        imports: Imports,
        ledger: Ledger,
    ) -> FamilySchemas {
        let (sampler, lookups, copier, copy_alarms, check_alarm) = Default::default();
        FamilySchemas {
            plan,
            registries,
            mirror,
            journal: imports.journal.clone(),
            imports,
            ledger,
            sampler,
            lookups,
            copier,
            copy_alarms,
            check_alarm,
            late_ids: Mutex::default(),
            late_alarm: Mutex::default(),
        }
    }

    /// The alarms about subjects that cannot be copied, and about IDs that moved clients cannot resolve.
    pub fn alarms(&self) -> Vec<Alarm> {
        let copying = self.copy_alarms.lock().clone();
        let late = self.late_alarm.lock().clone().filter(|(_, until)| self.registries.env.elapsed() < *until);
        copying
            .into_iter()
            .chain(self.check_alarm.lock().clone())
            .chain(late.map(|(alarm, _)| alarm))
            .collect()
    }

    /// Samples, copies and checks until `stop`.
    pub async fn run(self: Arc<Self>, stop: CancellationToken) {
        if !self.registries.is_shared() {
            stop.run_until_cancelled(async {
                tokio::join!(self.check_periodically(), self.copy_periodically())
            })
            .await;
        }
    }

    /// The gate for a move of the clients of `topics`, which this family mirrors.
    pub async fn gate(&self, move_kind: MoveKind, topics: &[String], request: &Request) -> Gate {
        let to = destination(move_kind);
        let gate = evaluate_schemas(&self.plan, to, &self.observe(to, topics).await);
        Gate { accepted: request.allows(Risk::Schemas) && gate.verdict != Verdict::Pass, ..gate }
    }

    /// Samples the newest records, copies what is new, and compares the schemas of `topics` for a move to the
    /// side `to`.
    pub async fn observe(&self, to: Side, topics: &[String]) -> SchemasObserved {
        if self.registries.is_shared() {
            return SchemasObserved { is_shared: true, ..SchemasObserved::default() };
        }
        let _ = tokio::time::timeout(SAMPLE_TIMEOUT, self.sample()).await;
        let is_copying = to == Side::Target
            && tokio::time::timeout(COPY_TIMEOUT, Box::pin(self.copy(false))).await.is_err();
        let comparison_timeout =
            if to == Side::Target { COMPARISON_TIMEOUT } else { ROLLBACK_COMPARISON_TIMEOUT };
        let problem = tokio::select! {
            compared = Box::pin(self.compare(to, topics)) => match compared {
                Ok(topics) if is_copying && topics.iter().any(|topic| !topic.missing.is_empty()) => (
                    "the link is still copying schemas".to_owned(),
                    "retry when the target's registry has them".to_owned(),
                ),
                Ok(topics) => return SchemasObserved { topics, ..SchemasObserved::default() },
                Err(error) => error.message_and_fix(),
            },
            () = self.registries.env.sleep(comparison_timeout) => (
                format!("the registries were not compared within {} s", comparison_timeout.as_secs()),
                "check that both registries respond, then retry".to_owned(),
            ),
        };
        SchemasObserved { problem: Some(problem), ..SchemasObserved::default() }
    }

    /// For a family that has ended: copies for the last time, and takes the subjects out of the mode IMPORT.
    pub async fn release(&self, live: &[Arc<FamilySchemas>], operation: &Operation) {
        if !self.is_copy_enabled() {
            return;
        }
        self.copy(true).await;
        for alarm in self.copy_alarms.lock().iter() {
            operation.step(None, format!("warning: {alarm}"));
        }
        self.copier.lock().await.is_released = true;
        // A round that has begun before this family ended could restore the mode, and has not saved its
        // subjects yet.
        for other in live {
            drop(other.copier.lock().await);
        }
        let sentence = match self.imports.release(&self.registries.target).await {
            Ok(released) => {
                format!("{} on the target left the mode IMPORT", format_count(released, "subject"))
            }
            Err(error) => format!(
                "warning: subjects remain in the mode IMPORT until a retry succeeds: {}",
                error.one_line()
            ),
        };
        operation.step(None, sentence);
    }

    fn is_copy_enabled(&self) -> bool {
        self.plan.schemas == Schemas::Copy && !self.registries.is_shared()
    }

    fn pass_interval(&self) -> Duration {
        self.mirror.schedule.topic_check() * CHECKS_PER_PASS
    }

    async fn check_periodically(&self) {
        loop {
            if self.journal.with(|recorded| recorded.away(&self.plan.family).is_empty()) {
                *self.check_alarm.lock() = None;
                self.sample().await;
            } else {
                let observed = self.observe(Side::Target, &Vec::from_iter(self.mirror.topics())).await;
                update_check_alarm(&mut self.check_alarm.lock(), &self.plan, &observed);
            }
            self.mirror.schedule.next(PollKind::Steady, self.pass_interval()).await;
        }
    }

    async fn copy_periodically(&self) {
        let env = &self.registries.env;
        let poll_interval = POLL_INTERVAL.min(self.pass_interval());
        let mut next_full_sync_at = env.elapsed();
        while self.is_copy_enabled() {
            let is_full_sync = env.elapsed() >= next_full_sync_at;
            if is_full_sync {
                // Between two ticks, so that a late wake-up does not postpone the next full sync.
                next_full_sync_at = env.elapsed() + self.pass_interval() - poll_interval / 2;
            }
            let subjects = u32::try_from(self.copy(is_full_sync).await).unwrap_or(u32::MAX);
            self.check_late_imports().await;
            // The registries get a pause even if the copy has taken longer than the interval.
            let pause = env.sleep(POLL_INTERVAL_PER_SUBJECT * subjects);
            tokio::join!(pause, self.mirror.schedule.next(PollKind::Steady, poll_interval));
        }
    }

    /// The mirror does not wait for an import. If a record has the new id already, a consumer may have failed
    /// to look it up.
    async fn check_late_imports(&self) {
        let ids = std::mem::take(&mut *self.late_ids.lock());
        if ids.is_empty() {
            return;
        }
        let _ = tokio::time::timeout(SAMPLE_TIMEOUT, self.sample()).await;
        for topic in self.mirror.topics() {
            let sample = self.sampler.of(&topic, &self.mirror);
            if let Some(id) = ids.iter().find(|id| sample.keys.has(id) || sample.values.has(id)) {
                let cause =
                    format!("records of {topic} used schema {id} before the target's registry had it");
                let fix = "check the target's consumers for failed or skipped records, and register schemas before you deploy \
                           their producers";
                let alarm = Alarm::new(AlarmKind::SchemaLate, cause, fix).of_topic(&topic);
                *self.late_alarm.lock() = Some((alarm, self.registries.env.elapsed() + LATE_ALARM_DURATION));
            }
        }
    }

    fn has_consumers_on_target(&self) -> bool {
        self.journal.with(|recorded| {
            let mut connectors = recorded
                .families
                .get(&self.plan.family)
                .into_iter()
                .flat_map(|record| record.connectors.values());
            connectors.any(|moved| moved.group.is_some() && moved.is_away())
                || !recorded.groups_away(&self.plan.family).is_empty()
        })
    }

    /// A paused family puts no load on its clusters. The gate reports the partitions that could not be read.
    async fn sample(&self) {
        let is_paused = self.journal.with(|recorded| {
            let record = recorded.families.get(&self.plan.family);
            record.is_some_and(|record| matches!(record.link.state, LinkState::Paused { .. }))
        });
        if !is_paused
            && let Err(error) =
                self.sampler.run_pass(&self.mirror, self.plan.diff.bandwidth_bytes_per_s_max).await
        {
            tracing::info!(
                family = self.plan.family,
                error = error.one_line(),
                "cannot sample records for schema ids"
            );
        }
    }

    fn lookups(&self, side: Side) -> &tokio::sync::Mutex<LookupCache> {
        &self.lookups[usize::from(side == Side::Target)]
    }

    async fn compare(&self, to: Side, topics: &[String]) -> Result<Vec<TopicSchemas>, LinkerError> {
        let (origin_registry, destination_registry) =
            (self.registries.on_side(to.other()), self.registries.on_side(to));
        let subjects = origin_registry.subjects().await?;
        let have_producers_moved = self.journal.with(|recorded| {
            let producers =
                recorded.families.get(&self.plan.family).and_then(|record| record.producers.as_ref());
            producers.is_some_and(|moved| moved.side() == Side::Target || !moved.ends.is_empty())
        });
        let is_written_on_destination = to == Side::Source || have_producers_moved;
        let mut compared = Vec::new();
        for topic in topics {
            let sample = self.sampler.of(topic, &self.mirror);
            let usage = self
                .lookups(to.other())
                .lock()
                .await
                .usage(origin_registry, &subjects, topic, &sample)
                .await?;
            compared.push(
                check::compare(
                    origin_registry,
                    destination_registry,
                    topic,
                    &sample,
                    usage,
                    is_written_on_destination,
                )
                .await?,
            );
        }
        Ok(compared)
    }

    /// The subjects of the family's topics in the source's registry. Also sets `round.source_subjects`.
    async fn subjects(&self, round: &mut CopyRound<'_>) -> Result<BTreeSet<String>, LinkerError> {
        let source = &self.registries.source;
        let (all, mut used) = (source.subjects().await?, BTreeSet::new());
        for topic in self.mirror.topics() {
            let sample = self.sampler.of(&topic, &self.mirror);
            used.extend(
                self.lookups(Side::Source).lock().await.usage(source, &all, &topic, &sample).await?.subjects,
            );
        }
        round.source_subjects = all;
        Ok(used)
    }

    /// Copies once, and returns the number of subjects. A subject that fails does not delay the others.
    async fn copy(&self, is_full_sync: bool) -> usize {
        if !self.is_copy_enabled() {
            return 0;
        }
        let mut copier = self.copier.lock().await;
        if copier.is_released {
            return 0;
        }
        let mut alarms = Vec::new();
        // Failures with the same error share the alarm of the first, so that an unreachable registry has one.
        let mut reasons = BTreeSet::new();
        let has_completed_family = self.journal.with(|recorded| {
            let mut ended = recorded
                .families
                .values()
                .filter(|record| record.is_over() && record.link.state != LinkState::Cancelled);
            ended.any(|record| {
                record.linked.plan.target == self.plan.target && record.linked.plan.family != self.plan.family
            })
        });
        let (registries, source_subjects) = (&self.registries, BTreeSet::new());
        let mut round =
            CopyRound { registries, plan: &self.plan, source_subjects, has_completed_family, is_full_sync };
        let subjects = match self.subjects(&mut round).await {
            Ok(subjects) => &subjects | &copier.subjects(),
            Err(error) => {
                reasons.insert(error.one_line());
                alarms.push(copy_alarm("schemas", &error));
                // No subject is copied in this round, so each keeps its alarm.
                let earlier = self.copy_alarms.lock();
                alarms.extend(earlier.iter().filter(|alarm| alarm.subject.name.is_some()).cloned());
                BTreeSet::new()
            }
        };
        for subject in &subjects {
            if let Err(error) = copier.sync_subject(&round, subject).await
                && reasons.insert(error.one_line())
            {
                alarms.push(copy_alarm(&format!("subject {subject}"), &error).named(subject));
            }
        }
        let new_ids = std::mem::take(&mut copier.new_ids);
        if self.has_consumers_on_target() {
            self.late_ids.lock().extend(new_ids);
        }
        let ended = copier.end_round(&registries.target).await;
        let (copied, mut saved) = (copier.subjects(), Ok(()));
        if !copied.is_subset(&copier.saved) {
            saved = self
                .imports
                .add(&registries.target, &copied)
                .await
                .map(|()| copier.saved.clone_from(&copied));
        }
        if let Err(error) = ended.and(saved)
            && reasons.insert(error.one_line())
        {
            alarms.insert(0, copy_alarm("schemas", &error));
        }
        alarms.truncate(ALARMS_MAX);
        *self.copy_alarms.lock() = alarms;
        let entries = copier.changes.chunks(CHANGES_PER_ENTRY).map(|changes| Body::Noted {
            sentence: format!("copied to the target's schema registry: {}", changes.join("; ")),
        });
        let entries: Vec<Body> = entries.collect();
        if !entries.is_empty() && self.ledger.record_signed(None, entries).await.is_ok() {
            copier.changes.clear();
        }
        subjects
            .iter()
            .filter(|subject| copied.contains(*subject) || round.source_subjects.contains(*subject))
            .count()
    }
}

fn copy_alarm(what: &str, error: &LinkerError) -> Alarm {
    let (cause, fix) = error.message_and_fix();
    Alarm::new(AlarmKind::SchemaCopy, format!("cannot copy {what}: {cause}"), fix)
}

/// Raises or ends the alarm about the clients on the target, unless the registries were not compared.
fn update_check_alarm(alarm: &mut Option<Alarm>, plan: &Plan, observed: &SchemasObserved) {
    if observed.problem.is_some() {
        return;
    }
    let gate = evaluate_schemas(plan, Side::Target, observed);
    if gate.verdict != Verdict::Fail {
        *alarm = None;
        return;
    }
    let target = &plan.target;
    let import = format!("import these schemas with their ids into the registry of {target}");
    let fix = if observed.topics.iter().any(|topic| !topic.different.is_empty()) {
        format!(
            "give the clients of {target} a registry or context without these ids, and set it as \
             clusters.{target}.schema_registry.url"
        )
    } else if observed.topics.iter().any(|topic| topic.needs_export) {
        format!("{import}, with Apicurio's /admin/export and /admin/import")
    } else if plan.schemas == Schemas::Copy {
        format!("resolve the alarms about copying schemas, or {import}")
    } else {
        format!("{import}, or set `schemas: copy` in the plan and link it again")
    };
    let cause = format!("clients on the target cannot resolve every schema: {}", gate.reason);
    *alarm = Some(Alarm::new(AlarmKind::SchemasUnresolved, cause, fix));
}

/// The side that a move leads to.
pub(crate) fn destination(move_kind: MoveKind) -> Side {
    if move_kind == MoveKind::Cutover { Side::Target } else { Side::Source }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_registry_that_does_not_respond_keeps_the_alarm_about_a_missing_schema() {
        let plan = Plan::new("views", "legacy", "modern");
        let topic = TopicSchemas {
            topic: "views".into(),
            missing: ["7".to_owned()].into(),
            ..TopicSchemas::default()
        };
        let lacking = SchemasObserved { topics: vec![topic], ..SchemasObserved::default() };
        let problem = Some(("no response".to_owned(), "start the registry".to_owned()));
        let unobserved = SchemasObserved { problem, ..SchemasObserved::default() };
        let mut alarm = None;
        for (observed, is_raised) in
            [(lacking, true), (unobserved, true), (SchemasObserved::default(), false)]
        {
            update_check_alarm(&mut alarm, &plan, &observed);
            assert_eq!(alarm.is_some(), is_raised, "{observed:?}");
        }
    }
}
