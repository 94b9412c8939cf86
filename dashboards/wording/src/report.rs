//! Builds the content of the report from the entries of a bundle.

use std::collections::{BTreeMap, BTreeSet};

use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;
use towpath_dashboards::quantity::{At, Count};
use towpath_dashboards::report::{
    Account, Chain, Cluster, Group, Key, Note, Partition, PlanInForce, ReportModel, Request, Sample, Tone,
    Topic, Uncompared,
};
use towpath_plans::Side;
use towpath_plans::diff::{DifferenceCounts, OffsetClasses};
use towpath_plans::evidence::{
    Accounts, Body, ClusterIdentity, DifferenceSample, Entry, Line, PartitionCompared, RangeCompared,
    Signatures, UncomparedRange, Verified, WorkerIdentity,
};
use towpath_plans::gates::Verdict;
use towpath_plans::readiness::Measurements;
use towpath_plans::transition::GroupState;

use super::alarm_rows::{AlarmList, AlarmRows};
use super::decisions::Decisions;
use super::entry_kinds::{EntryKinds, Treatment, kind_of};
use super::failed_checks::FailedChecks;
use super::freshness::Histories;
use super::moves::Moves;
use super::restarts::Restarts;
use super::scorecard::has_requested_checks;
use super::sentence;
use super::summary::{Summary, add_findings};
use super::table::TableSummary;
use super::tally::Tally;

/// A result of the diff that is older than this at the export does not cover the bundle's present.
const CURRENT_MS: i64 = 10_000;

/// The report of a bundle that was verified, as one HTML page.
pub fn report(bundle: &str, verified: &Verified) -> String {
    towpath_dashboards::render(&report_model(bundle, verified))
}

pub fn report_model(bundle: &str, verified: &Verified) -> ReportModel {
    let mut builder = ReportBuilder::default();
    // The first line is the header, and what was verified parses.
    for entry in bundle.lines().skip(1).filter_map(|line| Line::parse(line).ok()?.entry().ok()) {
        builder.take(&entry);
    }
    builder.finish(verified)
}

/// What has been read so far.
#[derive(Default)]
pub struct ReportBuilder {
    model: ReportModel,
    moves: Moves,
    /// The latest results of the diff: a later one replaces those whose partitions it all covers.
    verdicts: Vec<DiffResult>,
    begun: bool,
    /// When `complete` read the end offsets for the last comparison.
    ended_at: Option<At>,
    producers: Option<(Side, At)>,
    alarms: AlarmRows,
    restarts: Restarts,
    failed_checks: FailedChecks,
    decisions: Decisions,
    entry_kinds: EntryKinds,
    measurements: Measurements,
    freshness: Histories,
    tally: Tally,
    accounts: Accounts,
    /// The number of offsets before the plan's start, by topic.
    omitted: BTreeMap<String, u64>,
    table: TableSummary,
}

/// One verdict of the diff.
struct DiffResult {
    at: At,
    partitions: BTreeSet<(String, i32)>,
    verdict: Verdict,
    counts: DifferenceCounts,
    samples: Vec<Sample>,
}

