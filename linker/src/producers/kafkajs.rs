//! Watches the condition of the gate `kafkajs` after the producer cutover. The broker cannot see whether a
//! producer has safe settings, so no fix could end a lasting alarm. Each producer is therefore reported once.

use std::collections::BTreeSet;
use std::time::Duration;

use towpath_linker_base::cluster::brokers::describe;
use towpath_linker_base::error::Side;
use towpath_linker_mirror::idle::schedule::Poll;
use towpath_plans::alarms::{Alarm, AlarmKind};
use towpath_plans::gates::KAFKAJS_FIX;

use super::Producers;
use super::capacity::kafkajs_producers;
use super::redeploy::poll_topics;

/// The broker lists a producer for ten minutes after its last write.
const TOPIC_CHECKS_PER_POLL: u32 = 12;
const ALARM_FOR: Duration = Duration::from_millis(AlarmKind::KafkajsProducer.lasts_ms());

#[derive(Default)]
pub(super) struct KnownProducers {
    /// The producers that the gate named last. The cutover has therefore accepted them.
    accepted: BTreeSet<String>,
    /// The other producers in the last poll.
    listed: BTreeSet<String>,
    /// The producers that the alarm names, until `alarm_until` on the monotonic clock.
    reported: Vec<String>,
    alarm_until: Duration,
}

impl Producers {
    pub(super) fn note_gated_kafkajs(&self, names: &[String]) {
        if self.link.mirror.origin() == Side::Source {
            let accepted = names.iter().cloned().collect();
            *self.kafkajs.lock() = KnownProducers { accepted, ..KnownProducers::default() };
        }
    }

    pub(super) fn kafkajs_alarm(&self) -> Option<Alarm> {
        let has_moved = self.link.mirror.origin() == Side::Target;
        let known = self.kafkajs.lock();
        if !has_moved || self.link.env.elapsed() >= known.alarm_until {
            return None;
        }
        let cause = format!(
            "KafkaJS can lose records without an error when a broker fails, and these producers use it: {}",
            known.reported.join(", ")
        );
        let fix = format!("replace the client library; or {KAFKAJS_FIX}");
        let hosts = known.reported.iter().filter_map(|name| name.rsplit(' ').next());
        Some(Alarm::new(AlarmKind::KafkajsProducer, cause, fix).with_hosts(hosts))
    }

    pub(super) async fn watch_kafkajs(&self) {
        let link = &*self.link;
        if !link.mirror.features.forwards_producers {
            return;
        }
        let interval = link.mirror.polls.topic_check() * TOPIC_CHECKS_PER_POLL;
        let mut connection = None;
        loop {
            link.mirror.polls.next(Poll::Cluster, interval).await;
            if link.mirror.origin() == Side::Source {
                continue;
            }
            let Some(topics) = Box::pin(poll_topics(link, &mut connection)).await else { continue };
            let listed = &kafkajs_producers(&topics) - &self.kafkajs.lock().accepted;
            let has_new = !listed.is_subset(&self.kafkajs.lock().listed);
            if has_new {
                // With one broker, no partition changes its leader.
                let status = Box::pin(describe(&link.target.client, Side::Target)).await;
                if !status.is_ok_and(|status| status.brokers.len() > 1) {
                    continue;
                }
                let mut known = self.kafkajs.lock();
                known.reported = listed.iter().cloned().collect();
                known.alarm_until = link.env.elapsed() + ALARM_FOR;
            }
            self.kafkajs.lock().listed = listed;
        }
    }
}
