//! Records the beginning and the end of a family's alarms and outages in the evidence.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;
use towpath_plans::evidence::{Body, PseudonymKind};

use crate::family::Running;
use crate::status::alarms_for_evidence;

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// An alarm that returns within this time has not ended. This limits the entries of a flapping alarm.
const ENDED_AFTER_MS: i64 = 60_000;
/// The time for the last write when the family stops.
const LAST_WRITE_MAX: Duration = Duration::from_secs(2);
/// Entries that wait for the store; further entries are dropped.
const UNWRITTEN_MAX: usize = 1_000;

/// Runs until `stop`. Polling does not wait for writing, so an outage of the store is recorded when the store
/// has returned.
pub(super) async fn run(running: Arc<Running>, stop: CancellationToken) {
    let (link, history) = (&running.link, Mutex::new(AlarmHistory::default()));
    let poll = async {
        while stop.run_until_cancelled(link.env.sleep(POLL_INTERVAL)).await.is_some() {
            let pseudonym = |host: &str| link.ledger.pseudonym(PseudonymKind::Host, host.as_bytes());
            let alarms = alarms_for_evidence(&running);
            history
                .lock()
                .observe(alarms.iter().map(|alarm| without_hosts(alarm, pseudonym)), link.env.now_ms());
        }
        link.env.sleep(LAST_WRITE_MAX).await;
    };
    let write = async {
        loop {
            let is_last = stop.run_until_cancelled(link.env.sleep(POLL_INTERVAL)).await.is_none();
            if is_last {
                history.lock().end_absent(i64::MAX);
            }
            let entries = history.lock().unwritten.clone();
            let count = entries.len();
            if count > 0 {
                match link.ledger.record_signed(None, entries).await {
                    Ok(()) => drop(history.lock().unwritten.drain(..count)),
                    Err(error) => tracing::debug!(family = link.family(), %error, "cannot record alarms yet"),
                }
            }
            if is_last {
                return;
            }
        }
    };
    tokio::select! {
        () = poll => {}
        () = write => {}
    }
}

#[derive(Default)]
struct AlarmHistory {
    /// By their text without numbers, which change while an alarm lasts.
    active: BTreeMap<String, Active>,
    unwritten: Vec<Body>,
}

struct Active {
    sentence: String,
    since_ms: i64,
    absent_since_ms: Option<i64>,
}

impl AlarmHistory {
    fn observe(&mut self, alarms: impl Iterator<Item = String>, now_ms: i64) {
        let alarms: BTreeMap<String, String> = alarms.map(|alarm| (without_numbers(&alarm), alarm)).collect();
        for (key, active) in &mut self.active {
            active.absent_since_ms =
                (!alarms.contains_key(key)).then(|| active.absent_since_ms.unwrap_or(now_ms));
        }
        for (key, sentence) in alarms {
            self.active.entry(key).or_insert_with(|| {
                self.unwritten.push(Body::Alarm {
                    sentence: sentence.clone(),
                    since_ms: now_ms,
                    until_ms: None,
                });
                Active { sentence, since_ms: now_ms, absent_since_ms: None }
            });
        }
        self.end_absent(now_ms - ENDED_AFTER_MS);
    }

    /// Ends the alarms that have been absent since `at_ms` or earlier.
    fn end_absent(&mut self, at_ms: i64) {
        self.active.retain(|_, Active { sentence, since_ms, absent_since_ms }| {
            let until_ms = absent_since_ms.filter(|absent_ms| *absent_ms <= at_ms);
            if until_ms.is_some() {
                self.unwritten.push(Body::Alarm {
                    sentence: sentence.clone(),
                    since_ms: *since_ms,
                    until_ms,
                });
            }
            until_ms.is_none()
        });
        self.unwritten.truncate(UNWRITTEN_MAX);
    }
}

/// Drops the words that begin with a digit: counts, offsets, durations and times. Names such as `views-3`
/// stay.
pub(crate) fn without_numbers(alarm: &str) -> String {
    alarm.split(' ').filter(|word| !word.starts_with(|first: char| first.is_ascii_digit())).collect()
}

/// Brokers report the host of a client as an IP address, usually after a slash. The addresses of brokers have
/// a port, and stay.
fn without_hosts(alarm: &str, pseudonym: impl Fn(&str) -> String) -> String {
    let words = alarm.split(' ').map(|word| {
        let host = word.trim_start_matches('(').trim_end_matches([',', ';', ':', '.', ')']);
        match host.trim_start_matches('/').parse::<IpAddr>() {
            Ok(_) => word.replacen(host, &pseudonym(host), 1),
            Err(_) => word.to_owned(),
        }
    });
    words.collect::<Vec<_>>().join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_alarm_that_flaps_and_changes_its_numbers_has_one_beginning_and_one_end() {
        let mut history = AlarmHistory::default();
        for (second, alarm) in
            [(1, Some("down for 1s")), (2, None), (3, Some("down for 3s")), (4, None), (63, None)]
        {
            history.observe(alarm.map(str::to_owned).into_iter(), second * 1_000);
        }
        let entry = |until_ms| Body::Alarm { sentence: "down for 1s".into(), since_ms: 1_000, until_ms };
        assert_eq!(history.unwritten, [entry(None)]);
        history.observe(std::iter::empty(), 64_000);
        assert_eq!(history.unwritten, [entry(None), entry(Some(4_000))]);
    }

    #[test]
    fn hosts_of_clients_become_pseudonyms() {
        let alarm = "a at /10.0.0.1, b at /0:0:0:0:0:0:0:1; fix: use 10.0.0.9:9092";
        let redacted = without_hosts(alarm, |host| format!("host:{}", host.len()));
        assert_eq!(redacted, "a at host:9, b at host:16; fix: use 10.0.0.9:9092");
    }
}