impl ReportBuilder {
    pub fn take(&mut self, entry: &Entry) {
        let at = At(entry.at_ms().unwrap_or_default());
        if !std::mem::replace(&mut self.begun, true) {
            self.model.from = at;
        }
        self.model.to = at;
        self.moves.take(entry, at);
        self.freshness.take(&entry.body, at, &self.measurements);
        self.measurements.follow(entry);
        self.alarms.take(entry, at);
        self.restarts.take(&entry.body, at);
        self.failed_checks.take(entry, at, &self.measurements);
        self.decisions.take(entry, at);
        self.entry_kinds.take(&entry.body);
        self.tally.take(&entry.body);
        self.accounts.follow(&entry.body);
        match &entry.body {
            Body::Opened { key, clusters } => {
                self.key(entry, key.to_string(), "the first key of the chain", Tone::Plain);
                self.clusters(clusters, entry, at);
            }
            Body::ClustersSeen { clusters } => self.clusters(clusters, entry, at),
            Body::KeyRotated { key, .. } => {
                self.key(entry, key.to_string(), "the previous key signed the rotation", Tone::Plain);
            }
            Body::KeyReplaced { key, .. } => {
                self.key(
                    entry,
                    key.to_string(),
                    "the previous key was lost and did not sign the rotation",
                    Tone::Caution,
                );
            }
            Body::PlanAdopted { plan_hash, .. } | Body::PlanAmended { plan_hash, .. } => {
                self.model.plans.push(PlanInForce { at, hash: plan_hash.to_string(), entry: entry.sequence });
            }
            Body::TopicLinked { .. } => self.topic(&entry.body),
            Body::HistoryOmitted(omitted) => {
                self.omitted.insert(omitted.topic.clone(), omitted.offsets());
            }
            Body::RangesCompared { ranges, workers } => {
                self.ranges(ranges);
                self.workers(workers);
            }
            Body::DiffVerdict { verdict, partitions, counts, samples, workers } => {
                self.workers(workers);
                self.partitions(partitions);
                let partitions: BTreeSet<_> =
                    partitions.iter().map(|at| (at.topic.clone(), at.partition)).collect();
                self.verdicts.retain(|earlier| !earlier.partitions.is_subset(&partitions));
                let samples = samples.iter().map(sample).collect();
                self.verdicts.push(DiffResult {
                    at,
                    partitions,
                    verdict: *verdict,
                    counts: *counts,
                    samples,
                });
            }
            Body::ComparisonEnded { ends_ms, uncompared } => {
                self.ended_at = Some(At(*ends_ms));
                self.model.compared.uncompared = uncompared.iter().map(uncompared_row).collect();
            }
            Body::Requested { verb, group, dry_run, reason, accepted, .. } => {
                let what = sentence::request(verb, group.as_deref(), *dry_run, accepted);
                let request = asked(entry, at, what, reason);
                self.moves.asked(verb, group.as_deref(), &request);
                self.model.requests.push(request);
            }
            Body::GroupChanged { group, to, because, at_ms, .. } => {
                self.group(group, *to, because, At(*at_ms));
            }
            Body::Table(event) => {
                self.model.is_table = true;
                self.table.take(event);
            }
            Body::ProducersChanged { side, because, .. } if because.is_empty() => {
                self.producers = Some((*side, at));
            }
            _ => {}
        }
        if kind_of(&entry.body).1 == Treatment::Noted {
            self.note(entry, at);
        }
    }

    fn note(&mut self, entry: &Entry, at: At) {
        let sentence = sentence::of(&entry.body);
        self.model.notes.push(Note { at, sentence, entry: entry.sequence });
    }

    fn key(&mut self, entry: &Entry, key: String, how: &str, tone: Tone) {
        let how = format!("from entry {}: {how}", entry.sequence);
        self.model.chain.keys.push(Key { entry: entry.sequence, key, how, tone });
    }

    fn clusters(&mut self, clusters: &[ClusterIdentity], entry: &Entry, at: At) {
        let seen: Vec<Cluster> = clusters
            .iter()
            .map(|c| Cluster { side: sentence::side(c.side), name: c.name.clone(), id: c.cluster_id.clone() })
            .collect();
        for (before, now) in self.model.clusters.iter().zip(&seen).filter(|(before, now)| before.id != now.id)
        {
            let sentence = format!(
                "the {} was cluster {} and is now cluster {}: earlier entries refer to a different cluster",
                now.side, before.id, now.id
            );
            self.alarms.add_fault(at, sentence, entry.sequence);
        }
        self.model.clusters = seen;
    }

    fn topic(&mut self, body: &Body) {
        let Body::TopicLinked { topic, source_topic_id, target_topic_id, partitions, config_differences } =
            body
        else {
            return;
        };
        self.omitted.remove(topic);
        self.model.topics.retain(|known| known.name != *topic);
        self.model.topics.push(Topic {
            name: topic.clone(),
            partitions: Count(i64::from(*partitions)),
            source_id: source_topic_id.clone(),
            target_id: target_topic_id.clone(),
            config_differences: config_differences.clone(),
        });
    }

