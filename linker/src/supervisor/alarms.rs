//! Exports a family's alarms as a gauge, and records their beginnings and ends in the evidence.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;
use towpath_linker_base::schedule::PollKind;
use towpath_plans::alarms::{Alarm, AlarmKey, ENDED_AFTER_MS};
use towpath_plans::evidence::Body;

use crate::family::Running;
use crate::link::Link;

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The time for the last write when the family stops.
const LAST_WRITE_MAX: Duration = Duration::from_secs(2);
/// Entries that wait for the store; further entries are dropped.
const UNWRITTEN_MAX: usize = 1_000;

/// Runs until `stop`. Polling does not wait for writing, so an outage of the store is recorded when the store
/// has returned.
pub(super) async fn run(running: Arc<Running>, stop: CancellationToken) {
    let (link, history) = (&running.link, Mutex::new(AlarmHistory::default()));
    // An open alarm that does not return needs an end in the evidence, or every later service would inherit it.
    history.lock().observe(link.ledger.with_open_alarms(|open| open.all().to_vec()), link.env.now_ms());
    let has_unwritten = Notify::new();
    let poll = async {
        while stop.run_until_cancelled(next_poll(link, &history)).await.is_some() {
            // Counting the open files takes too long to do for every family. The service exports that alarm.
            let alarms = running.alarms_with(None);
            link.mirror.metrics.alarms.observe(&alarms);
            let alarms = alarms.into_iter().map(|alarm| running.without_hosts(alarm)).collect();
            history.lock().observe(alarms, link.env.now_ms());
            if !history.lock().unwritten.is_empty() {
                has_unwritten.notify_one();
            }
        }
        link.env.sleep(LAST_WRITE_MAX).await;
    };
    let write = async {
        loop {
            let is_last = stop.run_until_cancelled(has_unwritten.notified()).await.is_none();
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

/// In a small estate, only a family without alarms is polled less often during a rest.
async fn next_poll(link: &Link, history: &Mutex<AlarmHistory>) {
    let has_alarms = !history.lock().active.is_empty();
    let keeps_interval = has_alarms && !link.schedule.rests_in_large_estate();
    link.schedule.next(if keeps_interval { PollKind::Steady } else { PollKind::Sample }, POLL_INTERVAL).await;
}

#[derive(Default)]
pub(crate) struct AlarmHistory {
    active: BTreeMap<AlarmKey, Active>,
    pub unwritten: Vec<Body>,
}

struct Active {
    /// The alarm when it began, or at its worst starvation.
    alarm: Alarm,
    /// The groups that an entry has named as starving.
    recorded_groups: BTreeSet<String>,
    absent_since_ms: Option<i64>,
}

impl AlarmHistory {
    /// An alarm gets an entry when it begins, whenever a further group starves because of it, and when it ends.
    pub fn observe(&mut self, alarms: Vec<Alarm>, now_ms: i64) {
        let alarms: BTreeMap<AlarmKey, Alarm> =
            alarms.into_iter().map(|alarm| (alarm.key(), alarm)).collect();
        for (key, active) in &mut self.active {
            active.absent_since_ms =
                (!alarms.contains_key(key)).then(|| active.absent_since_ms.unwrap_or(now_ms));
        }
        for (key, alarm) in alarms {
            let is_new = !self.active.contains_key(&key);
            let active = self.active.entry(key).or_insert_with(|| Active {
                alarm: alarm.clone(),
                recorded_groups: BTreeSet::new(),
                absent_since_ms: None,
            });
            let groups_before = active.recorded_groups.len();
            if let Some(starvation) = &alarm.starvation {
                active.recorded_groups.extend(starvation.groups.iter().cloned());
            }
            let has_further_groups = active.recorded_groups.len() > groups_before;
            if has_further_groups || starved_ms(&alarm) > starved_ms(&active.alarm) {
                active.alarm = Alarm { since_ms: active.alarm.since_ms, ..alarm };
            }
            if is_new || has_further_groups {
                self.unwritten.push(entry(&active.alarm, None));
            }
        }
        self.end_absent(now_ms - ENDED_AFTER_MS);
    }

    /// Ends the alarms that have been absent since `at_ms` or earlier.
    fn end_absent(&mut self, at_ms: i64) {
        self.active.retain(|_, active| {
            let until_ms = active.absent_since_ms.filter(|absent_ms| *absent_ms <= at_ms);
            if until_ms.is_some() {
                self.unwritten.push(entry(&active.alarm, until_ms));
            }
            until_ms.is_none()
        });
        self.unwritten.truncate(UNWRITTEN_MAX);
    }
}

fn starved_ms(alarm: &Alarm) -> u64 {
    alarm.starvation.as_ref().map_or(0, |starvation| starvation.age_ms)
}

fn entry(alarm: &Alarm, until_ms: Option<i64>) -> Body {
    Body::Alarm {
        sentence: alarm.to_string(),
        since_ms: alarm.since_ms,
        until_ms,
        alarm: Some(Box::new(alarm.clone())),
    }
}

#[cfg(test)]
mod tests {
    use towpath_plans::alarms::{AlarmKind, Starvation};

    use super::*;

    fn outage(cause: &str) -> Alarm {
        Alarm::new(AlarmKind::ClusterUnreachable, cause, "start it").of_cluster("legacy").since(1_000)
    }

    #[test]
    fn an_alarm_that_flaps_and_changes_its_text_has_one_beginning_and_one_end() {
        let mut history = AlarmHistory::default();
        for (second, cause) in
            [(1, Some("refused")), (2, None), (3, Some("timed out")), (4, None), (63, None)]
        {
            history.observe(Vec::from_iter(cause.map(outage)), second * 1_000);
        }
        assert_eq!(history.unwritten, [entry(&outage("refused"), None)]);
        history.observe(Vec::new(), 64_000);
        assert_eq!(history.unwritten[1..], [entry(&outage("refused"), Some(4_000))]);
    }

    #[test]
    fn groups_whose_names_begin_with_a_digit_have_an_entry_each() {
        let stopped = |group: &str| Alarm::new(AlarmKind::GroupStopped, "stopped", "").of_group(group);
        let mut history = AlarmHistory::default();
        history.observe(vec![stopped("1-eu"), stopped("2-us")], 1_000);
        assert_eq!(history.unwritten, [entry(&stopped("1-eu"), None), entry(&stopped("2-us"), None)]);
    }

    #[test]
    fn the_evidence_has_the_beginning_of_a_starvation_and_ends_with_its_worst_figures() {
        let starving = |records, age_ms| {
            let (groups, topics) = (vec!["ranker".into()], vec!["views".into()]);
            Alarm { starvation: Some(Starvation { groups, topics, records, age_ms }), ..outage("refused") }
        };
        let mut history = AlarmHistory::default();
        for alarm in [outage("refused"), starving(10, 60_000), starving(90, 200_000), outage("refused")] {
            history.observe(vec![alarm], 1_000);
        }
        history.observe(Vec::new(), 2_000);
        history.end_absent(i64::MAX);
        let expected = [
            entry(&outage("refused"), None),
            entry(&starving(10, 60_000), None),
            entry(&starving(90, 200_000), Some(2_000)),
        ];
        assert_eq!(history.unwritten, expected);
    }
}
