//! Findings about a group that must be reported: alarms for its status, and evidence that is not yet written
//! to the store.

use std::collections::{BTreeMap, BTreeSet};

use parking_lot::Mutex;
use tokio::sync::Notify;
use towpath_linker_base::error::Side;
use towpath_linker_base::state::ReportedGap;
use towpath_linker_mirror::translate::Untranslatable;
use towpath_plans::alarms::{Alarm, AlarmKey, AlarmKind, Ending};
use towpath_plans::changes::{Change, Phase, alarm_kind};
use towpath_plans::evidence::{Actor, Body};
use towpath_plans::model::format_count;
use towpath_wire::client::TopicPartition;

/// The maximum number of buffered evidence entries. The oldest are dropped beyond it, but the journal still
/// has the decisions.
const EVIDENCE_KEPT_MAX: usize = 1_000;
/// An offset that cannot be translated for this many rounds raises an alarm, because brief mirror lag no
/// longer explains it.
const UNTRANSLATED_ALARM_ROUNDS: u32 = 3;
const UNTRANSLATED_FIX: &str = "let the mirror reach this offset: resume it if it is paused, and otherwise raise \
                                link.bandwidth_max or end the open transactions of the topic";
const EXPIRY_FIX: &str = "tell the group's owners that records may have been processed twice, and run a standby so \
                          that holds do not expire";

/// Shared by the group's steps and duties. Only the incidents and the reported gaps survive a restart.
pub struct Findings {
    group: String,
    found: Mutex<Found>,
    incident_changes: Notify,
}

#[derive(Default)]
struct Found {
    /// The alarms that steps and duties have raised, about conditions and about incidents.
    raised: BTreeMap<AlarmKey, Alarm>,
    /// The alarms of the last successful status poll.
    polled: Vec<Alarm>,
    has_polled: bool,
    /// The incidents that have not recurred since the latest move began.
    before_move: BTreeSet<AlarmKey>,
    /// Why a committed offset cannot be translated, and for how many rounds the reason has been the same.
    untranslated: BTreeMap<TopicPartition, (Untranslatable, u32)>,
    evidence: Vec<(Option<Actor>, Body)>,
    /// The last gap of each partition.
    gaps: Vec<ReportedGap>,
}

/// An incident is a past event. Unlike a condition, it does not end by itself.
fn is_incident(kind: AlarmKind) -> bool {
    kind.spec().ending == Ending::Acknowledged
}

impl Findings {
    pub fn new(group: &str) -> Findings {
        Findings { group: group.into(), found: Mutex::default(), incident_changes: Notify::new() }
    }

    /// Raises an alarm about the group, and replaces any earlier alarm with the same kind and subject.
    pub fn raise(&self, alarm: Alarm) {
        let alarm = alarm.of_group(&self.group);
        let mut found = self.found.lock();
        found.before_move.remove(&alarm.key());
        if is_incident(alarm.kind) {
            self.incident_changes.notify_one();
        }
        found.raised.insert(alarm.key(), alarm);
    }

    /// For an incident that a later one must not hide. The first alarm with this kind and subject stays until
    /// it is acknowledged, and the evidence lists each occurrence.
    pub fn raise_first(&self, alarm: Alarm) {
        let alarm = alarm.of_group(&self.group);
        self.keep_evidence(None, vec![Body::Noted { sentence: alarm.headline() }]);
        let first = self.found.lock().raised.get(&alarm.key()).cloned();
        self.raise(first.unwrap_or(alarm));
    }

    /// Raises the alarm about `gap`, unless the group has not passed the gap that was last reported.
    pub fn raise_gap(&self, gap: ReportedGap, alarm: Alarm) {
        if self.found.lock().gaps.iter().any(|earlier| earlier.is_continued_by(&gap)) {
            return;
        }
        self.raise_first(alarm);
        let mut found = self.found.lock();
        found.gaps.retain(|earlier| !earlier.is_of_same_partition(&gap));
        found.gaps.push(gap);
        self.incident_changes.notify_one();
    }

    pub fn reported_gaps(&self) -> Vec<ReportedGap> {
        self.found.lock().gaps.clone()
    }

    pub fn restore_gaps(&self, gaps: Vec<ReportedGap>) {
        self.found.lock().gaps = gaps;
    }

    pub fn incidents(&self) -> Vec<Alarm> {
        self.found.lock().raised.values().filter(|alarm| is_incident(alarm.kind)).cloned().collect()
    }

    /// Returns when [`Findings::incidents`] may have changed since the last call.
    pub async fn incidents_changed(&self) {
        self.incident_changes.notified().await;
    }

