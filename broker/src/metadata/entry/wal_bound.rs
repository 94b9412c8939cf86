//! Binds a broker's write-ahead log to the store.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::Rejection;
use crate::metadata::PartitionId;
use crate::metadata::image::{Image, WalImage, WalPosition};

/// Binds a broker's WAL to the store. Another WAL is rejected unless the entry names the one that it
/// replaces, either because that one is sealed or because the loss of its records is accepted. Before a
/// sealed WAL is written again, it is bound again; until then it stays sealed, even if brokers register and
/// crash.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WalBound {
    /// The broker.
    pub node_id: i32,
    /// The epoch of the registration that binds it.
    pub epoch: i64,
    pub wal_id: Uuid,
    /// The first slot of an object WAL; `None`: it is a disk WAL.
    #[serde(default)]
    pub position: Option<WalPosition>,
    /// The WAL that it replaces, if any.
    #[serde(default)]
    pub replaces: Option<Uuid>,
    /// The replaced WAL was not sealed. The broker binds the WAL again once it has settled that loss.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub follows_loss: bool,
    /// After a loss of WAL records, the offset at which each internal partition may lack records. Unlike an entry
    /// of its own, this field needs no new format of the store.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lost_at: Option<Vec<(PartitionId, i64)>>,
}

impl WalBound {
    /// For the WAL that is already bound.
    pub fn again(node_id: i32, epoch: i64, wal_id: Uuid) -> WalBound {
        WalBound {
            node_id,
            epoch,
            wal_id,
            position: None,
            replaces: None,
            follows_loss: false,
            lost_at: None,
        }
    }

    pub(super) fn apply(&self, image: &mut Image) -> Result<(), Rejection> {
        image.check_epoch(self.node_id, self.epoch)?;
        let bound = image.wals.get(&self.node_id).map_or(Uuid::nil(), |wal| wal.wal_id);
        if bound == self.wal_id {
            // The same WAL is written again.
            if let Some(wal) = Arc::make_mut(&mut image.wals).get_mut(&self.node_id) {
                wal.sealed_by = None;
                wal.follows_loss = self.follows_loss;
            }
            if let Some(lost_at) = &self.lost_at {
                Arc::make_mut(&mut image.damage).record_wal_loss(image.version, lost_at);
            }
            return Ok(());
        }
        if !bound.is_nil() && self.replaces != Some(bound) {
            return Err(Rejection::OtherWalBound { node_id: self.node_id, bound, offered: self.wal_id });
        }
        // A new WAL counts from zero. The snapshot stays: it is the producer state for the records in the
        // store.
        let wals = Arc::make_mut(&mut image.wals);
        let before = wals.remove(&self.node_id).unwrap_or_default();
        let sealed = before.sealed_by.is_some();
        let bound = WalImage {
            wal_id: self.wal_id,
            position: self.position,
            replaced: sealed.then_some(before.wal_id),
            follows_loss: self.follows_loss,
            snapshot: before.snapshot,
            former: before.former,
            ..WalImage::default()
        };
        wals.insert(self.node_id, bound);
        Ok(())
    }
}
