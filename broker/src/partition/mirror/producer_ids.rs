//! Gives mirrored batches the producer IDs that they have on this cluster.

use std::collections::BTreeSet;

use bytes::BytesMut;
use towpath_wire::batch::{Batch, ControlKind, patch_producer_id};

use crate::metadata::Format;
use crate::metadata::entry::{Entry, FormatRaised};
use crate::partition::{Partition, Refusal, producer_alias, refuse};

impl Partition {
    /// Restores the IDs of this cluster's forwarded producers, and translates those of other producers that
    /// could collide with them. The caller holds the mirror's gate.
    pub(super) async fn with_local_producer_ids(
        &self,
        mut batches: Vec<Batch>,
        log_end: i64,
    ) -> Result<Vec<Batch>, Refusal> {
        let image = self.shared.metadata.image();
        // Version 0.6 has mirrored the beginning of these transactions, and their markers must have the same ID.
        let mut untranslated: BTreeSet<i64> = {
            let state = self.state.lock();
            state.log.transactions.open().map(|(id, _)| id).filter(|id| image.may_allocate(*id)).collect()
        };
        let mut has_translated = false;
        for batch in &mut batches {
            let source_id = batch.producer_id();
            if untranslated.contains(&source_id) {
                let is_marker =
                    matches!(batch.control_kind(), Some(ControlKind::Commit | ControlKind::Abort));
                if is_marker && batch.base_offset() >= log_end {
                    untranslated.remove(&source_id);
                }
            } else if let Some(own) = producer_alias::from_source(source_id, &image) {
                *batch = with_producer_id(batch, own)?;
            } else if image.mirrored_producer_id(source_id) != source_id {
                *batch = with_producer_id(batch, image.mirrored_producer_id(source_id))?;
                has_translated = true;
            }
        }
        if has_translated && image.format < Format::V3 {
            self.exclude_older_brokers().await?;
        }
        Ok(batches)
    }

    /// An older broker that received this partition would not translate a marker, and its transaction would
    /// stay open for ever.
    async fn exclude_older_brokers(&self) -> Result<(), Refusal> {
        let metadata = &self.shared.metadata;
        let image = metadata.refresh().await.map_err(|error| Refusal::Store(error.to_string()))?;
        if image.format >= Format::V3 {
            return Ok(());
        }
        let mut readers = vec![self.shared.incarnation()];
        for (node_id, member) in image.members() {
            if member.format >= Format::V3 {
                readers.push(image.incarnation(node_id));
            } else if member.state.is_live() {
                return Err(Refusal::OlderBroker { node_id });
            }
        }
        let raised =
            FormatRaised { format: Format::V3, readers, upgraded_ms: Some(self.shared.env.now_ms()) };
        metadata
            .propose(Entry::FormatRaised(raised))
            .await
            .map_err(|error| Refusal::Store(format!("could not raise the store's format: {error}")))?;
        tracing::info!(
            format = Format::V3.0,
            "raised the store's format to mirror another bundled cluster; older versions can no longer open it"
        );
        Ok(())
    }
}

fn with_producer_id(batch: &Batch, producer_id: i64) -> Result<Batch, Refusal> {
    let mut bytes = BytesMut::from(&batch.bytes()[..]);
    patch_producer_id(&mut bytes, producer_id);
    Batch::new(bytes.freeze()).map_err(refuse)
}
