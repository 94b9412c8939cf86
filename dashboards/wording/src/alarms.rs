//! Merges the alarms of several families or tables into one list, the most severe first.

use towpath_api::{FamilyStatus, TableState, TableStatus};
use towpath_plans::alarms::{Alarm, AlarmKind, Severity};

/// Further alarms are only in the status of their families.
const FAMILY_ALARMS_MAX: usize = 5;

/// An alarm in a merged list.
#[derive(Clone, Copy, Debug)]
pub struct OwnedAlarm<'a> {
    /// The family or the table; `None` for an outage, and for an alarm of the service.
    pub owner: Option<&'a str>,
    pub alarm: &'a Alarm,
}

/// The alarms at the top of the service's status.
pub struct ServiceAlarms<'a> {
    pub shown: Vec<OwnedAlarm<'a>>,
    /// The number of further alarms of families.
    pub omitted: usize,
}

/// `shared` has the outages and the alarms of the service. Each family that they concern lists them too.
pub fn of_service<'a>(
    shared: &'a [Alarm],
    families: impl IntoIterator<Item = &'a FamilyStatus>,
) -> ServiceAlarms<'a> {
    let mut of_families = Vec::new();
    for family in families {
        for alarm in &family.alarm_details {
            if !shared.iter().any(|other| other.kind == alarm.kind && other.subject == alarm.subject) {
                of_families.push(OwnedAlarm { owner: Some(family.family.as_str()), alarm });
            }
        }
    }
    sort(&mut of_families);
    let omitted = of_families.len().saturating_sub(FAMILY_ALARMS_MAX);
    let mut shown: Vec<OwnedAlarm<'a>> =
        shared.iter().map(|alarm| OwnedAlarm { owner: None, alarm }).collect();
    shown.extend(of_families.into_iter().take(FAMILY_ALARMS_MAX));
    sort(&mut shown);
    ServiceAlarms { shown, omitted }
}

pub fn of_tables<'a>(tables: impl IntoIterator<Item = &'a TableStatus>) -> Vec<OwnedAlarm<'a>> {
    let mut alarms = Vec::new();
    for table in tables {
        let owner = Some(table.table.as_str());
        alarms.extend(table.alarm_details.iter().map(|alarm| OwnedAlarm { owner, alarm }));
    }
    sort(&mut alarms);
    alarms
}

/// The order of a single family's alarms.
fn sort(alarms: &mut [OwnedAlarm<'_>]) {
    alarms.sort_by_key(|owned| (owned.alarm.severity, owned.alarm.kind));
}

/// The severity of the most severe alarm.
pub fn severity(alarms: &[Alarm]) -> Option<Severity> {
    alarms.iter().map(|alarm| alarm.severity).min()
}

/// Sorts the tables with the most severe alarms first, and removed tables last.
pub fn table_order(table: &TableStatus) -> (bool, Option<Severity>, bool) {
    (table.alarms.is_empty(), severity(&table.alarm_details), table.state == TableState::Removed)
}

/// Whether an alarm of the service already says why `family` does not run.
pub fn reports_start_of(service_alarms: &[Alarm], family: &str) -> bool {
    service_alarms.iter().any(|alarm| {
        alarm.kind == AlarmKind::FamilyNotRunning && alarm.subject.name.as_deref() == Some(family)
    })
}
