//! Names the stores other than the main one that contain a broker's WAL.

use std::collections::BTreeSet;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::Rejection;
use crate::metadata::image::Image;

/// The URLs of one broker's separate WAL stores.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct WalStores {
    /// Of the bound WAL; `None` if that is in the main store or on a disk.
    pub current: Option<String>,
    /// The stores in which slots of earlier WALs await their deletion.
    pub former: BTreeSet<String>,
}

impl WalStores {
    pub fn is_empty(&self) -> bool {
        self.urls().next().is_none()
    }

    pub fn urls(&self) -> impl Iterator<Item = &String> {
        self.current.iter().chain(&self.former)
    }
}

/// Follows `WalBound` in the same proposal. It is a kind of its own so that an older broker stops here: that
/// broker would fence the WAL in the main store, and find it empty.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WalStoresSet {
    pub node_id: i32,
    /// The epoch of the broker's registration.
    pub epoch: i64,
    pub stores: WalStores,
}

impl WalStoresSet {
    pub(super) fn apply(&self, image: &mut Image) -> Result<(), Rejection> {
        image.check_epoch(self.node_id, self.epoch)?;
        let wal = Arc::make_mut(&mut image.wals).get_mut(&self.node_id);
        wal.ok_or(Rejection::NoWal(self.node_id))?.stores = self.stores.clone();
        Ok(())
    }
}

impl Image {
    /// The URL of the separate store that contains this broker's WAL.
    pub fn wal_store(&self, node_id: i32) -> Option<&str> {
        self.wal(node_id)?.stores.current.as_deref()
    }

    /// The separate stores that may contain slots of any broker.
    pub fn wal_stores(&self) -> BTreeSet<String> {
        self.wals.values().flat_map(|wal| wal.stores.urls()).cloned().collect()
    }
}
