//! Collects the alarms about a family's producers: their direct writes, the order of their keys, and their
//! transactions.

use towpath_linker_base::error::Side;
use towpath_plans::alarms::{Alarm, AlarmKind, Fix, FixAction};
use towpath_plans::model::format_count;
use towpath_wire::client::TopicPartition;

use super::Producers;
use super::early::{UNLESS_WRITTEN_TWICE, early_writes_fix, is_early_write};
use crate::link::alarms::one_for_each_topic;

impl Producers {
    pub fn alarms(&self) -> Vec<Alarm> {
        let mut alarms = one_for_each_topic(self.direct_write_alarms());
        alarms.extend(self.tail_alarms());
        alarms.extend(self.late_write_alarms());
        alarms.extend(self.dual_write_alarms());
        alarms.extend(self.reorder_alarms());
        alarms.extend(one_for_each_topic(self.unchecked_order_alarms()));
        alarms.extend(self.transaction_alarms.lock().iter().cloned());
        alarms.extend(self.durability_alarms());
        alarms.extend(self.kafkajs_alarm());
        alarms.extend(self.capacity_alarm());
        alarms.extend(self.evidence_alarm());
        alarms
    }

    /// An alarm for each partition whose direct writes need an operator.
    pub(super) fn direct_write_alarms(&self) -> Vec<Alarm> {
        let mirror = &self.link.mirror;
        let mut alarms = Vec::new();
        for (id, side, offsets) in mirror.deleted_direct_writes() {
            let (from, to) = (offsets.start, offsets.end - 1);
            let cause = format!(
                "{id}: the {side} deleted offsets {from} to {to} before these direct writes were copied"
            );
            let alarm = Alarm::new(AlarmKind::DirectWritesLost, cause, "produce these records again");
            // A later loss in the partition needs its own entry in the evidence.
            alarms.push(self.of_log(alarm, &id, side).named(format!("{from} to {to}")));
        }
        for (id, side, offsets) in mirror.strays_waiting() {
            if mirror.is_in_tail(&id, side, offsets.start) {
                continue;
            }
            let (from, to) = (offsets.start, offsets.end - 1);
            let written = format!("{id}: direct writes on the {side}, from offset {from} to {to}");
            let alarm = if self.link.mirrors_both_ways() {
                let Some((cause, fix)) = self.copy_obstacle(&id, side) else { continue };
                Alarm::new(AlarmKind::DirectWrites, format!("{written}; they cannot be copied: {cause}"), fix)
            } else if side == Side::Source && self.copies_late_writes() {
                continue;
            } else if is_early_write(&self.link, side) {
                Alarm::new(AlarmKind::DirectWrites, written, early_writes_fix(&self.link))
            } else {
                let fix = Fix::with(FixAction::CopyDirectWrites.of(self.link.family()), |command| {
                    format!("move or stop that producer, then run {command}; {UNLESS_WRITTEN_TWICE}")
                });
                Alarm::new(AlarmKind::DirectWrites, written, fix)
            };
            alarms.push(self.of_log(alarm, &id, side));
        }
        alarms
    }

    /// Why the link does not copy the partition's direct writes by itself, and the fix.
    fn copy_obstacle(&self, id: &TopicPartition, side: Side) -> Option<(String, Fix)> {
        let family = self.link.family();
        if self.link.is_paused() {
            return Some((format!("family {family} is paused"), Fix::run(FixAction::Resume.of(family))));
        }
        let (cause, fix) = self.link.mirror.copy_problem(id, side)?;
        Some((cause, fix.into()))
    }

    /// The alarms about keys that were reordered recently. Nothing undoes a reordering, so they end with time.
    /// The status and the evidence keep the counts.
    pub(super) fn reorder_alarms(&self) -> Vec<Alarm> {
        let now_ms = self.link.env.now_ms();
        let mut alarms = Vec::new();
        for (topic, order) in self.link.mirror.key_order() {
            let is_recent = |kind: AlarmKind| {
                order.last_alarm_ms.is_some_and(|at_ms| now_ms - at_ms < kind.lasts_ms() as i64)
            };
            if order.uncertain > 0 && is_recent(AlarmKind::KeysUncertain) {
                let cause = format!(
                    "{topic}: keys may end with an older value, because producers wrote to both clusters ({})",
                    format_count(order.uncertain, "occurrence")
                );
                let fix = "finish the producers' redeploy, and have the owner check the keys at the offsets that the service \
                           has logged";
                alarms.push(Alarm::new(AlarmKind::KeysUncertain, cause, fix).of_topic(&topic));
            }
            if order.reordered > 0 && is_recent(AlarmKind::KeysReordered) {
                let cause = format!(
                    "{topic}: the clusters have the records of some keys in different orders, because producers wrote to both \
                     ({})",
                    format_count(order.reordered, "occurrence")
                );
                let fix = "finish the producers' redeploy, and inform the owners of consumers that depend on the order";
                alarms.push(Alarm::new(AlarmKind::KeysReordered, cause, fix).of_topic(&topic));
            }
        }
        alarms
    }

    /// An alarm for each partition whose key order check fails.
    pub(super) fn unchecked_order_alarms(&self) -> Vec<Alarm> {
        let mirror = &self.link.mirror;
        let mut alarms = Vec::new();
        for (id, side) in mirror.unchecked_copies() {
            let Some((cause, fix)) = mirror.order_problem(&id, side) else { continue };
            let cause = format!("{id}: copies of direct writes may have reordered keys: {cause}");
            alarms.push(self.of_log(Alarm::new(AlarmKind::KeyOrderUnchecked, cause, fix), &id, side));
        }
        alarms
    }

    fn of_log(&self, alarm: Alarm, id: &TopicPartition, side: Side) -> Alarm {
        let cluster = match side {
            Side::Source => &self.link.source,
            Side::Target => &self.link.target,
        };
        alarm.of_cluster(&cluster.name).of_partition(&id.topic, id.partition)
    }
}