    fn ranges(&mut self, ranges: &[RangeCompared]) {
        let compared = &mut self.model.compared;
        compared.ranges.0 += ranges.len() as i64;
        compared.ranges_equal.0 += ranges.iter().filter(|range| sentence::is_equal(range)).count() as i64;
    }

    fn workers(&mut self, workers: &[WorkerIdentity]) {
        let known = &mut self.model.compared.workers;
        for WorkerIdentity { name, principal } in workers {
            let worker = format!("{name} (principal {principal})");
            if let Err(index) = known.binary_search(&worker) {
                known.insert(index, worker);
            }
        }
    }

    /// The latest result of a partition counts.
    fn partitions(&mut self, partitions: &[PartitionCompared]) {
        for partition in partitions {
            let row = Partition {
                name: format!("{}-{}", partition.topic, partition.partition),
                from: Count(partition.from),
                through: Count(partition.through),
                records: Count(partition.records as i64),
                at: At(partition.at_ms),
            };
            let known = &mut self.model.compared.partitions;
            match known.iter_mut().find(|known| known.name == row.name) {
                Some(known) => *known = row,
                None => known.push(row),
            }
        }
    }

    fn account_rows(&mut self) {
        let Some(sums) = self.accounts.sums() else { return };
        let compared = &mut self.model.compared;
        compared.sums =
            vec![account_row("source".into(), &sums.source), account_row("target".into(), &sums.target)];
        for (partition, account) in self.accounts.partitions() {
            for (side, offsets) in account.sides() {
                let name = format!("{partition}, {side}, from {}", Count(offsets.from));
                compared.accounts.push(account_row(name, &offsets.classes));
            }
        }
    }

    /// The worst of the latest results, with the sum of their differences.
    fn verdict(&mut self) -> Option<(Verdict, DifferenceCounts)> {
        let mut counts = DifferenceCounts::default();
        let worst = self.verdicts.iter().map(|word| word.verdict).max()?;
        for word in &mut self.verdicts {
            counts.merge(&word.counts);
            self.model.compared.samples.append(&mut word.samples);
        }
        self.model.compared.differences = sentence::kinds(&counts);
        Some((worst, counts))
    }

    fn group(&mut self, name: &str, state: GroupState, because: &str, since: At) {
        let tone = match state {
            GroupState::OnTarget | GroupState::Completed => Tone::Good,
            GroupState::OnSource | GroupState::Cancelled => Tone::Plain,
            _ => Tone::Caution,
        };
        let (name, because) = (name.to_owned(), because.to_owned());
        let row = Group { name, tone, stands: sentence::state(state).into(), since, because };
        match self.model.groups.iter_mut().find(|known| known.name == row.name) {
            Some(known) => *known = row,
            None => self.model.groups.push(row),
        }
    }

