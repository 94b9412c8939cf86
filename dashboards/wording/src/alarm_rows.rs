//! The report's list of faults and alarms: one row for each, the most severe first. A row has the cause and the
//! effect. The fix is for operators, and only the bundle has it.
//!
//! A *fault* may have cost or repeated records, so it stays in the verdict. Any other alarm limits the verdict
//! only while it has no recorded end.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use towpath_dashboards::quantity::{At, Millis};
use towpath_dashboards::report::{Alarm as Row, Tone};
use towpath_plans::alarms::{Alarm, AlarmKey, AlarmKind, ENDED_AFTER_MS, Severity};
use towpath_plans::evidence::{Body, Entry};
use towpath_plans::model::format_count;

use super::{sentence, table};

/// A family that has run this long after its start has had the time to raise its alarms again.
const RAISED_AGAIN_WITHIN_MS: i64 = 300_000;

#[derive(Default)]
pub struct AlarmRows {
    /// The rows that one entry makes, and those of alarms that the evidence has only as sentences.
    events: Vec<Event>,
    /// The index in `events` of each such alarm that has not ended, by its start and its sentence.
    open_sentences: BTreeMap<(i64, String), usize>,
    occurrences: Vec<Occurrence>,
    /// The index in `occurrences` of the latest occurrence of each alarm.
    latest: BTreeMap<AlarmKey, usize>,
    /// When the family last started, until it has had the time to raise its alarms again.
    restarted_at: Option<At>,
    has_link_ended: bool,
}

/// The rows, and what the verdict needs to know about them.
pub struct AlarmList {
    pub rows: Vec<Row>,
    pub counts: AlarmCounts,
}

#[derive(Clone, Default)]
pub struct AlarmCounts {
    pub faults: usize,
    /// The alarm names of the faults. Not every fault raises an alarm.
    pub fault_names: BTreeSet<&'static str>,
    /// The alarms that are no faults, and have no recorded end.
    pub open: usize,
    /// The critical ones among `open`, unless the link has ended.
    pub open_critical: usize,
}

struct Event {
    row: Row,
    /// The alarm that the service raises for the same event, and the event's topic or group.
    raises: Option<(AlarmKind, String)>,
}

/// One alarm from its start to its end, across restarts of the service.
struct Occurrence {
    /// As its latest entry has it, with the last known starvation.
    alarm: Alarm,
    /// The first start. After a restart, `alarm` has a later one.
    since: At,
    state: State,
    entry: u64,
    /// Whether the alarm began after the link had ended.
    follows_link: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    Active,
    Ended(At),
    /// The service stopped while the alarm was active, and may still raise it again.
    Interrupted,
    /// The family has been running without the alarm since its start at this time.
    NotRaisedAgain(At),
}

struct RankedRow {
    row: Row,
    severity: Severity,
    kind: Option<AlarmKind>,
}

impl AlarmRows {
    pub fn take(&mut self, entry: &Entry, at: At) {
        match &entry.body {
            Body::Alarm { alarm: Some(alarm), until_ms, .. } => {
                self.take_alarm(alarm, *until_ms, entry.sequence)
            }
            Body::Alarm { alarm: None, sentence, since_ms, until_ms } => {
                self.take_sentence(entry, (*since_ms, sentence.clone()), until_ms.is_some());
            }
            Body::ClustersSeen { .. } => {
                self.restarted_at = Some(at);
                self.change_states(State::Active, State::Interrupted);
            }
            // Only a running family compares records. A family that cannot start raises no alarm either.
            Body::RangesCompared { .. } | Body::DiffVerdict { .. } => {
                if self
                    .restarted_at
                    .is_some_and(|start| at.0.saturating_sub(start.0) >= RAISED_AGAIN_WITHIN_MS)
                {
                    self.settle_restart();
                }
            }
            Body::ComparisonEnded { .. } => self.settle_restart(),
            Body::LinkChanged { to, .. } => self.has_link_ended = to.is_over(),
            _ => self.take_event(entry, at),
        }
    }

    /// Adds a fault that no single entry states.
    pub fn add_fault(&mut self, at: At, sentence: String, entry: u64) {
        self.events.push(Event { row: Row { at, tone: Tone::Bad, sentence, entry }, raises: None });
    }

    fn take_event(&mut self, entry: &Entry, at: At) {
        let (tone, raises) = match &entry.body {
            Body::PartitionHalted { topic, .. } => {
                (Tone::Bad, Some((AlarmKind::MirrorHalted, topic.clone())))
            }
            Body::Straggler { group, .. } => {
                (Tone::Bad, Some((AlarmKind::ConsumedWhileInactive, group.clone())))
            }
            // Even if no offset was committed meanwhile: the fence should have been held.
            Body::FenceLapsed { group, .. } => (Tone::Bad, Some((AlarmKind::HoldExpired, group.clone()))),
            Body::Lost { .. } | Body::TargetLost { .. } => (Tone::Bad, None),
            Body::Resumed { alarms, .. } if !alarms.is_empty() => (Tone::Bad, None),
            Body::KeyReplaced { .. } | Body::Failover(_) => (Tone::Caution, None),
            Body::Table(event) if let Some(tone) = table::alarm(event) => (tone, None),
            _ => return,
        };
        let row = Row { at, tone, sentence: sentence::without_fixes(&entry.body), entry: entry.sequence };
        self.events.push(Event { row, raises });
    }

    /// The entry for the end of an alarm replaces the row of its beginning.
    fn take_sentence(&mut self, entry: &Entry, key: (i64, String), has_ended: bool) {
        let sentence = sentence::without_fixes(&entry.body);
        let row = Row { at: At(key.0), tone: Tone::Caution, sentence, entry: entry.sequence };
        match self.open_sentences.remove(&key) {
            Some(index) => self.events[index].row = row,
            None => {
                if !has_ended {
                    self.open_sentences.insert(key, self.events.len());
                }
                self.events.push(Event { row, raises: None });
            }
        }
    }

