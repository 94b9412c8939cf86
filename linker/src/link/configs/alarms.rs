//! The alarms about topic configs that the link has restored, or does not copy.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;
use towpath_linker_base::cluster::limits::has_old_format;
use towpath_plans::Side;
use towpath_plans::alarms::{Alarm, AlarmKind};
use towpath_plans::changes::{Action, Decision, Step, Values};
use towpath_plans::gates::quoted;

use super::changes::ComparedConfigs;
use super::retention::deletes_more;
use super::settings::{AFTER, BEFORE, Configs, DIFFERENCE, TIMESTAMPS, value};

/// An operator changes all topics alike. Further configs are reported when these have been fixed.
const REPORTED_MAX: usize = 10;
/// A broker can describe the previous value for a while after its controller has acknowledged a write.
const EFFECTIVE_WITHIN: Duration = Duration::from_secs(30);

/// Both maps are by topic and config.
#[derive(Default)]
pub(crate) struct ConfigAlarms {
    findings: Mutex<BTreeMap<String, BTreeMap<String, Finding>>>,
    acknowledged: Mutex<BTreeMap<String, BTreeMap<String, AcknowledgedCopy>>>,
}

/// A copy that a cluster has acknowledged, and that no comparison has seen take effect.
struct AcknowledgedCopy {
    /// The values that required the copy.
    values: Values,
    /// The first acknowledgement, on the monotonic clock.
    at: Duration,
    is_ineffective: bool,
}

struct Finding {
    alarm: Alarm,
    /// Whether the target deletes or rejects records that the source keeps.
    endangers_records: bool,
    /// `None` if the config still differs.
    restored: Option<Restored>,
}

/// The link restores a config within seconds, so its alarm must last until a topic operator's next
/// reconciliation.
struct Restored {
    /// The value that the target had. It is harmless once the source has it too.
    replaced: Option<String>,
    /// On the monotonic clock.
    alarm_until: Duration,
}

impl ConfigAlarms {
    /// Raises the alarms of a comparison's decisions, and ends those whose cause is gone.
    pub fn update(&self, compared: &ComparedConfigs<'_>, decisions: &[Decision], now: Duration) {
        self.check_acknowledged(compared.topic, decisions, now);
        let mut topics = self.findings.lock();
        let findings = topics.entry(compared.topic.to_owned()).or_default();
        findings.retain(|key, finding| match &finding.restored {
            Some(restored) => {
                now < restored.alarm_until && restored.replaced.as_deref() != value(compared.source, key)
            }
            // The alarm about a rejected copy lasts while the link repeats that copy.
            None => {
                decisions.iter().any(|decision| {
                    decision.key == *key && matches!(decision.step, Step::Reconcile(Action::Copy { .. }))
                }) && finding.alarm.kind == AlarmKind::ChangeNotFollowed
            }
        });
        for decision in decisions {
            if let Step::Reconcile(Action::Copy { to }) = decision.step
                && self.is_ineffective(compared.topic, &decision.key)
            {
                findings.insert(decision.key.clone(), ineffective_copy(compared, &decision.key, to));
            } else if let Some(finding) = finding(compared, decision, now) {
                findings.insert(decision.key.clone(), finding);
            }
        }
        if compared.moved.is_some() {
            findings.extend(write_back_findings(compared));
        }
    }

    /// Records that a cluster has accepted the copy that `decision` requires.
    pub fn acknowledge_copy(&self, topic: &str, decision: &Decision, now: Duration) {
        let copy = AcknowledgedCopy { values: decision.values.clone(), at: now, is_ineffective: false };
        self.acknowledged
            .lock()
            .entry(topic.to_owned())
            .or_default()
            .entry(decision.key.clone())
            .or_insert(copy);
    }

    /// Whether an acknowledged copy has not taken effect in time. The link does not repeat such a copy.
    pub fn is_ineffective(&self, topic: &str, key: &str) -> bool {
        let topics = self.acknowledged.lock();
        topics.get(topic).and_then(|copies| copies.get(key)).is_some_and(|copy| copy.is_ineffective)
    }

    /// Forgets the copies after which either value has changed.
    fn check_acknowledged(&self, topic: &str, decisions: &[Decision], now: Duration) {
        if let Some(copies) = self.acknowledged.lock().get_mut(topic) {
            copies.retain(|key, copy| {
                copy.is_ineffective = now >= copy.at + EFFECTIVE_WITHIN;
                decisions.iter().any(|decision| decision.key == *key && decision.values == copy.values)
            });
        }
    }

