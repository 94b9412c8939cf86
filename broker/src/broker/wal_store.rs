//! Opens and checks a broker's separate WAL store, before the broker registers itself.

use std::sync::Arc;

use futures::FutureExt;
use towpath_env::{Env, Problem};
use towpath_shared_log::StoreRole;

use crate::metadata::Image;
use crate::storage::{ObjectMetrics, OpenWalStore, StorageConfig, StorePrices, Stores, WalKind};

/// Counts the requests to each WAL store, at that store's prices.
pub(super) fn counted(open: OpenWalStore, objects: ObjectMetrics, env: Env) -> OpenWalStore {
    Arc::new(move |url: String| {
        let (objects, env) = (objects.priced(StorePrices::of(&url)), env.clone());
        open(url)
            .map(move |opened| opened.map(|store| store.map(|store| objects.counted(store, env))))
            .boxed()
    })
}

pub(super) fn check_setting(config: &StorageConfig, store_url: &str) -> Result<(), Problem> {
    let Some(url) = &config.wal_store else { return Ok(()) };
    let [wal, main] = [url.as_str(), store_url].map(|url| format!("{}/", url.trim_end_matches('/')));
    let (cause, fix) = if config.wal != WalKind::Object {
        ("is only used by the object WAL", "set `wal: object`")
    } else if url.starts_with("memory:") {
        ("would be lost with the process", "use a bucket or a folder")
    } else if wal.starts_with(&main) || main.starts_with(&wal) {
        ("overlaps the main store", "use another bucket, or a prefix beside that of `store`")
    } else {
        return towpath_shared_log::check_mount(url).map_err(|problem| problem.within("wal_store"));
    };
    Err(Problem::new(format!("wal_store: {url} {cause}"), fix))
}

pub(super) async fn claim(
    url: &str,
    config: &StorageConfig,
    stores: &Stores,
    image: &Image,
) -> Result<(), Problem> {
    let in_store = || image.wals.values().filter(|wal| wal.stores.current.as_deref() == Some(url));
    let has_wals = in_store().next().is_some();
    // After a clean stop, the previous main store needs nothing from the WAL store.
    stores.require_original(url, has_wals && in_store().all(|wal| wal.sealed_by.is_some())).await?;
    let probed = towpath_shared_log::probe(&stores.at(Some(url)).await?, &stores.env).await;
    probed.map_err(|error| StoreRole::Wal.adapt(error.problem()).within(format!("the WAL store {url}")))?;
    // A broker that finds another folder or bucket under the same URL could never take over from the others.
    for (&node_id, wal) in image.wals.iter() {
        let is_in_use = wal.sealed_by.is_none() && (node_id == config.node_id || image.is_serving(node_id));
        if is_in_use && image.wal_store(node_id) == Some(url) && !config.wal_accept_loss {
            stores.require_wal(url, node_id, wal.wal_id).await?;
        }
    }
    // An empty mount point must not become the store, because the next mount would hide the WALs in it.
    let is_known = image.wal_stores().contains(url);
    if is_known && !config.wal_accept_loss && !stores.is_claimed(url, image.store_id).await? {
        return Err(Problem::new(
            format!("the WAL store {url} no longer contains the objects of this cluster"),
            "mount or restore it; if it is lost, remove wal_store or set it to a new URL",
        ));
    }
    stores.claim(url, image.store_id).await?;
    stores.renew_claim(url).await
}
