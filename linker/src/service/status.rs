//! The status of the whole service.

use towpath_api::{
    FamilyStatus, GroupStatus, NextStep, OperationState, Outage, ServiceStatus, TableState, UnderWay, Wait,
};
use towpath_linker_base::{files, outage};
use towpath_plans::alarms::Alarm;

use super::Service;
use crate::family::owners::recorded_answers;
use crate::status::{family_with, recorded_family};

/// The status of everything that is linked, as of now.
pub fn status(service: &Service) -> ServiceStatus {
    let open_files = files::alarm(service.env().now_ms());
    let alarms = service.alarms(open_files.clone());
    let outages = service.outages();
    ServiceStatus {
        service: service.config().name.clone(),
        version: env!("CARGO_PKG_VERSION").into(),
        families: service.families().iter().map(|running| family_with(running, open_files.clone())).collect(),
        starting: service.starting(),
        estates: service.scans().estates(),
        tables: service
            .tables()
            .statuses()
            .into_iter()
            .filter(|it| it.state != TableState::Removed)
            .collect(),
        workers: service.worker_statuses(),
        outages: outages.clone(),
        alarms: alarms.iter().map(Alarm::to_string).collect(),
        alarm_details: alarms,
        under_way: service
            .operations()
            .map(|view| (view.state == OperationState::Running).then(|| UnderWay::from(view)))
            .into_iter()
            .flatten()
            .collect(),
        ended: service
            .journal()
            .with(|recorded| recorded.families.keys().cloned().collect::<Vec<_>>())
            .iter()
            .filter_map(|family| service.ended_family(family, &outages))
            .collect(),
        observed_ms: service.env().now_ms(),
    }
}

impl Service {
    /// The status of a family that has failed over and waits for its source; `None` for any other.
    pub fn failed_over_family(&self, family: &str, outages: &[Outage]) -> Option<FamilyStatus> {
        let starting = self.families.start_attempt(family)?;
        let record = self.record_of(family).ok().filter(|record| record.pending_failover().is_some())?;
        let source = record.linked.plan.source.clone();
        let mut status = recorded_family(&self.env, record);
        status.outages = outages.iter().filter_map(|it| outage::of_family(it.clone(), family)).collect();
        status.alarm_details = status.outages.iter().map(outage::alarm).collect();
        status.alarm_details.extend(starting.absence.alarms.iter().cloned());
        status.alarms = status.alarm_details.iter().map(Alarm::to_string).collect();
        for group in &mut status.groups {
            if let Some(seen) =
                starting.absence.groups.iter().find(|seen| seen.record.group == group.record.group)
            {
                *group = GroupStatus { record: group.record.clone(), ..seen.clone() };
            }
        }
        let (reason, fix) = starting.cause_and_fix();
        let wait = Wait::new(&source, reason, fix);
        status.next = Some(NextStep {
            action: format!("hold the groups on {source}, and count the tail"),
            waiting_for: vec![wait],
            operation: None,
            command: format!("towpath status {family} --watch"),
            advice: None,
        });
        Some(status)
    }

    /// The status of a cancelled or completed family; `None` for any other. A completed family has the alarms that
    /// concern its target, and those about forgotten clients. `outages` are those of the whole service.
    pub fn ended_family(&self, family: &str, outages: &[Outage]) -> Option<FamilyStatus> {
        let record =
            self.journal.with(|recorded| recorded.families.get(family).filter(|it| it.is_over()).cloned())?;
        let mut status = recorded_family(&self.env, record.clone());
        status.source_watch = self.source_watches.status(family);
        status.outages = outages.iter().filter_map(|it| outage::of_family(it.clone(), family)).collect();
        status.alarm_details = status.outages.iter().map(outage::alarm).collect();
        status.alarm_details.extend(self.alarms_after_completion(family));
        status.alarms = status.alarm_details.iter().map(Alarm::to_string).collect();
        status.owners = recorded_answers(&self.config, &record, &status);
        Some(status)
    }
}