    /// Raises the alarm about a change that cannot be copied to the side `to`.
    pub fn reject(&self, topic: &str, decision: &Decision, to: Side, reason: &str) {
        let Decision { key, values, .. } = decision;
        let from = to.other();
        let cause =
            format!("{key} of {topic} was changed on the {from}, and is not copied to the {to}: {reason}");
        let fix =
            format!("{} on the {to}, or undo the change on the {from}", instruction(key, values.on(from)));
        let alarm = Alarm::new(AlarmKind::ChangeNotFollowed, cause, fix).of_topic(topic).named(key);
        let finding = Finding { alarm, endangers_records: false, restored: None };
        self.findings.lock().entry(topic.to_owned()).or_default().insert(key.clone(), finding);
    }

    /// Ends the alarm about a config that has been copied after all.
    pub fn end(&self, topic: &str, key: &str) {
        if let Some(findings) = self.findings.lock().get_mut(topic) {
            findings.retain(|other, finding| other != key || finding.restored.is_some());
        }
    }

    pub fn retain_topics(&self, is_linked: impl Fn(&String) -> bool) {
        self.findings.lock().retain(|topic, findings| !findings.is_empty() && is_linked(topic));
        self.acknowledged.lock().retain(|topic, copies| !copies.is_empty() && is_linked(topic));
    }

    pub fn all(&self, now: Duration) -> Vec<Alarm> {
        self.active(now, |_| true)
    }

    pub fn endangering_records(&self, now: Duration) -> Vec<Alarm> {
        self.active(now, |finding| finding.endangers_records)
    }

    fn active(&self, now: Duration, is_wanted: impl Fn(&Finding) -> bool) -> Vec<Alarm> {
        let topics = self.findings.lock();
        let mut findings: Vec<&Finding> = topics.values().flat_map(BTreeMap::values).collect();
        findings.retain(|finding| {
            is_wanted(finding) && finding.restored.as_ref().is_none_or(|restored| now < restored.alarm_until)
        });
        findings.sort_by_key(|finding| (finding.alarm.severity, !finding.endangers_records));
        findings.into_iter().take(REPORTED_MAX).map(|finding| finding.alarm.clone()).collect()
    }
}

fn finding(compared: &ComparedConfigs<'_>, decision: &Decision, now: Duration) -> Option<Finding> {
    let Step::Reconcile(action) = decision.step else { return None };
    let ComparedConfigs { topic, source, target, .. } = *compared;
    let Decision { key, values, .. } = decision;
    let (on_source, on_target) = (shown(source, key), shown(target, key));
    let (like_source, like_target) = (instruction(key, &values.source), instruction(key, &values.target));
    let if_intended = format!("if the change is intended, set {key}={on_target} on both clusters");
    let mut endangers_records = false;
    let mut restored = None;
    let (kind, cause, fix) = match action {
        Action::Nothing | Action::Keep | Action::Copy { .. } => return None,
        Action::Restore(kind) => {
            endangers_records = compared.endangers_records(key);
            let replaced = value(target, key).map(str::to_owned);
            restored = Some(Restored { replaced, alarm_until: now + Duration::from_millis(kind.lasts_ms()) });
            let recently = format!("{topic} on the target in the last {} minutes", kind.lasts_ms() / 60_000);
            let restored_value = decision.written().unwrap_or(on_source);
            let like_restored = instruction(key, &decision.written().map(str::to_owned));
            let mut cause = if compared.is_overridden(key) {
                format!("{key}={on_target} was set for {recently}, and the link has undone that")
            } else {
                format!("{key}={restored_value} was removed from {recently}, and the link has undone that")
            };
            if endangers_records {
                cause.push_str(&format!("; {on_target} can delete or reject records that the source keeps"));
            }
            let fix = format!(
                "{like_restored} in the tool that manages the target's topics, such as a Strimzi KafkaTopic, or give \
                 MirrorMaker 2 sync.topic.configs.enabled=false; {if_intended}; the alarm ends by itself unless \
                 the change is repeated"
            );
            (kind, cause, fix)
        }
        // The general fix could give the source `LogAppendTime`.
        Action::Alarm { .. } | Action::Conflict(_) if key == TIMESTAMPS && compared.moved.is_some() => {
            let cause =
                format!("{key} of {topic} is {on_source} on the source, and {on_target} on the target");
            let fix = format!("set {key}=CreateTime on the target, and change it after the completion");
            (AlarmKind::ChangeNotFollowed, cause, fix)
        }
        Action::Alarm { kind, changed: Side::Target } | Action::Conflict(kind)
            if deletes_more(key, source, target) =>
        {
            endangers_records = true;
            let cause = format!(
                "with {key}={on_target}, the target deletes records of {topic} that the source keeps"
            );
            (kind, cause, format!("{like_source} on the target; {if_intended}"))
        }
        Action::Alarm { kind, changed } => {
            let cause = format!(
                "{key} of {topic} was changed on the {changed} only: it is {on_source} on the source, and {on_target} on \
                 the target"
            );
            let is_shortened = changed == Side::Source && deletes_more(key, target, source);
            let warning = if is_shortened { ", which deletes the last copy of older records" } else { "" };
            let fix = format!(
                "if the change is meant for both clusters, {} on the {}{warning}; otherwise undo it",
                instruction(key, values.on(changed)),
                changed.other()
            );
            (kind, cause, fix)
        }
        Action::Conflict(kind) => {
            let cause = format!(
                "{key} of {topic} is {on_source} on the source, and {on_target} on the target; the link cannot tell \
                 which value is intended"
            );
            (kind, cause, format!("{like_source} on the target, or {like_target} on the source"))
        }
    };
    let alarm = Alarm::new(kind, cause, fix).of_topic(topic).named(key);
    Some(Finding { alarm, endangers_records, restored })
}

