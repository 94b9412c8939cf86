//! Pins each configured cluster to the ID that its families were linked with, and keeps its brokers'
//! addresses in the store.

use object_store::path::Path;
use towpath_linker_base::config::ServiceConfig;
use towpath_linker_base::state::journal::Journal;
use towpath_wire::client::SavedPin;

use super::Supervisor;

/// A cluster that no linked family uses is not pinned, so its name can be given to another cluster.
pub(crate) fn pin_cluster(config: &ServiceConfig, journal: &Journal, name: &str) {
    let Some(cluster) = config.clusters.get(name) else { return };
    // The pin changes under the journal's lock, so that an older view cannot clear the pin of a new family.
    journal.with(|recorded| {
        let linked =
            recorded.families.values().filter(|family| !family.is_over()).map(|family| &family.linked);
        let users = linked.filter(|linked| linked.plan.source == name || linked.plan.target == name);
        match users.max_by_key(|linked| linked.at_ms) {
            Some(linked) if linked.plan.source == name => cluster.pin.set(&linked.source_cluster_id),
            Some(linked) => cluster.pin.set(&linked.target_cluster_id),
            None => cluster.pin.clear(),
        }
    });
}

/// Call this before any client connects. A family that needs the saved addresses starts once they have been
/// read.
pub(crate) fn keep_pins(supervisor: &Supervisor) {
    for name in supervisor.config.clusters.keys() {
        pin_cluster(&supervisor.config, &supervisor.journal, name);
        let Ok(config) = supervisor.config.client(name) else { continue };
        let path = Path::from_iter(["linker", "clusters", name.as_str()]);
        let store = supervisor.store.clone();
        let env = supervisor.env.clone();
        let keep = async move {
            if config.pin.is_set()
                && let Some(saved) = SavedPin::load(&config, &*store, &path, &env).await
            {
                config.pin.restore(&saved.cluster_id, saved.brokers);
            }
            SavedPin::keep_saved(&config, &*store, &path, &env).await;
        };
        let stop = supervisor.tasks.stop().clone();
        supervisor.tasks.spawn(async move {
            stop.run_until_cancelled(keep).await;
        });
    }
}
