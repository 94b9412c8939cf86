//! Exports freshness to Prometheus: histograms of the sampled records, and gauges of the current window.

use prometheus::{GaugeVec, HistogramOpts, HistogramVec, IntGaugeVec, Opts, Registry};
use towpath_api::FamilyFreshness;
use towpath_plans::Plan;
use towpath_plans::model::GroupPlan;
use towpath_plans::readiness::FreshnessStage;
use towpath_plans::readiness::freshness::{Timeliness, Trace, between};

const BUCKETS: [f64; 15] =
    [0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0, 30.0, 60.0, 300.0, 900.0, 3_600.0];

/// Registered once for all families. Cheap to clone.
#[derive(Clone)]
pub(crate) struct FreshnessMetrics {
    total: HistogramVec,
    stages: HistogramVec,
    p99: GaugeVec,
    budget: GaugeVec,
    problems: IntGaugeVec,
}

impl FreshnessMetrics {
    pub fn register(registry: &Registry) -> prometheus::Result<FreshnessMetrics> {
        let opts = |name: &str, help: &str| Opts::new(format!("towpath_linker_{name}"), help);
        let histogram = |name: &str, help: &str, labels: &[&str]| {
            HistogramVec::new(HistogramOpts::from(opts(name, help)).buckets(BUCKETS.into()), labels)
        };
        let gauge = |name: &str, help: &str| GaugeVec::new(opts(name, help), &["family", "group"]);
        let metrics = FreshnessMetrics {
            total: histogram(
                "freshness_seconds",
                "Time from the event of a sampled record to the group's last stage",
                &["family", "group"],
            )?,
            stages: histogram(
                "freshness_stage_seconds",
                "Time that one stage added for a sampled record: append, mirror, commit, feature_store or ranker",
                &["family", "group", "stage"],
            )?,
            p99: gauge(
                "freshness_p99_seconds",
                "99th percentile of the group's freshness within freshness.window, including records that are overdue; 0 without samples",
            )?,
            budget: gauge("freshness_budget_seconds", "The group's freshness_budget")?,
            problems: IntGaugeVec::new(
                opts(
                    "freshness_problems",
                    "Number of stages whose freshness cannot be measured, for example because a probe is unreachable",
                ),
                &["family"],
            )?,
        };
        registry.register(Box::new(metrics.total.clone()))?;
        registry.register(Box::new(metrics.stages.clone()))?;
        registry.register(Box::new(metrics.p99.clone()))?;
        registry.register(Box::new(metrics.budget.clone()))?;
        registry.register(Box::new(metrics.problems.clone()))?;
        Ok(metrics)
    }

    /// Counts a trace that has ended.
    pub(super) fn observe(&self, family: &str, group: &GroupPlan, trace: &Trace, now_ms: i64) {
        let name = group.name.as_str();
        let Some(timing) = trace.timing(group.freshness_budget_ms, now_ms) else { return };
        if timing.timeliness == Timeliness::Unobserved {
            return;
        }
        for stage in FreshnessStage::ALL {
            let mut added_ms = timing.added_by(stage);
            if stage == FreshnessStage::Mirror {
                added_ms = added_ms.or(trace.mirrored.by_ms().map(|at_ms| between(trace.appended_ms, at_ms)));
            }
            if let Some(added_ms) = added_ms {
                self.stages.with_label_values(&[family, name, stage.as_str()]).observe(seconds(added_ms));
            }
        }
        self.total.with_label_values(&[family, name]).observe(seconds(timing.total_ms));
    }

    pub(super) fn publish(&self, plan: &Plan, report: &FamilyFreshness) {
        for sides in report.groups.chunk_by(|one, next| one.group == next.group) {
            let labels = [&report.family, &sides[0].group];
            let p99_ms = sides.iter().filter_map(|side| Some(side.total?.p99_ms)).max();
            self.p99.with_label_values(&labels).set(seconds(p99_ms.unwrap_or(0)));
            if let Some(budget_ms) = plan.group(&sides[0].group).and_then(GroupPlan::freshness_budget) {
                self.budget.with_label_values(&labels).set(seconds(budget_ms));
            }
        }
        self.problems.with_label_values(&[&report.family]).set(report.problems.len() as i64);
    }

    /// Series that were never set cannot be removed, which is no error here.
    pub(super) fn remove(&self, plan: &Plan) {
        let family = plan.family.as_str();
        let _ = self.problems.remove_label_values(&[family]);
        for group in &plan.groups {
            let group = group.name.as_str();
            let _ = self.total.remove_label_values(&[family, group]);
            let _ = self.p99.remove_label_values(&[family, group]);
            let _ = self.budget.remove_label_values(&[family, group]);
            for stage in FreshnessStage::ALL {
                let _ = self.stages.remove_label_values(&[family, group, stage.as_str()]);
            }
        }
    }
}

fn seconds(ms: u64) -> f64 {
    ms as f64 / 1_000.0
}