/// The conditions of the producers' gate `settings` that no longer hold, by config. They follow from the source's
/// values alone, whichever side has changed.
fn write_back_findings(compared: &ComparedConfigs<'_>) -> Vec<(String, Finding)> {
    let ComparedConfigs { topic, source, source_bootstrap, .. } = *compared;
    let found = |key: &str, needed: &str, harm: &str| {
        let cause = format!("{topic} has {key}={} on the source, which {harm}", shown(source, key));
        let fix = format!(
            "run `kafka-configs.sh --bootstrap-server {} --alter --entity-type topics --entity-name {} --add-config \
             {key}={needed}`",
            source_bootstrap.join(","),
            quoted(topic)
        );
        let alarm = Alarm::new(AlarmKind::WriteBackConfig, cause, fix).of_topic(topic).named(key);
        (key.to_owned(), Finding { alarm, endangers_records: false, restored: None })
    };
    let mut findings = Vec::new();
    if value(source, TIMESTAMPS) == Some("LogAppendTime") {
        let harm = "replaces the timestamps of the records that the link writes back; the diff lists those records, and \
                    the target has their original timestamps";
        findings.push(found(TIMESTAMPS, "CreateTime", harm));
    }
    if has_old_format(source) {
        findings.push(found(
            "message.format.version",
            "0.11.0",
            "rejects the records that the link writes back",
        ));
    }
    findings
}

fn ineffective_copy(compared: &ComparedConfigs<'_>, key: &str, to: Side) -> Finding {
    let (topic, from) = (compared.topic, to.other());
    let cause = format!(
        "{key} of {topic} was changed on the {from}; the {to} has accepted the same change, but the change has not \
         taken effect there"
    );
    let has_old_bound =
        to == Side::Source && [BEFORE, AFTER].contains(&key) && compared.source.contains_key(DIFFERENCE);
    let remedy = if has_old_bound {
        format!("lift {DIFFERENCE} of the source's topic, which applies where {key} sets no limit")
    } else {
        format!("make the change in the tool that manages the {to}'s topics")
    };
    let fix = format!("{remedy}; or undo the change on the {from}");
    let alarm = Alarm::new(AlarmKind::ChangeNotFollowed, cause, fix).of_topic(topic).named(key);
    Finding { alarm, endangers_records: false, restored: None }
}

fn shown<'a>(configs: &'a Configs, key: &str) -> &'a str {
    value(configs, key).unwrap_or("unset")
}

fn instruction(key: &str, value: &Option<String>) -> String {
    match value {
        Some(value) => format!("set {key}={value}"),
        None => format!("remove {key}"),
    }
}
