//! Collects the alarms of a link: those of its mirror, of its topics and of its schemas.

use std::collections::BTreeMap;

use towpath_plans::alarms::{Alarm, AlarmKey};

use super::Link;

impl Link {
    pub(crate) fn alarms(&self) -> Vec<Alarm> {
        let mut alarms = self.halted_partition_alarms();
        alarms.extend(self.topic_sync.alarms());
        alarms.extend(self.other_topics.alarms());
        alarms.extend(self.mirror.padding_alarm());
        alarms.extend(self.mirror.rival_alarms());
        alarms.extend(self.filling_alarms());
        alarms.extend(self.parted_alarms());
        alarms.extend(self.search_alarms());
        alarms.extend(self.halt.alarm());
        alarms.extend(self.schemas.iter().flat_map(|schemas| schemas.alarms()));
        alarms
    }
}

/// Combines the alarms of one kind about the partitions of a topic on one cluster. The result describes the
/// first partition, and counts the others.
pub(crate) fn one_for_each_topic(of_partitions: Vec<Alarm>) -> Vec<Alarm> {
    let mut by_topic: BTreeMap<AlarmKey, (Alarm, usize)> = BTreeMap::new();
    for mut alarm in of_partitions {
        alarm.subject.partition = None;
        alarm.subject.name = None;
        let (_, partitions) = by_topic.entry(alarm.key()).or_insert((alarm, 0));
        *partitions += 1;
    }
    let mut alarms = Vec::new();
    for (mut alarm, partitions) in by_topic.into_values() {
        alarm.cause = with_other_partitions(&alarm.cause, partitions - 1);
        alarms.push(alarm);
    }
    alarms
}

pub(super) fn with_other_partitions(cause: &str, others: usize) -> String {
    match others {
        0 => cause.to_owned(),
        1 => format!("{cause} (and 1 more partition)"),
        _ => format!("{cause} (and {others} more partitions)"),
    }
}

#[cfg(test)]
mod tests {
    use towpath_plans::alarms::AlarmKind;

    use super::*;

    #[test]
    fn the_partitions_of_a_topic_share_one_alarm_whose_subject_outlasts_the_first() {
        let written = |topic: &str, partition: i32| {
            Alarm::new(AlarmKind::DirectWrites, format!("{topic}-{partition}"), "")
                .of_partition(topic, partition)
        };
        let alarms = one_for_each_topic(vec![written("carts", 0), written("views", 0), written("views", 1)]);
        let causes = Vec::from_iter(alarms.iter().map(|alarm| alarm.cause.as_str()));
        assert_eq!(causes, ["carts-0", "views-0 (and 1 more partition)"]);
        assert_eq!(one_for_each_topic(vec![written("views", 1)])[0].key(), alarms[1].key());
    }
}
