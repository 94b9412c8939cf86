//! The recovery drill: observes a failure, and measures the time until freshness is within its budget again.

use std::process::Stdio;
use std::time::Duration;

use towpath_linker_base::cluster::{brokers, offsets};
use towpath_linker_base::config::readiness::FailureConfig;
use towpath_linker_base::error::LinkerError;
use towpath_linker_base::operation::{CommandResult, dry};
use towpath_plans::Side;
use towpath_plans::gates::Verdict;
use towpath_plans::model::{GroupPlan, format_count, format_rounded};
use towpath_plans::readiness::{Check, CheckScore, FailureKind, Measurement, Readiness, Shortfall};
use towpath_wire::client::admin::{OffsetSpec, describe_groups, offset_fetch_groups};
use towpath_wire::client::{Client, TopicPartition};
use towpath_wire::private::DESCRIBE_BROKERS;

use super::Drill;
use super::disruption::{Disruption, Snapshot};
use crate::readiness::freshness::{DrillInProgress, Freshness};

/// How long the drill waits for a failure that the operator causes.
const WAIT_FOR_FAILURE: Duration = Duration::from_secs(600);
const POLL: Duration = Duration::from_millis(200);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);
const PROGRAM_TIMEOUT: Duration = Duration::from_secs(60);
const BASELINE_MIN: Duration = Duration::from_secs(2);
const BASELINE_MAX: Duration = Duration::from_secs(30);
/// A group has recovered when its latest records, at least this many, were within the budget.
const FRESH_SAMPLES: usize = 3;
/// The drill gives up after this many times `readiness.recovery_max`, plus the time for the samples.
const BUDGETS_TO_WAIT: u64 = 2;

/// Watches the groups on one side.
struct Watch<'a> {
    drill: &'a Drill,
    freshness: &'a Freshness,
    in_progress: DrillInProgress<'a>,
    side: Side,
    client: Client,
    groups: Vec<&'a GroupPlan>,
    kind: FailureKind,
}

/// How a failure ended.
struct Recovered {
    disruption: Disruption,
    began_ms: i64,
    /// `None` if the drill gave up.
    recovery_ms: Option<u64>,
    waited_ms: u64,
}

impl Drill {
    pub async fn recovery(&self) -> Result<CommandResult, LinkerError> {
        let (family, plan) = (&self.family, &self.family.plan);
        let (kind, failure) = self.failure()?;
        let freshness = self.freshness.as_deref().ok_or_else(|| family.without_freshness())?;
        let mut groups: Vec<&GroupPlan> =
            plan.groups.iter().filter(|group| group.freshness_budget().is_some()).collect();
        let side = groups.iter().map(|group| family.side_of(&group.name, 0)).max();
        let side = side.ok_or_else(|| {
            LinkerError::refused(
                "no group has a freshness budget",
                "set a group's freshness_budget in the plan, as in `freshness_budget: 10s`",
            )
        })?;
        groups.retain(|group| family.side_of(&group.name, 0) == side);
        if kind == FailureKind::Connector && plan.connectors.is_empty() {
            return Err(LinkerError::refused(
                "the plan has no connector that could fail",
                "list it under `connectors`, and link the plan again",
            ));
        }
        let cluster = family.cluster_name(side);
        let is_own_broker = side == Side::Target && family.config.has_own_broker;
        if kind == FailureKind::Broker && failure.is_none() && is_own_broker {
            return Err(LinkerError::refused(
                "the broker runs in the service's process (`serve --broker`), so stopping it would end the drill",
                "restart the service without --broker, run `towpath broker --config FILE` beside it, and stop that process during the drill",
            ));
        }
        if self.request.dry_run {
            let cause = failure.map_or_else(
                || format!("wait for you to cause a {kind} failure"),
                |failure| {
                    let restore = if failure.restore.is_empty() {
                        String::new()
                    } else {
                        format!(", restore with {}", failure.restore[0])
                    };
                    format!("cause a {kind} failure with {}{restore}", failure.command[0])
                },
            );
            let watched = format_count(groups.len(), "group");
            return Ok(dry(
                &self.operation,
                &format!(
                    "would watch {watched} on {cluster}, {cause}, measure the recovery, and compare both sides"
                ),
            ));
        }
        let client = family.connect(side, "drill", REQUEST_TIMEOUT).await?.client;
        let watch = Watch {
            drill: self,
            freshness,
            in_progress: freshness.begin_drill(),
            side,
            client,
            groups,
            kind,
        };
        self.operation.step(None, format!("measuring the usual commits and freshness on {cluster}"));
        let disruption = family.interruptible(&self.operation, watch.baseline()).await?;
        let measured = Box::pin(watch.measure_failure(failure, disruption)).await;
        let withheld = watch.in_progress.take_withheld();
        let has_passed = measured.as_ref().is_ok_and(|measurement| watch.passes(measurement));
        let recorded = if has_passed { Ok(()) } else { family.record(withheld).await };
        let measurement = measured?;
        recorded?;
        family.conclude(&self.request, vec![measurement], None).await
    }

