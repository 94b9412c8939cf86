//! Polls the producers that write to the bundled broker after their cutover, for the conditions of the gates
//! `capacity` and `kafkajs`.

use towpath_linker_base::cluster::brokers::describe;
use towpath_linker_base::error::Side;
use towpath_linker_base::schedule::PollKind;
use towpath_plans::alarms::Alarm;

use super::Producers;
use super::capacity::loads;
use super::redeploy::poll_topics;

/// The broker lists a producer for ten minutes after its last write.
const TOPIC_CHECKS_PER_POLL: u32 = 12;

impl Producers {
    pub(super) fn capacity_alarm(&self) -> Option<Alarm> {
        if self.link.mirror.origin() == Side::Target { self.capacity_alarm.lock().clone() } else { None }
    }

    /// A failed poll keeps the alarms.
    pub(super) async fn watch_moved_producers(&self) {
        let link = &*self.link;
        if !link.mirror.features.forwards_producers {
            return;
        }
        let interval = link.schedule.topic_check() * TOPIC_CHECKS_PER_POLL;
        let mut connection = None;
        loop {
            link.schedule.next(PollKind::Cluster, interval).await;
            if link.mirror.origin() == Side::Source {
                *self.capacity_alarm.lock() = None;
                continue;
            }
            let Some(topics) = Box::pin(poll_topics(link, &mut connection)).await else { continue };
            if topics.iter().all(|topic| topic.producers.is_empty()) {
                *self.capacity_alarm.lock() = None;
                self.forget_listed_kafkajs();
                continue;
            }
            let Ok(status) = Box::pin(describe(&link.target.client, Side::Target)).await else { continue };
            self.check_kafkajs(&topics, &status);
            *self.capacity_alarm.lock() = loads(&status, &topics).and_then(|loads| loads.alarm());
        }
    }
}