    /// The complete model, with its summary.
    pub fn finish(mut self, verified: &Verified) -> ReportModel {
        let header = &verified.header;
        let compared = self.verdict();
        let shows_differences = matches!(compared, Some((Verdict::Fail, _)));
        let AlarmList { rows, counts } = std::mem::take(&mut self.alarms).finish(shows_differences);
        self.model.alarms = rows;
        self.model.family = header.family.clone();
        let chain = std::mem::take(&mut self.model.chain);
        let (tone, verdict) = signatures(verified);
        self.model.chain = Chain {
            tone,
            verdict,
            entries: Count(header.entries as i64),
            head: header.head.to_string(),
            keys: chain.keys,
            exported_at: header.exported_at.clone(),
            software: header.software.clone(),
        };
        let exported = OffsetDateTime::parse(&header.exported_at, &Rfc3339).ok();
        let at_ms = exported.map_or(0, |at| at.unix_timestamp() * 1_000).max(self.model.to.0);
        let measured_plan = self.measurements.plan().filter(|_| !self.measurements.is_empty());
        let has_chosen_scorecard = measured_plan.is_some_and(|plan| plan.has_scorecard());
        let scorecard = measured_plan.map(|plan| self.measurements.scorecard(plan, at_ms));
        self.model.findings = std::mem::take(&mut self.failed_checks).finish(scorecard.as_ref());
        self.model.findings.extend(std::mem::take(&mut self.decisions).finish());
        self.model.findings.sort_by_key(|finding| (finding.kind, finding.entry));
        self.model.entry_kinds = self.entry_kinds.rows(self.model.is_table);
        if self.model.is_table {
            (self.model.verdict, self.model.tiles) = (self.table.verdict(&self.model), self.table.tiles());
            add_findings(&mut self.model.verdict, &self.model.findings, None);
            return self.model;
        }
        self.account_rows();
        self.model.freshness = self.freshness.charts(&self.measurements, self.model.to);
        self.model.moves = self.moves.finished();
        // A move compares only the topics of its group.
        let covers_all = self.model.compared.partitions.len() as i64
            >= self.model.topics.iter().map(|topic| topic.partitions.0).sum::<i64>();
        let is_recent = |result: &DiffResult| {
            at_ms - result.at.0 <= CURRENT_MS && result.verdict != Verdict::Inconclusive
        };
        let is_current = compared.is_some() && covers_all && self.verdicts.iter().all(is_recent);
        let scorecard = scorecard.filter(|scorecard| has_chosen_scorecard || has_requested_checks(scorecard));
        self.model.scorecard = scorecard.as_ref().map(super::scorecard::model);
        let has_no_topics = self.measurements.plan().is_some_and(|plan| plan.topics.is_empty());
        let summary = Summary {
            has_no_topics,
            model: &self.model,
            diff: compared,
            is_current: is_current || has_no_topics || self.ended_at.is_some(),
            tally: &self.tally,
            accounts: &self.accounts,
            omitted: self.omitted.values().copied().fold(0, i64::saturating_add_unsigned),
            ended_at: self.ended_at,
            producers: self.producers,
            alarms: counts,
        };
        (self.model.verdict, self.model.tiles) = (summary.verdict(), summary.tiles());
        add_findings(&mut self.model.verdict, &self.model.findings, scorecard.as_ref());
        self.model.verdict.because.extend(self.restarts.sentence());
        let over_budget = self.freshness.over_budget(&self.measurements, self.model.to);
        self.model.verdict.because.extend(over_budget);
        self.model.verdict.because.extend(self.freshness.unobserved(&self.measurements, self.model.to));
        self.model
    }
}

fn account_row(name: String, classes: &OffsetClasses) -> Account {
    // The names are ASCII and not empty.
    let column = |(class, count): (&str, u64)| (class[..1].to_uppercase() + &class[1..], Count(count as i64));
    Account { name, total: Count(classes.total() as i64), classes: classes.named().map(column).into() }
}

fn uncompared_row(range: &UncomparedRange) -> Uncompared {
    Uncompared {
        name: format!("{}-{}", range.topic, range.partition),
        side: sentence::side(range.side),
        from: Count(range.from),
        to: Count(range.to),
        reason: range.reason.clone(),
    }
}

fn sample(sample: &DifferenceSample) -> Sample {
    Sample {
        place: format!("{}-{}@{}", sample.topic, sample.partition, sample.offset),
        sentence: sample.sentence.clone(),
        key: sample.key.clone(),
    }
}

fn asked(entry: &Entry, at: At, what: String, reason: &str) -> Request {
    let actor = sentence::requester(entry.actor.as_ref());
    Request { at, actor, what, reason: reason.to_owned(), entry: entry.sequence }
}

fn signatures(verified: &Verified) -> (Tone, String) {
    let all = verified.header.entries;
    match verified.signatures {
        Signatures::Trusted { .. } if verified.is_trusted() => {
            (Tone::Good, "verified: every entry is signed by the pinned key".into())
        }
        Signatures::Trusted { entries } => {
            (Tone::Bad, format!("the pinned key covers only the first {entries} of {all} entries"))
        }
        Signatures::SignerUnknown { .. } => (
            Tone::Caution,
            "consistent, signer unknown: no key was pinned when this report was generated".into(),
        ),
        Signatures::Unsigned => (Tone::Bad, "consistent, but not signed".into()),
    }
}
