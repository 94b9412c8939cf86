//! Turns what the checks have raised into the list that people see: one alarm for one cause, the most severe
//! first.

use std::collections::{BTreeMap, BTreeSet};

use super::kinds::OUTAGES;
use super::{Alarm, AlarmKey, AlarmKind, Severity, Starvation};

/// Drops repeated alarms and mere consequences, adds each starvation to the alarm that explains it, and sorts
/// the result. An outage explains no alarm that began before it, so a failed observation ends none.
pub fn arrange(raised: Vec<Alarm>) -> Vec<Alarm> {
    let mut topics_by_kind: BTreeMap<AlarmKind, BTreeSet<Option<String>>> = BTreeMap::new();
    let outages = raised.iter().filter(|alarm| OUTAGES.contains(&alarm.kind));
    let outage_since_ms = outages.map(|alarm| alarm.since_ms).min().unwrap_or(i64::MAX);
    let is_later_outage =
        |kind: AlarmKind, alarm: &Alarm| OUTAGES.contains(&kind) && alarm.since_ms < outage_since_ms;
    for alarm in &raised {
        topics_by_kind.entry(alarm.kind).or_default().insert(alarm.subject.topic.clone());
    }
    let is_consequence = |alarm: &Alarm| {
        let topic = &alarm.subject.topic;
        let kinds = alarm.kind.spec().follows_from.iter().filter(|kind| !is_later_outage(**kind, alarm));
        let mut causes = kinds.filter_map(|kind| topics_by_kind.get(kind));
        causes.any(|topics| topic.is_none() || topics.contains(&None) || topics.contains(topic))
    };
    let mut alarms: BTreeMap<AlarmKey, Alarm> = BTreeMap::new();
    let mut symptoms = Vec::new();
    for alarm in raised {
        if alarm.kind == AlarmKind::Starvation {
            symptoms.push(alarm);
        } else if !is_consequence(&alarm) {
            alarms.entry(alarm.key()).or_insert(alarm);
        }
    }
    for mut symptom in symptoms {
        let Some(starvation) = symptom.starvation.take() else { continue };
        // The keys are in the order of the table, which lists the more fundamental causes first.
        let mut causes = alarms
            .values()
            .filter(|alarm| explains(alarm, &starvation) && !is_later_outage(alarm.kind, &symptom));
        // A named symptom knows its own cause, which is more likely than a warning about the whole family.
        let cause = causes.find(|alarm| symptom.subject.name.is_none() || !is_general_warning(alarm));
        let key = cause.unwrap_or(&symptom).key();
        add_starvation(alarms.entry(key).or_insert(symptom), starvation);
    }
    let mut alarms: Vec<Alarm> = alarms.into_values().collect();
    alarms.sort_by_key(|alarm| alarm.severity);
    alarms
}

fn explains(alarm: &Alarm, starvation: &Starvation) -> bool {
    alarm.kind.spec().starves_groups
        && alarm.subject.group.as_ref().is_none_or(|group| starvation.groups.contains(group))
        && alarm.subject.topic.as_ref().is_none_or(|topic| starvation.topics.contains(topic))
}

fn is_general_warning(alarm: &Alarm) -> bool {
    let is_general = alarm.subject.group.is_none() && alarm.subject.topic.is_none();
    is_general && alarm.kind.spec().severity != Severity::Critical
}

fn add_starvation(alarm: &mut Alarm, added: Starvation) {
    alarm.severity = Severity::Critical;
    let Some(known) = &mut alarm.starvation else {
        alarm.starvation = Some(added);
        return;
    };
    insert_sorted(&mut known.groups, added.groups);
    insert_sorted(&mut known.topics, added.topics);
    // Groups of one topic lack the same records, so a sum would count those several times.
    known.records = known.records.max(added.records);
    known.age_ms = known.age_ms.max(added.age_ms);
}

fn insert_sorted(names: &mut Vec<String>, added: Vec<String>) {
    for name in added {
        if let Err(index) = names.binary_search(&name) {
            names.insert(index, name);
        }
    }
}
