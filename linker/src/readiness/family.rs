//! A running or completed family, as its measurements see it.

use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use kafka_protocol::ResponseError;
use tokio_util::sync::CancellationToken;
use towpath_api::{MeasuredOutcome, Outcome, Request, exit};
use towpath_env::{Env, Problem};
use towpath_linker_base::cluster::Cluster;
use towpath_linker_base::config::ServiceConfig;
use towpath_linker_base::error::LinkerError;
use towpath_linker_base::evidence::Ledger;
use towpath_linker_base::operation::{CommandResult, Operation};
use towpath_linker_base::state::journal::Journal;
use towpath_plans::cost::CostEstimate;
use towpath_plans::evidence::Body;
use towpath_plans::model::TopicSelector;
use towpath_plans::readiness::{Check, CheckScore, Measurement, Readiness};
use towpath_plans::transition::{GroupMove, Route};
use towpath_plans::{Plan, Side};
use towpath_wire::client::{Client, ClientError, ClusterMetadata, TopicPartition};

use super::drills::leftovers::Leftovers;
use crate::family::{Families, Running};
use crate::tables::Tables;

/// A measurement whose result has not changed is recorded again after this time.
const RECORD_AGAIN_MS: u64 = 3_600_000;

/// Cheap to clone.
#[derive(Clone)]
pub(crate) struct MeasuredFamily {
    pub config: Arc<ServiceConfig>,
    pub env: Env,
    pub journal: Journal,
    pub families: Families,
    pub leftovers: Arc<Leftovers>,
    pub tables: Arc<Tables>,
    /// Cancelled when the service begins to stop.
    pub stopping: CancellationToken,
    pub plan: Arc<Plan>,
    pub ledger: Ledger,
}

impl MeasuredFamily {
    pub fn name(&self) -> &str {
        &self.plan.family
    }

    pub fn env(&self) -> &Env {
        &self.env
    }

    /// `None` after completion, and while the link starts.
    pub fn running(&self) -> Option<Arc<Running>> {
        self.families.get(self.name()).ok()
    }

    pub fn cluster_name(&self, side: Side) -> &str {
        if side == Side::Source { &self.plan.source } else { &self.plan.target }
    }

    /// Connects with the client ID `NAME-PURPOSE`, so that a quota can limit measurements separately.
    pub async fn connect(
        &self,
        side: Side,
        purpose: &str,
        timeout: Duration,
    ) -> Result<Cluster, LinkerError> {
        let (service, name) = (&self.config, self.cluster_name(side).to_owned());
        let config = service
            .client(&name)?
            .with_client_id(format!("{}-{purpose}", service.name))
            .with_request_timeout(timeout);
        let client = Client::connect(config.clone(), self.env().clone()).await;
        let client = client.map_err(LinkerError::cluster(side, format!("connect to cluster {name}")))?;
        Ok(Cluster { name, id: client.cluster_id(), client, config })
    }

    /// The cluster's metadata with only the family's topics.
    pub async fn topics(&self, client: &Client, side: Side) -> Result<ClusterMetadata, LinkerError> {
        // Listing every topic of a large cluster is expensive, and the mirror knows the names.
        let listed = match self.running() {
            Some(running) => client.metadata(&Vec::from_iter(running.link.mirror.topics())).await,
            None => self.list_planned_topics(client).await,
        };
        let mut listed = listed.map_err(LinkerError::cluster(side, "list topics"))?;
        listed.topics.retain(|name, topic| !topic.internal && self.plan.mirrors(name));
        let missing = listed
            .topics
            .iter()
            .find(|(_, topic)| topic.partitions.is_empty())
            .map(|(name, _)| format!("topic {name}"));
        match missing.or(listed.topics.is_empty().then(|| "the family's topics".to_owned())) {
            Some(what) => Err(LinkerError::Answer {
                side,
                problem: format!("cannot describe {what}"),
                fix: format!(
                    "check that {} has the topics, and that the service may describe them",
                    self.cluster_name(side)
                ),
            }),
            None => Ok(listed),
        }
    }

