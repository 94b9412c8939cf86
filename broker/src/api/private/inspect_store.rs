//! InspectStore: the linking service's queries for the scorecard and the erasure check. A private API of
//! Towpath.

use futures::FutureExt;
use futures::future::join_all;
use kafka_protocol::ResponseError;
use towpath_env::Problem;
use towpath_shared_log::{
    StoreRole, check_lifecycle, check_lifecycle_in, examine_bucket, is_bucket, locate_store, locate_store_in,
};
use towpath_wire::private::{
    InspectStoreRequest, InspectStoreResponse, LinkGroupError, StoreCounters, StoreDescription,
};

use crate::WalKind;
use crate::inspect::Stored;
use crate::state::BrokerState;

pub async fn handle(broker: &BrokerState, request: InspectStoreRequest) -> InspectStoreResponse {
    respond(broker, request).await.unwrap_or_else(|problem| {
        let (code, fix) = (ResponseError::KafkaStorageError.code(), problem.fix());
        InspectStoreResponse {
            error: Some(LinkGroupError { code, message: problem.message, fix }),
            ..Default::default()
        }
    })
}

async fn respond(
    broker: &BrokerState,
    request: InspectStoreRequest,
) -> Result<InspectStoreResponse, Problem> {
    let storage = &*broker.partitions.shared;
    let mut response = InspectStoreResponse::default();
    match request {
        InspectStoreRequest::Locate => {
            let found = locate_store(&broker.store_url).await.map_err(|error| error.problem())?;
            let is_on_disk = storage.config.wal == WalKind::Disk;
            let mut wal_stores = Vec::new();
            for url in broker.metadata.image().wal_stores() {
                // A store that does not respond is listed without a region.
                let found =
                    locate_store_in(&url, &StoreRole::Wal.environment(&url)).await.unwrap_or_default();
                let (region, encryption) = (found.region, found.encryption);
                wal_stores.push(StoreDescription {
                    url,
                    region,
                    encryption,
                    wal_directory: None,
                    wal_stores: Vec::new(),
                });
            }
            response.location = Some(StoreDescription {
                wal_stores,
                url: broker.store_url.clone(),
                region: found.region,
                encryption: found.encryption,
                wal_directory: is_on_disk.then(|| storage.config.wal_directory.display().to_string()),
            });
        }
        InspectStoreRequest::Lifecycle => {
            let found = check_lifecycle(&broker.store_url).await;
            response.lifecycles.extend(found.map(|lifecycle| serde_json::json!(lifecycle)));
            for url in broker.metadata.image().wal_stores() {
                let found = check_lifecycle_in(&url, &StoreRole::Wal.environment(&url)).await;
                response.lifecycles.extend(found.map(|lifecycle| serde_json::json!(lifecycle)));
            }
        }
        InspectStoreRequest::Examine => {
            let image = broker.metadata.image();
            let mut wal_stores = image.wal_stores();
            wal_stores.extend(broker.config.storage().wal_store);
            let mut stores = vec![(&broker.store_url, StoreRole::Main)];
            stores.extend(wal_stores.iter().map(|url| (url, StoreRole::Wal)));
            stores.retain(|(url, _)| is_bucket(url));
            let checks = stores.into_iter().map(|(url, role)| examine_bucket(url, role, &broker.env).boxed());
            let checks = Vec::from_iter(checks);
            response.examined.extend(join_all(checks).await.iter().map(|found| serde_json::json!(found)));
            // A command records its backup without any broker. If the store fails, that is reported above.
            let backups = &broker.metadata.refresh().await.unwrap_or(image).backups;
            let in_use = backups.kept.iter().filter(|(_, kept)| !kept.is_retired).map(|(url, _)| url);
            response.destinations.extend(in_use.chain(backups.failed.keys()).cloned());
        }
        InspectStoreRequest::Count => {
            let separate = |verb| match storage.wal_store {
                Some(_) => broker.objects.requests.with_label_values(&["wal", verb]).get(),
                None => 0,
            };
            let (wal_puts, wal_gets) = (separate("put"), separate("get"));
            response.counters = Some(StoreCounters {
                wal_puts,
                uptime_ms: broker.env.elapsed().as_millis() as u64,
                appended_bytes: broker.partitions.appended_bytes(),
                puts: broker.objects.requests_with(&["put", "list", "copy"]).saturating_sub(wal_puts),
                gets: broker.objects.requests_with(&["get", "head"]).saturating_sub(wal_gets),
                is_folder: storage.config.store_is_folder,
            });
        }
        InspectStoreRequest::List { with_wal } => {
            response.objects = Stored(storage).list(with_wal).await?;
            let image = broker.metadata.refresh().await.map_err(|error| error.problem())?;
            let running = image.backups.running.keys().map(|url| (url.clone(), broker.env.now_ms()));
            response.backups.extend(running);
            response
                .backups
                .extend(image.backups.kept.iter().map(|(url, kept)| (url.clone(), kept.oldest_ms)));
            response
                .deleted_topics
                .extend(crate::trash::list(&image).into_iter().map(|topic| (topic.name, topic.expires_ms)));
        }
        InspectStoreRequest::Search { object, topics, key } => {
            response.search = Some(Stored(storage).search(&object, topics, key).await?);
        }
    }
    Ok(response)
}
