//! Alarms as text: what is wrong, how severe it is and since when, and what to do.

use towpath_plans::alarms::Alarm;

use super::date;

/// `owner` is the family or the table, in a list that has several.
pub fn alarm(owner: Option<&str>, alarm: &Alarm) -> String {
    let since = if alarm.since_ms > 0 { format!(" since {}", date(alarm.since_ms)) } else { String::new() };
    format!(
        "{}\n  {}{since} ({})\n  fix: {}",
        first_line(owner, &alarm.headline()),
        alarm.severity.name(),
        alarm.kind.spec().name,
        alarm.fix.text
    )
}

/// The alarms of an older service, which sends only sentences. Empty if the service has sent `details`.
pub fn sentences(owner: Option<&str>, sentences: &[String], details: &[Alarm]) -> Vec<String> {
    if !details.is_empty() {
        return Vec::new();
    }
    sentences.iter().map(|sentence| first_line(owner, sentence)).collect()
}

fn first_line(owner: Option<&str>, text: &str) -> String {
    let owner = owner.map(|owner| format!("{owner}: ")).unwrap_or_default();
    format!("! {owner}{text}")
}