    /// Raises the alarm about an expired hold on `cluster`. Its bound includes the expiries there that have not
    /// been acknowledged, so that a harmless expiry does not hide an earlier one.
    pub fn raise_expiry(
        &self,
        side: Side,
        cluster: &str,
        cause: String,
        redelivered_max: u64,
        hosts: Vec<String>,
    ) {
        let kind = alarm_kind(Change::HolderRemoved, side, Phase::of_group_on(side.other()));
        let alarm = Alarm::new(kind, cause, EXPIRY_FIX);
        let mut alarm = alarm.of_group(&self.group).of_cluster(cluster).with_hosts(hosts);
        let earlier = self.found.lock().raised.get(&alarm.key()).and_then(|earlier| earlier.redelivered_max);
        let earlier = earlier.unwrap_or(0);
        if earlier > 0 {
            alarm.cause +=
                &format!("; earlier expiries redelivered at most {}", format_count(earlier, "record"));
        }
        alarm.redelivered_max = Some(earlier.saturating_add(redelivered_max));
        self.raise(alarm);
    }

    /// Ends the raised alarms of this kind.
    pub fn clear(&self, kind: AlarmKind) {
        self.found.lock().raised.retain(|_, alarm| alarm.kind != kind);
    }

    /// Replaces the alarms of the previous successful poll.
    pub fn set_polled(&self, alarms: Vec<Alarm>) {
        let mut found = self.found.lock();
        found.polled = alarms.into_iter().map(|alarm| alarm.of_group(&self.group)).collect();
        found.has_polled = true;
    }

    /// Whether a poll has succeeded, so that the alarms include the inherited ones.
    pub fn has_polled(&self) -> bool {
        self.found.lock().has_polled
    }

    /// Ends the incidents, and returns them.
    pub fn acknowledge(&self) -> Vec<Alarm> {
        let mut found = self.found.lock();
        self.incident_changes.notify_one();
        found.raised.extract_if(.., |_, alarm| is_incident(alarm.kind)).map(|(_, alarm)| alarm).collect()
    }

    /// For a move that has passed its gates. The conditions are observed again wherever the group ends up.
    pub fn forget_conditions(&self) {
        let mut found = self.found.lock();
        found.raised.retain(|_, alarm| is_incident(alarm.kind));
        found.polled.clear();
        found.untranslated.clear();
    }

    /// Selects the incidents for [`Findings::finish_move`]. It ends no alarm, because the move may be blocked or
    /// undone.
    pub fn begin_move(&self) {
        let found = &mut *self.found.lock();
        found.before_move = found.raised.keys().filter(|(kind, _)| is_incident(*kind)).cloned().collect();
    }

    /// The group has arrived on its new side. Ends the incidents from before the move, and returns them.
    pub fn finish_move(&self) -> Vec<Alarm> {
        let found = &mut *self.found.lock();
        let keys = std::mem::take(&mut found.before_move);
        self.incident_changes.notify_one();
        keys.iter().filter_map(|key| found.raised.remove(key)).collect()
    }

    pub fn alarms(&self) -> Vec<Alarm> {
        let found = self.found.lock();
        let mut alarms: Vec<Alarm> = found.raised.values().chain(&found.polled).cloned().collect();
        let mut lasting =
            found.untranslated.values().filter(|(_, rounds)| *rounds >= UNTRANSLATED_ALARM_ROUNDS);
        if let Some((first, _)) = lasting.next() {
            let cause = match lasting.count() {
                0 => first.to_string(),
                others => format!("{first}; the same applies to {}", format_count(others, "other partition")),
            };
            alarms.push(
                Alarm::new(AlarmKind::OffsetUntranslatable, cause, UNTRANSLATED_FIX).of_group(&self.group),
            );
        }
        alarms
    }

    /// Returns the translated offset, if there is one. Raises an alarm if the translation keeps failing.
    pub fn counterpart(&self, id: &TopicPartition, translated: Result<i64, Untranslatable>) -> Option<i64> {
        let untranslated = &mut self.found.lock().untranslated;
        let earlier = untranslated.remove(id);
        match translated {
            Ok(there) => Some(there),
            Err(error) => {
                // A consumer that commits each record can be ahead of a healthy mirror in every round. The
                // mirror's end then advances.
                let rounds = match earlier {
                    Some((earlier, rounds)) if earlier.reason == error.reason => rounds.saturating_add(1),
                    _ => 1,
                };
                untranslated.insert(id.clone(), (error, rounds));
                None
            }
        }
    }

    /// Forgets the untranslatable offsets of `side` whose partitions are no longer synced.
    pub fn retain_untranslated(&self, side: Side, is_synced: impl Fn(&TopicPartition) -> bool) {
        self.found.lock().untranslated.retain(|id, (error, _)| error.side != side || is_synced(id));
    }

