//! The status of the whole service.

use towpath_api::{OperationState, ServiceStatus, TableState, UnderWay};
use towpath_linker_base::files;

use super::Service;
use crate::link::other_topics::unclaimed_alarms;
use crate::status::{ended_family, family_with};

/// The status of everything that is linked, as of now.
pub fn status(service: &Service) -> ServiceStatus {
    let open_files = files::alarm(service.env().now_ms());
    let unclaimed = unclaimed_alarms(service.families().iter().map(|running| &running.link.other_topics));
    let mut sources = service.families();
    sources.sort_by(|left, right| left.link.source.name.cmp(&right.link.source.name));
    sources.dedup_by(|left, right| left.link.source.name == right.link.source.name);
    let switches = sources.iter().flat_map(|running| running.source_switch_alarms());
    let own = service.journal().store_alarm().into_iter().chain(service.supervisor.overload.alarm());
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
        outages: service.outages(),
        alarms: own.chain(switches).chain(unclaimed).collect(),
        under_way: service
            .operations()
            .views(Some(OperationState::Running))
            .iter()
            .map(UnderWay::from)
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