    /// Each completed family repeats this while its freshness is measured, so only a pattern lists all topics.
    async fn list_planned_topics(&self, client: &Client) -> Result<ClusterMetadata, ClientError> {
        let mut names = Vec::new();
        for selector in &self.plan.topics {
            match selector {
                TopicSelector::Name(name) => names.push(name.clone()),
                TopicSelector::Pattern(_) => return client.metadata_all_uncached().await,
            }
        }
        let mut listed = client.metadata(&names).await?;
        // A topic may be deleted after the completion.
        listed.topics.retain(|_, topic| topic.error != Some(ResponseError::UnknownTopicOrPartition));
        Ok(listed)
    }

    pub async fn partitions(&self, client: &Client, side: Side) -> Result<Vec<TopicPartition>, LinkerError> {
        let topics = self.topics(client, side).await?.topics;
        let each = topics.iter().flat_map(|(name, topic)| {
            topic.partitions.iter().map(move |one| TopicPartition::new(name, one.index))
        });
        Ok(each.collect())
    }

    /// The side that is written first.
    pub fn origin(&self) -> Side {
        self.journal.with(|recorded| {
            let producers = recorded.families.get(self.name()).and_then(|record| record.producers.as_ref());
            producers.map_or(Side::Source, |producers| producers.side())
        })
    }

    /// Where a group consumes a partition, or has consumed it last.
    pub fn side_of(&self, group: &str, partition: i32) -> Side {
        self.with_group(group, |record| side_of(record, partition))
    }

    /// For each of the partitions, whether the group consumes it on `side`.
    pub fn consumes_on(&self, group: &str, side: Side, partitions: RangeInclusive<i32>) -> Vec<bool> {
        self.with_group(group, |record| {
            partitions.map(|partition| side_of(record, partition) == side).collect()
        })
    }

    fn with_group<T>(&self, group: &str, read: impl FnOnce(Option<&GroupMove>) -> T) -> T {
        self.journal.with(|recorded| {
            read(recorded.families.get(self.name()).and_then(|family| family.groups.get(group)))
        })
    }

    pub fn without_freshness(&self) -> LinkerError {
        LinkerError::refused(
            format!("the freshness of family {} is not measured", self.name()),
            "add `freshness: { enabled: true }` to the plan, and link it again; after completion, freshness.after_complete applies",
        )
    }

    /// Runs `work` until it ends, the operation is aborted, or the service stops.
    pub async fn interruptible<T>(
        &self,
        operation: &Operation,
        work: impl Future<Output = Result<T, LinkerError>>,
    ) -> Result<T, LinkerError> {
        let ended = operation.unless_aborted(self.stopping.run_until_cancelled(Box::pin(work))).await;
        operation.progress(None);
        ended.and_then(|ended| ended.ok_or_else(|| "the service is stopping".to_owned())).unwrap_or_else(
            |reason| {
                Err(LinkerError::refused(
                    format!("aborted: {reason}"),
                    "no result was recorded; run the command again",
                ))
            },
        )
    }

    /// A result that leaves an earlier failure in the scorecard says so.
    fn score(&self, measurement: &Measurement) -> CheckScore {
        let mut score = CheckScore::of(&self.plan, measurement);
        if let Some(failure) = self.ledger.with_measurements(|all| all.failure_despite(measurement).cloned())
        {
            let fix = CheckScore::of(&self.plan, &failure.measurement).fix;
            score.details.push(format!(
                "the failure of entry {} remains, because this run was easier or inconclusive: {fix}",
                failure.entry
            ));
        }
        score
    }