    /// Buffers evidence, which the next round of duties writes.
    pub fn keep_evidence(&self, actor: Option<Actor>, bodies: Vec<Body>) {
        let evidence = &mut self.found.lock().evidence;
        evidence.extend(bodies.into_iter().map(|body| (actor.clone(), body)));
        let over = evidence.len().saturating_sub(EVIDENCE_KEPT_MAX);
        evidence.drain(..over);
    }

    /// Takes the buffered evidence for a write attempt.
    pub fn take_evidence(&self) -> Vec<(Option<Actor>, Body)> {
        std::mem::take(&mut self.found.lock().evidence)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn kinds(alarms: &[Alarm]) -> Vec<AlarmKind> {
        alarms.iter().map(|alarm| alarm.kind).collect()
    }

    #[test]
    fn only_incidents_are_acknowledged() {
        let findings = Findings::new("ranker");
        findings.raise(Alarm::new(AlarmKind::OffsetSync, "denied", "grant it"));
        findings.raise_expiry(Side::Source, "legacy", "expired".into(), 0, Vec::new());
        assert_eq!(kinds(&findings.acknowledge()), [AlarmKind::HoldExpired]);
        assert_eq!(kinds(&findings.alarms()), [AlarmKind::OffsetSync]);
    }

    #[test]
    fn a_move_ends_only_the_incidents_before_it_and_only_when_it_has_succeeded() {
        let findings = Findings::new("ranker");
        findings.raise(Alarm::new(AlarmKind::ForeignFence, "another fence", "check it"));
        findings.raise_expiry(Side::Source, "legacy", "expired".into(), 1, Vec::new());
        findings.begin_move();
        findings.forget_conditions();
        assert_eq!(findings.alarms().len(), 2);
        findings.raise_expiry(Side::Source, "legacy", "expired during the move".into(), 1, Vec::new());
        assert_eq!(kinds(&findings.finish_move()), [AlarmKind::ForeignFence]);
        assert_eq!(kinds(&findings.alarms()), [AlarmKind::HoldExpired]);
    }

    #[test]
    fn an_acknowledged_gap_does_not_return_after_a_restart() {
        let raises = |findings: &Findings, topic_id: &str, offsets| {
            let (topic, topic_id) = ("views".to_owned(), topic_id.to_owned());
            let gap = ReportedGap { side: Side::Target, topic, topic_id, partition: 0, offsets };
            findings.raise_gap(gap, Alarm::new(AlarmKind::RecordsSkipped, "deleted", "read them"));
            !findings.acknowledge().is_empty()
        };
        let (first, restarted) = (Findings::new("ranker"), Findings::new("ranker"));
        assert!(raises(&first, "old", 2..10));
        restarted.restore_gaps(first.reported_gaps());
        assert!(!raises(&restarted, "old", 2..20));
        assert!(raises(&restarted, "old", 20..30));
        assert!(raises(&restarted, "new", 2..10));
    }

    #[test]
    fn a_harmless_expiry_keeps_the_bound_of_an_earlier_one() {
        let findings = Findings::new("ranker");
        for (cluster, redelivered_max) in [("legacy", 40), ("legacy", 0), ("target", 7)] {
            findings.raise_expiry(Side::Source, cluster, "expired".into(), redelivered_max, Vec::new());
        }
        let bounds: Vec<_> = findings.alarms().iter().map(|alarm| alarm.redelivered_max).collect();
        assert_eq!(bounds, [Some(40), Some(7)]);
    }

    #[test]
    fn untranslatable_offsets_share_one_alarm_which_ends_with_their_partitions() {
        let findings = Findings::new("ranker");
        for partition in [0, 1].repeat(3) {
            let (id, reason) = (TopicPartition::new("views", partition), "past the end".to_owned());
            findings.counterpart(
                &id,
                Err(Untranslatable { id: id.clone(), side: Side::Source, offset: 9, reason }),
            );
        }
        findings.retain_untranslated(Side::Target, |_| false);
        assert_eq!(kinds(&findings.alarms()), [AlarmKind::OffsetUntranslatable]);
        findings.retain_untranslated(Side::Source, |_| false);
        assert!(findings.alarms().is_empty());
    }

    #[test]
    fn an_offset_beyond_the_mirror_raises_an_alarm_only_while_the_mirror_does_not_advance() {
        let (findings, id) = (Findings::new("ranker"), TopicPartition::new("views", 0));
        let alarms = [1, 2, 3, 3, 3, 4].map(|end| {
            let reason = format!("past the end of the mirrored records, source offset {end}");
            findings.counterpart(
                &id,
                Err(Untranslatable { id: id.clone(), side: Side::Source, offset: 9, reason }),
            );
            findings.alarms().len()
        });
        assert_eq!(alarms, [0, 0, 0, 0, 1, 0]);
    }
}
