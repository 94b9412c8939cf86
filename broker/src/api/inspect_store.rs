//! InspectStore: the linking service's queries for the scorecard and the erasure check. A private API of Towpath.

use kafka_protocol::ResponseError;
use towpath_env::Problem;
use towpath_shared_log::{check_lifecycle, locate_store};
use towpath_wire::private::{
    InspectStoreRequest, InspectStoreResponse, LinkGroupError, StoreCounters, StoreDescription,
};

use crate::WalKind;
use crate::api::Shared;
use crate::inspect::Stored;

/// Responds to one InspectStore request.
pub async fn handle(broker: &Shared, request: InspectStoreRequest) -> InspectStoreResponse {
    respond(broker, request).await.unwrap_or_else(|problem| {
        let (code, fix) = (ResponseError::KafkaStorageError.code(), problem.fix());
        InspectStoreResponse {
            error: Some(LinkGroupError { code, message: problem.message, fix }),
            ..Default::default()
        }
    })
}

async fn respond(broker: &Shared, request: InspectStoreRequest) -> Result<InspectStoreResponse, Problem> {
    let storage = &*broker.partitions.shared;
    let mut response = InspectStoreResponse::default();
    match request {
        InspectStoreRequest::Locate => {
            let found = locate_store(&broker.store_url).await.map_err(|error| error.problem())?;
            let is_on_disk = storage.config.wal == WalKind::Disk;
            response.location = Some(StoreDescription {
                url: broker.store_url.clone(),
                region: found.region,
                encryption: found.encryption,
                wal_directory: is_on_disk.then(|| storage.config.wal_directory.display().to_string()),
            });
        }
        InspectStoreRequest::Lifecycle => {
            let found = check_lifecycle(&broker.store_url).await;
            response.lifecycles.extend(found.map(|lifecycle| serde_json::json!(lifecycle)));
        }
        InspectStoreRequest::Count => {
            response.counters = Some(StoreCounters {
                uptime_ms: broker.env.elapsed().as_millis() as u64,
                appended_bytes: broker.partitions.appended_bytes(),
                puts: broker.objects.requests_with(&["put", "list", "copy"]),
                gets: broker.objects.requests_with(&["get", "head"]),
                is_folder: storage.config.store_is_folder,
            });
        }
        InspectStoreRequest::List { with_wal } => response.objects = Stored(storage).list(with_wal).await?,
        InspectStoreRequest::Search { object, topics, key } => {
            response.search = Some(Stored(storage).search(&object, topics, key).await?);
        }
    }
    Ok(response)
}