    fn failure(&self) -> Result<(FailureKind, Option<&FailureConfig>), LinkerError> {
        let failures = &self.family.config.failures;
        let Some(name) = &self.options.run else {
            let unnamed = || {
                LinkerError::refused(
                    "the drill needs the kind of failure",
                    "add --failure broker, consumer, connector or processor",
                )
            };
            return Ok((self.options.failure.ok_or_else(unnamed)?, None));
        };
        match (failures.get(name), self.options.failure) {
            (Some(failure), Some(kind)) if kind != failure.kind => Err(LinkerError::refused(
                format!("failures.{name} is a {} failure", failure.kind),
                "omit --failure",
            )),
            (Some(failure), _) => Ok((failure.kind, Some(failure))),
            (None, _) => Err(LinkerError::refused(
                format!(
                    "the service configuration has no failure {name} (it has: {})",
                    Vec::from_iter(failures.keys().cloned()).join(", ")
                ),
                "add it under `failures` and restart the service, or omit --run and cause the failure by hand",
            )),
        }
    }
}

impl Watch<'_> {
    fn passes(&self, measurement: &Measurement) -> bool {
        CheckScore::of(&self.drill.family.plan, measurement).result == Readiness::Pass
    }

    /// Causes or awaits the failure. After a pass, the scorecard omits the records that it has delayed.
    async fn measure_failure(
        &self,
        failure: Option<&FailureConfig>,
        disruption: Disruption,
    ) -> Result<Measurement, LinkerError> {
        let (family, operation) = (&self.drill.family, &*self.drill.operation);
        let recovered = match failure {
            Some(failure) => Box::pin(self.cause(failure, disruption)).await?,
            None => {
                let cluster = family.cluster_name(self.side);
                operation.step(None, format!("cause the {} failure on {cluster} now", self.kind));
                family.interruptible(operation, self.until_recovered(disruption, None)).await?
            }
        };
        let outage_ms = recovered.began_ms..=recovered.began_ms.saturating_add_unsigned(recovered.waited_ms);
        let mut measurement = family.interruptible(operation, self.measurement(recovered)).await?;
        if let Some(failure) = failure {
            let restore_after_ms =
                if failure.restore.is_empty() { 0 } else { failure.restore_after_ms.unwrap_or(0) };
            measurement = measurement.with_figures([("restore_after_ms", restore_after_ms)]);
            measurement.configured_failure.clone_from(&self.drill.options.run);
        }
        if self.passes(&measurement) {
            for group in &self.groups {
                self.freshness.attribute_to_drill(group, &outage_ms);
            }
        }
        Ok(measurement)
    }

    async fn snapshot(&self) -> Result<Snapshot, LinkerError> {
        let (family, client, side) = (&self.drill.family, &self.client, self.side);
        let mut snapshot = Snapshot::default();
        for (name, topic) in family.topics(client, side).await?.topics {
            let each = topic
                .partitions
                .iter()
                .map(|one| (TopicPartition::new(&name, one.index), (one.leader, one.leader_epoch)));
            snapshot.leaders.extend(each);
        }
        if self.kind == FailureKind::Broker && client.supports(DESCRIBE_BROKERS, 0) {
            let status = brokers::describe(client, side).await?;
            snapshot.brokers =
                status.is_cluster.then(|| status.serving().map(|broker| (broker.id, broker.epoch)).collect());
        }
        snapshot.ends =
            offsets(client, side, &Vec::from_iter(snapshot.leaders.keys().cloned()), OffsetSpec::Latest)
                .await?;
        let mut names: Vec<String> = self.groups.iter().map(|group| group.name.clone()).collect();
        let planned = names.len();
        names.extend(family.plan.connector_groups());
        let failed = || LinkerError::cluster(side, "describe the groups");
        // A connector need not have a group.
        for (group, committed) in offset_fetch_groups(client, &names).await.map_err(failed())? {
            let committed = if names[..planned].contains(&group) {
                committed.map_err(failed())?
            } else {
                committed.unwrap_or_default()
            };
            snapshot
                .committed
                .extend(committed.into_iter().map(|(id, committed)| ((group.clone(), id), committed.offset)));
        }
        for (group, described) in describe_groups(client, &names).await.map_err(failed())? {
            let members = described.into_iter().flat_map(|described| described.members);
            snapshot.members.insert(group, members.map(|member| member.member_id).collect());
        }
        Ok(snapshot)
    }

    async fn observe(&self, disruption: &mut Disruption) {
        let env = self.drill.family.env();
        env.sleep(POLL).await;
        let snapshot = Box::pin(self.snapshot()).await.ok();
        disruption.observe(snapshot, env.now_ms());
    }

    /// For a group whose latest records after `since_ms` were within its budget: when its last late record
    /// had arrived.
    fn fresh_since(&self, group: &GroupPlan, since_ms: i64) -> Option<i64> {
        let (budget_ms, now_ms) = (group.freshness_budget_ms, self.drill.family.env().now_ms());
        let (mut fresh, mut late_until_ms) = (0, 0_i64);
        for trace in self.freshness.traces(&group.name) {
            match trace.total_ms(budget_ms, now_ms) {
                Some(total_ms) if total_ms > budget_ms => {
                    let seen_ms = trace.event_ms.min(trace.appended_ms).saturating_add_unsigned(total_ms);
                    // The polls of a record that still waits are a part of its time apart.
                    let is_followed =
                        trace.last().is_waiting() && now_ms.abs_diff(seen_ms) <= total_ms.max(1_000) / 4;
                    fresh = 0;
                    late_until_ms = late_until_ms.max(if is_followed { now_ms } else { seen_ms });
                }
                Some(_) if trace.appended_ms > since_ms => fresh += 1,
                _ => {}
            }
        }
        // An overdue record that still waits is late until now.
        (fresh >= FRESH_SAMPLES && late_until_ms < now_ms).then_some(late_until_ms)
    }

    async fn baseline(&self) -> Result<Disruption, LinkerError> {
        let (family, env) = (&self.drill.family, self.drill.family.env());
        let (mut disruption, began) =
            (Disruption::new(self.kind, self.snapshot().await?, env.now_ms()), env.elapsed());
        disruption.outputs = match self.kind {
            FailureKind::Connector => {
                family.topics(&self.client, self.side).await?.topics.into_keys().collect()
            }
            FailureKind::Processor => self.groups.iter().flat_map(|group| group.writes.clone()).collect(),
            FailureKind::Broker | FailureKind::Consumer => Default::default(),
        };
        loop {
            self.observe(&mut disruption).await;
            let (took, stale) = (
                env.elapsed() - began,
                self.groups.iter().find(|group| self.fresh_since(group, 0).is_none()),
            );
            let is_known =
                took >= BASELINE_MIN && self.groups.iter().all(|group| disruption.knows(&group.name));
            match stale {
                None if is_known || took >= BASELINE_MAX => break,
                Some(group) if took >= BASELINE_MAX => {
                    let problem = format!(
                        "group {} is idle or exceeds its freshness budget even without a failure, so no failure was caused",
                        group.name
                    );
                    return Err(LinkerError::refused(
                        problem,
                        format!(
                            "run the drill when `towpath freshness {}` shows samples within the budget",
                            family.name()
                        ),
                    ));
                }
                _ => {}
            }
        }
        disruption.arm();
        Ok(disruption)
    }

    /// Runs the failure's programs while it watches. Once the first program has started, the second one
    /// always runs.
    async fn cause(&self, failure: &FailureConfig, disruption: Disruption) -> Result<Recovered, LinkerError> {
        let (family, operation, env) = (&self.drill.family, &*self.drill.operation, self.drill.family.env());
        let (leftovers, name) = (&family.leftovers, self.drill.options.run.as_deref().unwrap_or_default());
        if !failure.restore.is_empty() {
            leftovers.note_failure(family.name(), name).await?;
        }
        let (began_ms, (restored, restored_ms)) = (env.now_ms(), tokio::sync::watch::channel(None));
        let programs = async {
            operation.step(None, format!("causing the {} failure with {}", self.kind, failure.command[0]));
            self.in_progress.begin_failure();
            let caused = run(&failure.command).await;
            if caused.is_ok() && !failure.restore.is_empty() {
                let outage = async {
                    env.sleep(Duration::from_millis(failure.restore_after_ms.unwrap_or(0))).await;
                    Ok(())
                };
                // An abort only shortens the outage.
                let _ = family.interruptible(operation, outage).await;
            }
            if let Some(program) = failure.restore.first() {
                operation.step(None, format!("restoring with {program}"));
                leftovers.restore(family.name(), name, &family.config).await?;
            }
            restored.send_replace(Some(env.now_ms()));
            caused
        };
        let watching =
            family.interruptible(operation, self.until_recovered(disruption, Some((began_ms, restored_ms))));
        tokio::pin!(programs, watching);
        tokio::select! {
            ran = &mut programs => {
                ran?;
                watching.await
            }
            recovered = &mut watching => programs.await.and(recovered),
        }
    }

    /// `caused` is the time at which the failure's first program started, and the time at which its programs
    /// have ended.
    async fn until_recovered(
        &self,
        mut disruption: Disruption,
        caused: Option<(i64, tokio::sync::watch::Receiver<Option<i64>>)>,
    ) -> Result<Recovered, LinkerError> {
        let (plan, env, operation) =
            (&self.drill.family.plan, self.drill.family.env(), &self.drill.operation);
        let samples_ms = plan.freshness.interval_ms.saturating_mul(10 * self.groups.len().div_ceil(4) as u64);
        let wait_ms =
            plan.readiness.recovery_ms_max.saturating_mul(BUDGETS_TO_WAIT).saturating_add(samples_ms);
        let (armed_ms, mut detected_ms) = (env.now_ms(), None);
        loop {
            self.observe(&mut disruption).await;
            let now_ms = env.now_ms();
            let restored_ms =
                caused.as_ref().map_or(Some(armed_ms), |(_, restored_ms)| *restored_ms.borrow());
            let Some((sign, sign_ms)) = &disruption.sign else {
                let limit_ms = if caused.is_some() {
                    wait_ms.min(60_000)
                } else {
                    self.drill.duration(WAIT_FOR_FAILURE).as_millis() as u64
                };
                if restored_ms.is_some_and(|since_ms| now_ms >= since_ms.saturating_add_unsigned(limit_ms)) {
                    let problem = format!(
                        "no {} failure was observed on the {}, where the groups consume",
                        self.kind, self.side
                    );
                    return Err(LinkerError::refused(
                        problem,
                        "no result was recorded; fail a component that the family uses, for at least a few seconds",
                    ));
                }
                continue;
            };
            let began_ms = caused.as_ref().map_or(*sign_ms, |(began_ms, _)| *began_ms);
            let detected_ms = *detected_ms.get_or_insert_with(|| {
                self.in_progress.begin_failure();
                operation.step(None, format!("{sign}; waiting for the recovery"));
                now_ms
            });
            let Some(since_ms) = restored_ms.map(|restored_ms| restored_ms.max(detected_ms)) else {
                continue;
            };
            let late_until = self
                .groups
                .iter()
                .map(|group| self.fresh_since(group, since_ms.max(disruption.disturbed_ms)))
                .collect::<Option<Vec<i64>>>();
            let late_until_ms = late_until
                .filter(|_| disruption.is_calm_since(since_ms))
                .and_then(|each| each.into_iter().max());
            let since_failure = |at_ms: i64| u64::try_from(at_ms - began_ms).unwrap_or(0);
            let recovery_ms =
                late_until_ms.map(|late_until_ms| since_failure(late_until_ms.max(disruption.disturbed_ms)));
            if recovery_ms.is_some() || now_ms >= since_ms.saturating_add_unsigned(wait_ms) {
                return Ok(Recovered { disruption, began_ms, recovery_ms, waited_ms: since_failure(now_ms) });
            }
        }
    }

    async fn measurement(
        &self,
        Recovered { disruption, recovery_ms, waited_ms, .. }: Recovered,
    ) -> Result<Measurement, LinkerError> {
        let (family, gap_ms) = (&self.drill.family, disruption.gap_ms as u64);
        let new =
            |observed: String| Measurement::new(Check::Recovery, Some(self.side), observed).about(self.kind);
        let measurement = match recovery_ms {
            Some(ms) => new(format!("recovered in {}", format_rounded(ms))).with_value(ms),
            None => new(format!("not recovered in {}", format_rounded(waited_ms))).lacking(Shortfall::fail(
                "commits or freshness did not return to normal",
                format!(
                    "restore the {}; `towpath freshness {}` shows the late stage",
                    self.kind,
                    family.name()
                ),
            )),
        };
        let gap = if gap_ms == 0 {
            "no stall was longer than usual".to_owned()
        } else {
            format!("the longest stall was {}", format_rounded(gap_ms))
        };
        let graceful = disruption.was_graceful().then(|| {
            Shortfall::unknown(
                "a member left its group before any partition had stalled, which cannot be distinguished from a scale-down",
                "run the drill again, and stop all members of the group, or kill one that commits several times per session.timeout.ms",
            )
        });
        let measurement = measurement
            .lacking(graceful)
            .with_figures([("gap_ms", gap_ms), ("groups", self.groups.len() as u64)])
            .with_details(disruption.sign.map(|(sign, _)| sign).into_iter().chain([gap]));
        let Some(running) = family.running() else {
            return Ok(measurement.with_details([
                "the family is completed, so there is no second side to compare".to_owned(),
            ]));
        };
        let compare = format!("towpath diff {}", family.name());
        Ok(match running.compare_all_partitions(false, &self.drill.operation).await {
            Ok(report) if report.verdict == Verdict::Pass => measurement.with_details([format!(
                "both sides are equal in {}",
                format_count(report.records, "record")
            )]),
            Ok(report) if report.differences > 0 => measurement.lacking(Shortfall::fail(
                format!("the sides have {}", format_count(report.differences, "difference")),
                compare,
            )),
            Ok(_) => {
                measurement.lacking(Shortfall::unknown("the sides could not be compared to the end", compare))
            }
            Err(error) => measurement.lacking(Shortfall::unknown(
                format!("the sides could not be compared: {}", error.problem().message),
                compare,
            )),
        })
    }
}

/// Runs a program of the service configuration. Its output goes to the service's log; its arguments may be
/// secret.
pub(super) async fn run(command: &[String]) -> Result<(), LinkerError> {
    let Some((program, arguments)) = command.split_first() else { return Ok(()) };
    let mut process = tokio::process::Command::new(program);
    process.args(arguments).stdin(Stdio::null()).stdout(std::io::stderr()).kill_on_drop(true);
    let problem = match tokio::time::timeout(PROGRAM_TIMEOUT, process.status()).await {
        Ok(Ok(status)) if status.success() => return Ok(()),
        Ok(Ok(status)) => format!("{program} ended with {status}"),
        Ok(Err(error)) => format!("cannot run {program}: {error}"),
        Err(_) => format!("{program} did not end within a minute, and was killed"),
    };
    Err(LinkerError::refused(
        problem,
        "check the component's state by hand; the service's log has the program's output",
    ))
}