    /// Records a command's measurements. The exit code is that of the worst result.
    pub async fn conclude(
        &self,
        request: &Request,
        measurements: Vec<Measurement>,
        cost: Option<CostEstimate>,
    ) -> Result<CommandResult, LinkerError> {
        let scores: Vec<CheckScore> = measurements.iter().map(|one| self.score(one)).collect();
        if !request.dry_run {
            let bodies = measurements.into_iter().map(|one| Body::Measured(Box::new(one)));
            self.ledger.record_signed(Some(request.actor.clone()), bodies.collect()).await?;
        }
        // The source is measured for comparison, except that a key must be gone from both sides.
        let has_target = scores.iter().any(|score| score.side == Some(Side::Target));
        let counted = scores.iter().filter(|score| match score.check {
            _ if !score.counts => false,
            Check::Erasure => true,
            Check::Cost | Check::Attestation => false,
            _ => !has_target || score.side != Some(Side::Source),
        });
        // Among equal results, that of the broker precedes the predictions for the groups.
        let lacking = counted.filter(|score| score.result != Readiness::Pass);
        let worst = lacking.max_by_key(|score| (score.result, score.subject.is_empty()));
        let exit_code = worst.map_or(exit::DONE, |score| exit_code(score.result));
        let problem =
            worst.map(|score| Problem::new(format!("{}: {}", score.title(), score.reason), &score.fix));
        let outcome = MeasuredOutcome { family: self.name().to_owned(), measurements: scores, cost };
        Ok(CommandResult {
            exit_code,
            problem,
            overrides: Vec::new(),
            outcome: Some(Outcome::Measured(Box::new(outcome))),
        })
    }

    /// Records the [news](MeasuredFamily::news) among the measurements.
    pub async fn record_news(
        &self,
        measurements: Vec<Measurement>,
        drift_ms: u64,
    ) -> Result<(), LinkerError> {
        self.record(self.news(measurements, drift_ms)).await
    }

    /// The measurements that say something new. Figures that change all the time count as new only after
    /// `drift_ms`, so that polling the scorecard does not fill the evidence.
    pub fn news(&self, mut measurements: Vec<Measurement>, drift_ms: u64) -> Vec<Measurement> {
        let (plan, now_ms) = (&self.plan, self.env().now_ms());
        let again_ms = self.record_again_ms();
        self.ledger.with_measurements(|recorded| {
            measurements.retain(|new| {
                let Some(old) = recorded.get(new.check, &new.subject, new.side) else { return true };
                let age_ms = u64::try_from(now_ms - old.at_ms).unwrap_or(0);
                let drifts = matches!(new.check, Check::Freshness | Check::Diff | Check::Unplanned);
                let verdict = |one| {
                    let score = CheckScore::of(plan, one);
                    (score.result, score.fix, score.value.is_some())
                };
                age_ms >= again_ms
                    || verdict(new) != verdict(&old.measurement)
                    || (*new != old.measurement && (!drifts || age_ms >= drift_ms))
            });
        });
        measurements
    }

    /// The age at which an unchanged measurement is recorded again, well before it expires.
    pub fn record_again_ms(&self) -> u64 {
        RECORD_AGAIN_MS.min(self.plan.readiness.age_ms_max / 2)
    }

    /// Records and signs the measurements, if there are any.
    pub async fn record(&self, measurements: Vec<Measurement>) -> Result<(), LinkerError> {
        if measurements.is_empty() {
            return Ok(());
        }
        self.ledger
            .record_signed(None, measurements.into_iter().map(|one| Body::Measured(Box::new(one))).collect())
            .await
    }
}

fn side_of(record: Option<&GroupMove>, partition: i32) -> Side {
    let Some(record) = record else { return Side::Source };
    match record.route() {
        Route::Target if record.is_of_target(partition) => Side::Target,
        Route::Draining => record.verb.map_or(Side::Source, |verb| verb.leaving()),
        _ => Side::Source,
    }
}

fn exit_code(result: Readiness) -> u8 {
    match result {
        Readiness::Pass => exit::DONE,
        Readiness::Unknown => exit::GATE_INCONCLUSIVE,
        Readiness::Fail => exit::GATE_FAILED,
    }
}
