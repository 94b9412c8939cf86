//! The partitions of a mirror, and which fetcher reads each.

use std::collections::BTreeMap;

use parking_lot::{Mutex, RwLock, RwLockReadGuard};
use tokio::sync::watch;
use towpath_linker_base::error::Side;
use towpath_wire::client::TopicPartition;

use super::route::RouteKey;
use crate::MirroredPartition;

type Partitions = BTreeMap<TopicPartition, MirroredPartition>;

#[derive(Default)]
pub(crate) struct Placement {
    partitions: RwLock<Partitions>,
    /// The results of [`Placement::on_route`]. Locked before `partitions`.
    by_route: Mutex<BTreeMap<(Side, RouteKey), Vec<MirroredPartition>>>,
    /// Changes when a partition is added.
    pub grown: watch::Sender<()>,
}

impl Placement {
    pub fn read(&self) -> RwLockReadGuard<'_, Partitions> {
        self.partitions.read()
    }

    /// Each change of a leader or a worker must be made here.
    pub fn change<T>(&self, change: impl FnOnce(&mut Partitions) -> T) -> T {
        let mut partitions = self.partitions.write();
        let count = partitions.len();
        let result = change(&mut partitions);
        let has_grown = partitions.len() > count;
        drop(partitions);
        self.by_route.lock().clear();
        self.grown.send_if_modified(|()| has_grown);
        result
    }

    pub fn on_route(&self, origin: Side, key: RouteKey) -> Vec<MirroredPartition> {
        let is_on_route = |mirrored: &&MirroredPartition| mirrored.route(origin).key() == key;
        let select = || self.read().values().filter(is_on_route).cloned().collect();
        self.by_route.lock().entry((origin, key)).or_insert_with(select).clone()
    }
}
