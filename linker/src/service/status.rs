//! The status of the whole service.

use towpath_api::{OperationState, ServiceStatus, TableState, UnderWay};
use towpath_linker_base::files;
use towpath_plans::alarms::Alarm;

use super::Service;
use crate::status::{ended_family, family_with};

/// The status of everything that is linked, as of now.
pub fn status(service: &Service) -> ServiceStatus {
    let open_files = files::alarm(service.env().now_ms());
    let alarms = service.alarms(open_files.clone());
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
        outages: service.outages(),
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
            .filter_map(|family| ended_family(service.journal(), service.env(), family))
            .collect(),
        observed_ms: service.env().now_ms(),
    }
}
