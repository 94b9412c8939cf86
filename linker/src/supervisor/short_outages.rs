//! Records in the evidence the outages of a cluster that end before they raise an alarm, and those of single
//! brokers, which raise none.

use std::time::Duration;

use towpath_env::Env;
use towpath_plans::alarms::{Alarm, AlarmKind, Severity};
use towpath_plans::evidence::Body;
use towpath_plans::model::format_rounded;

use crate::family::Families;

/// A cluster may cause this many entries at once, and then one per [`ENTRY_EVERY`].
const ENTRIES_AT_ONCE: u32 = 5;
const ENTRY_EVERY: Duration = Duration::from_secs(600);
/// The store may have failed together with the cluster.
const WRITE_ATTEMPTS: usize = 60;
const WRITE_AGAIN: Duration = Duration::from_secs(5);

/// The part of a cluster that was down.
#[derive(Clone, Copy)]
pub(super) enum Extent {
    Cluster,
    Broker,
}

/// The short outages of one cluster. While the cluster flaps, several of them share an entry.
pub(super) struct ShortOutages {
    extent: Extent,
    unrecorded: Option<Unrecorded>,
    /// When the earlier entries no longer count against the limit, on the monotonic clock.
    limited_until: Duration,
}

struct Unrecorded {
    count: u64,
    since_ms: i64,
    until_ms: i64,
    longest_ms: u64,
}

impl ShortOutages {
    pub fn new(extent: Extent) -> ShortOutages {
        ShortOutages { extent, unrecorded: None, limited_until: Duration::ZERO }
    }

    /// The times are those of the responses before and after the outage.
    pub fn add(&mut self, since_ms: i64, until_ms: i64) {
        let all = self.unrecorded.get_or_insert(Unrecorded { count: 0, since_ms, until_ms, longest_ms: 0 });
        all.count += 1;
        all.until_ms = until_ms;
        all.longest_ms = all.longest_ms.max(until_ms.abs_diff(since_ms));
    }

    /// The entry for the outages so far, if there are any and the limit allows one.
    pub fn take_entry(&mut self, cluster: &str, now: Duration) -> Option<Body> {
        if self.limited_until > now + ENTRY_EVERY * (ENTRIES_AT_ONCE - 1) {
            return None;
        }
        let entry = self.take_last_entry(cluster)?;
        self.limited_until = self.limited_until.max(now) + ENTRY_EVERY;
        Some(entry)
    }

    /// As [`ShortOutages::take_entry`], regardless of the limit.
    pub fn take_last_entry(&mut self, cluster: &str) -> Option<Body> {
        let Unrecorded { count, since_ms, until_ms, longest_ms } = self.unrecorded.take()?;
        // The name keeps this entry apart from a longer outage whose end is not recorded yet.
        let (event, name) = match self.extent {
            Extent::Cluster => (format!("{cluster} did not respond to the linking service"), "short"),
            Extent::Broker => (format!("a broker was missing from the metadata of {cluster}"), "broker"),
        };
        let times = if count == 1 { String::new() } else { format!(" {count} times, each") };
        let cause = format!(
            "{event}{times} for up to {}; this can delay the mirror, and the cluster's producers and consumers",
            format_rounded(longest_ms)
        );
        let alarm = Alarm::new(AlarmKind::ClusterUnreachable, cause, "check the logs of the brokers");
        let mut alarm = alarm.of_cluster(cluster).named(name).since(since_ms);
        if matches!(self.extent, Extent::Broker) {
            alarm.severity = Severity::Notice;
        }
        Some(Body::Alarm {
            sentence: alarm.to_string(),
            since_ms,
            until_ms: Some(until_ms),
            alarm: Some(Box::new(alarm)),
        })
    }
}

/// Writes the entry for each of the families in `names`. A family that is starting gets it when it runs.
pub(super) async fn record(families: Families, env: Env, mut names: Vec<String>, entry: Body) {
    for _ in 0..WRITE_ATTEMPTS {
        let mut unwritten = Vec::new();
        for name in names {
            let is_written = match families.find(&name) {
                Some(running) => running.link.ledger.record_signed(None, vec![entry.clone()]).await.is_ok(),
                None => false,
            };
            if !is_written && families.contains(&name) {
                unwritten.push(name);
            }
        }
        names = unwritten;
        if names.is_empty() {
            return;
        }
        env.sleep(WRITE_AGAIN).await;
    }
    tracing::info!(families = names.len(), "cannot record a short outage in the evidence");
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_of_a_few_outages_has_an_entry_and_those_of_a_flapping_cluster_share_one() {
        let (mut outages, mut sentences) = (ShortOutages::new(Extent::Cluster), Vec::new());
        for second in (0..=600_i64).step_by(10) {
            outages.add(second * 1_000 - 5_000, second * 1_000);
            let now = Duration::from_secs(second.unsigned_abs());
            if let Some(Body::Alarm { sentence, .. }) = outages.take_entry("legacy", now) {
                sentences.push(sentence);
            }
        }
        assert_eq!(sentences.len(), 6, "{sentences:#?}");
        assert!(sentences[4].starts_with("legacy did not respond to the linking service for up to 5.0 s"));
        assert!(sentences[5].contains(" 56 times, each for up to 5.0 s"), "{}", sentences[5]);
        assert_eq!(outages.take_entry("legacy", Duration::from_secs(86_400)), None);
    }

    #[test]
    fn a_stopping_service_gets_the_entry_that_the_limit_has_delayed() {
        let mut outages = ShortOutages::new(Extent::Broker);
        for _ in 0..=ENTRIES_AT_ONCE {
            outages.add(0, 9_000);
            outages.take_entry("legacy", Duration::ZERO);
        }
        let Some(Body::Alarm { sentence, .. }) = outages.take_last_entry("legacy") else {
            panic!("no entry")
        };
        assert!(sentence.starts_with("a broker was missing from the metadata of legacy for up to 9.0 s"));
    }
}
