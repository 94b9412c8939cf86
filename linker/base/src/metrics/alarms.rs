//! The Prometheus gauge of the active alarms.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use parking_lot::Mutex;
use prometheus::{IntGaugeVec, Opts, Registry};
use towpath_plans::alarms::Alarm;

/// Counts the alarms of one family, or of the service. A kind has a series only while it has an alarm, so that
/// a large estate does not export every kind for every family.
#[derive(Clone, Debug)]
pub struct AlarmGauge {
    gauge: IntGaugeVec,
    /// The kind and the severity of each exported series.
    exported: Arc<Mutex<BTreeSet<[&'static str; 2]>>>,
}

impl AlarmGauge {
    /// `family` is empty for the alarms of the whole service.
    ///
    /// # Errors
    /// The family's gauge is registered already.
    pub fn register(registry: &Registry, family: &str) -> prometheus::Result<AlarmGauge> {
        let opts = Opts::new(
            "towpath_linker_alarms",
            "Number of active alarms of this kind; the family is empty for alarms of the whole service",
        );
        let gauge = IntGaugeVec::new(opts.const_label("family", family), &["kind", "severity"])?;
        registry.register(Box::new(gauge.clone()))?;
        Ok(AlarmGauge { gauge, exported: Arc::default() })
    }

    pub fn observe(&self, alarms: &[Alarm]) {
        let mut counts: BTreeMap<[&'static str; 2], i64> = BTreeMap::new();
        for alarm in alarms {
            *counts.entry([alarm.kind.spec().name, alarm.severity.name()]).or_default() += 1;
        }
        let mut exported = self.exported.lock();
        for ended in exported.iter().filter(|labels| !counts.contains_key(*labels)) {
            // Only a series that does not exist cannot be removed.
            let _ = self.gauge.remove_label_values(ended);
        }
        for (labels, count) in &counts {
            self.gauge.with_label_values(labels).set(*count);
        }
        *exported = counts.into_keys().collect();
    }
}

#[cfg(test)]
mod tests {
    use prometheus::TextEncoder;
    use towpath_plans::alarms::AlarmKind;

    use super::*;

    #[test]
    fn a_kind_has_a_series_only_while_it_has_alarms() {
        let registry = Registry::new();
        let exported = || TextEncoder::new().encode_to_string(&registry.gather()).unwrap();
        let family = AlarmGauge::register(&registry, "views").unwrap();
        let service = AlarmGauge::register(&registry, "").unwrap();
        let stopped = |group: &str| Alarm::new(AlarmKind::GroupStopped, "", "").of_group(group);
        family.observe(&[stopped("1-eu"), stopped("2-us")]);
        service.observe(&[Alarm::new(AlarmKind::Overload, "", "")]);
        assert!(exported().contains(r#"{family="views",kind="group_stopped",severity="critical"} 2"#));
        family.observe(&[]);
        assert!(!exported().contains("views") && exported().contains(r#"kind="overload""#));
    }
}
