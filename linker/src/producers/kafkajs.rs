//! Watches the condition of the gate `kafkajs` after the producer cutover. The broker cannot see whether a
//! producer has safe settings, so no fix could end a lasting alarm. Each producer is therefore reported once.

use std::collections::BTreeSet;
use std::time::Duration;

use towpath_linker_base::error::Side;
use towpath_plans::alarms::{Alarm, AlarmKind};
use towpath_plans::gates::KAFKAJS_FIX;
use towpath_wire::private::{BrokersStatus, LinkTopicState};

use super::Producers;
use super::capacity::kafkajs_producers;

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

    pub(super) fn forget_listed_kafkajs(&self) {
        self.kafkajs.lock().listed.clear();
    }

    /// `topics` are from a poll after the producer cutover.
    pub(super) fn check_kafkajs(&self, topics: &[LinkTopicState], status: &BrokersStatus) {
        // With one broker, no partition changes its leader.
        if status.brokers.len() <= 1 {
            return;
        }
        let mut known = self.kafkajs.lock();
        let listed = &kafkajs_producers(topics) - &known.accepted;
        if !listed.is_subset(&known.listed) {
            known.reported = listed.iter().cloned().collect();
            known.alarm_until = self.link.env.elapsed() + ALARM_FOR;
        }
        known.listed = listed;
    }
}