    fn take_alarm(&mut self, alarm: &Alarm, until_ms: Option<i64>, entry: u64) {
        let state = until_ms.map_or(State::Active, |until_ms| State::Ended(At(until_ms)));
        if let Some(&index) = self.latest.get(&alarm.key()) {
            let known = &mut self.occurrences[index];
            // An alarm that the service raises again after a restart has a new start, but its end is missing.
            if known.alarm.since_ms == alarm.since_ms || known.is_open() {
                let severity = alarm.severity.min(known.alarm.severity);
                let starvation = alarm.starvation.clone().or(known.alarm.starvation.take());
                known.alarm = Alarm { severity, starvation, ..alarm.clone() };
                known.state = state;
                known.entry = entry;
                return;
            }
        }
        self.latest.insert(alarm.key(), self.occurrences.len());
        self.occurrences.push(Occurrence {
            alarm: alarm.clone(),
            since: At(alarm.since_ms),
            state,
            entry,
            follows_link: self.has_link_ended,
        });
    }

    fn settle_restart(&mut self) {
        if let Some(start) = self.restarted_at.take() {
            self.change_states(State::Interrupted, State::NotRaisedAgain(start));
        }
    }

    fn change_states(&mut self, from: State, to: State) {
        for occurrence in self.occurrences.iter_mut().filter(|occurrence| occurrence.state == from) {
            occurrence.state = to;
        }
    }

    /// `shows_differences` says whether the report already has the differences that the diff has found.
    pub fn finish(mut self, shows_differences: bool) -> AlarmList {
        let mut counts = AlarmCounts { open: self.open_sentences.len(), ..AlarmCounts::default() };
        let mut ranked = Vec::new();
        for occurrence in &self.occurrences {
            let alarm = &occurrence.alarm;
            if alarm.kind == AlarmKind::Differences && shows_differences {
                continue;
            }
            if let Some(event) = self.events.iter_mut().find(|event| occurrence.is_about(event)) {
                if let Some(starvation) = &alarm.starvation {
                    event.row.sentence.push_str(&format!("; effect: {starvation}"));
                }
                continue;
            }
            let mut tone = Tone::Caution;
            if alarm.kind.spec().harms_records {
                counts.faults += 1;
                counts.fault_names.insert(alarm.kind.spec().name);
                tone = Tone::Bad;
            } else if occurrence.is_open() {
                counts.open += 1;
                // The end of the link also ends its observations, so the alarm may be over.
                if alarm.severity == Severity::Critical && !self.has_link_ended {
                    counts.open_critical += 1;
                    tone = Tone::Bad;
                }
            }
            let sentence = occurrence.sentence(self.has_link_ended);
            let row = Row { at: occurrence.since, tone, sentence, entry: occurrence.entry };
            ranked.push(RankedRow { row, severity: alarm.severity, kind: Some(alarm.kind) });
        }
        for Event { row, raises } in self.events {
            let is_fault = row.tone == Tone::Bad;
            counts.faults += usize::from(is_fault);
            counts.fault_names.extend(raises.map(|(kind, _)| kind.spec().name));
            let severity = if is_fault { Severity::Critical } else { Severity::Warning };
            ranked.push(RankedRow { row, severity, kind: None });
        }
        ranked.sort_by_key(|ranked| (Reverse(ranked.row.tone), ranked.severity, ranked.kind));
        AlarmList { rows: ranked.into_iter().map(|ranked| ranked.row).collect(), counts }
    }
}

impl Occurrence {
    fn is_open(&self) -> bool {
        matches!(self.state, State::Active | State::Interrupted)
    }

    /// Whether `event` is what raised the alarm. Either entry can be written first.
    fn is_about(&self, event: &Event) -> bool {
        let Some((kind, name)) = &event.raises else { return false };
        let subject = self.alarm.subject.group.as_ref().or(self.alarm.subject.topic.as_ref());
        let until_ms = match self.state {
            State::Ended(at) | State::NotRaisedAgain(at) => at.0.saturating_add(ENDED_AFTER_MS),
            State::Active | State::Interrupted => i64::MAX,
        };
        *kind == self.alarm.kind
            && subject.is_none_or(|subject| subject == name)
            && (self.since.0.saturating_sub(ENDED_AFTER_MS)..=until_ms).contains(&event.row.at.0)
    }

    fn sentence(&self, has_link_ended: bool) -> String {
        let alarm = &self.alarm;
        let end = match self.state {
            State::Ended(at) => format!("ended after {}", Millis(at.0.saturating_sub(self.since.0))),
            State::NotRaisedAgain(at) => {
                format!(
                    "whose end was not observed, and which was not raised again after the restart at {at}"
                )
            }
            State::Interrupted => "still active when the service stopped".to_owned(),
            State::Active if has_link_ended && !self.follows_link => {
                "still active when the link ended".to_owned()
            }
            State::Active => "without a recorded end".to_owned(),
        };
        let group = alarm.subject.group.as_ref().map(|group| format!("{group}: ")).unwrap_or_default();
        let mut text =
            format!("{} ({}), {end}: {group}{}", alarm.severity.name(), alarm.kind.spec().name, alarm.cause);
        if let Some(starvation) = &alarm.starvation {
            text.push_str(&format!("; effect: {starvation}"));
        }
        if let Some(records) = alarm.redelivered_max {
            text.push_str(&format!("; effect: at most {} redelivered", format_count(records, "record")));
        }
        text
    }
}
