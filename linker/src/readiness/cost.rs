//! Measures the inputs of a family's cost estimate.

use std::time::Duration;

use towpath_api::Progress;
use towpath_linker_base::cluster::brokers::describe;
use towpath_linker_base::error::LinkerError;
use towpath_linker_base::operation::Operation;
use towpath_plans::Side;
use towpath_plans::cost::{Inputs, StoreUse, ZoneUse};
use towpath_wire::client::ManagedService;
use towpath_wire::private::InspectStoreRequest;

use super::MeasuredFamily;
use super::reading::REQUEST_TIMEOUT;
use super::store::{counters, inspect, is_bundled};
use crate::discovery::{ScanHooks, ScanOptions, ScanProgress, scan, scan_client};
use crate::producers::capacity::target_wal;

/// The time over which write rates are measured.
const SAMPLE: Duration = Duration::from_secs(5);

/// Scans the source; after completion, only the target still has the workload.
pub(crate) async fn inputs(family: &MeasuredFamily, operation: &Operation) -> Result<Inputs, LinkerError> {
    let (config, is_completed) = (&family.config, family.running().is_none());
    let name = family.cluster_name(if is_completed { Side::Target } else { Side::Source });
    operation.step(None, format!("measuring the workload on {name}"));
    let on_progress = |ScanProgress { step, done, total }| {
        operation.progress(Some(Progress { what: step.into(), done, total }))
    };
    let options = ScanOptions {
        sample: SAMPLE,
        requests_per_s_max: config.discovery.requests_per_s_max,
        reads_records: false,
    };
    let hooks = ScanHooks { on_progress: &on_progress, ..ScanHooks::default() };
    let inventory = Box::pin(scan(name, scan_client(config, name)?, family.env(), options, hooks)).await?;
    let mut inputs = Inputs::default();
    inputs.is_family = true;
    inputs.measure_topics(&inventory, |topic| family.plan.mirrors(topic));
    if is_completed {
        inputs.assume_usual_cluster();
    }
    let target = family.connect(Side::Target, "scorecard", REQUEST_TIMEOUT).await?.client;
    let source =
        config.client(family.cluster_name(Side::Source)).ok().and_then(|source| source.managed_service());
    for (side, service) in [(Side::Source, source), (Side::Target, target.managed_service())] {
        inputs.free_replication.extend(
            matches!(service, Some(ManagedService::Msk | ManagedService::MskServerless)).then_some(side),
        );
    }
    if !is_bundled(&target) {
        inputs.measure_kafka_target(target.brokers().len());
        return Ok(inputs);
    }
    inputs.measure_target_brokers(target.brokers().len());
    if let Some(wal) = target_wal(&target).await {
        inputs.measure_batching(wal);
    }
    let location = inspect(&target, Side::Target, &InspectStoreRequest::Locate)
        .await
        .ok()
        .and_then(|response| response.location);
    if location.as_ref().is_some_and(|location| !location.wal_stores.is_empty()) {
        inputs.assume_wal_store();
    }
    if location.is_some_and(|location| location.wal_directory.is_some()) {
        inputs.measure_disk_wal();
    }
    let brokers =
        counters(&target, Side::Target).await.into_iter().flat_map(|counters| counters.0.into_values());
    let used = brokers.filter(|used| !used.is_folder).map(|used| StoreUse {
        uptime_ms: used.uptime_ms,
        appended_bytes: used.appended_bytes,
        puts: used.puts,
        gets: used.gets,
        wal_puts: used.wal_puts,
    });
    inputs.measure_store(&used.collect::<Vec<_>>());
    if let Some(bytes) = describe(&target, Side::Target).await.ok().and_then(|status| status.record_bytes()) {
        inputs.measure_zones(ZoneUse {
            total_bytes: bytes.total,
            cross_zone_bytes: bytes.cross_zone,
            unknown_zone_bytes: bytes.unknown_zone,
        });
    }
    Ok(inputs)
}
