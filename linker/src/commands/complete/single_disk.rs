//! Until `complete`, the source has a second copy of the records. A trial's broker keeps its store in a folder,
//! so that the loss of one disk could then lose everything.

use towpath_linker_base::cluster::{Cluster, brokers};
use towpath_wire::client::To;
use towpath_wire::private::{INSPECT_STORE, InspectStoreRequest};

/// A failed query also gives only a warning, because this check must never block the command.
pub(super) async fn single_disk_warning(target: &Cluster) -> Option<String> {
    if !target.client.supports(INSPECT_STORE, 0) {
        return None;
    }
    let name = &target.name;
    let inspected = target.client.inspect_store(&To::Any, &InspectStoreRequest::Count).await;
    let Some(counters) = inspected.ok().and_then(|response| response.counters) else {
        return Some(format!(
            "warning: cannot check whether the only copy of the records will be on one machine's disk, because {name} \
             has not described its store; fix: check the store and its last backup with `towpath broker status`"
        ));
    };
    if !counters.is_folder {
        return None;
    }
    let described = target.client.describe_brokers().await.ok();
    let backup_age_ms = described.and_then(|response| response.status?.store?.separate_backup_age_ms);
    if backup_age_ms.is_some_and(|age_ms| age_ms <= brokers::BACKUP_AGE_MAX_MS) {
        return None;
    }
    Some(format!(
        "warning: the only copy of the records will be on one machine's disk, because the store of {name} is a folder \
         without a recent backup on another disk; fix: schedule `towpath broker backup`, or move the store to a bucket"
    ))
}
