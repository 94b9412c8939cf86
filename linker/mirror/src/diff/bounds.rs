//! The offset range of a partition that both clusters currently have, in source offsets.

use std::collections::BTreeMap;

use towpath_linker_base::cluster::offsets;
use towpath_linker_base::error::{LinkerError, Side};
use towpath_wire::client::TopicPartition;
use towpath_wire::client::admin::OffsetSpec;

use super::comparison::Comparison;

/// The later of the two log start offsets, by partition.
///
/// # Errors
/// A cluster does not respond.
pub(super) async fn starts(
    Comparison { spec, numbering, .. }: &Comparison,
    ids: &[TopicPartition],
) -> Result<BTreeMap<TopicPartition, i64>, LinkerError> {
    let (mut source, target) = tokio::try_join!(
        offsets(&spec.source.client, Side::Source, ids, OffsetSpec::Earliest),
        offsets(&spec.target.client, Side::Target, ids, OffsetSpec::Earliest),
    )?;
    for (id, start) in target {
        let start = numbering.of(&id).start(start);
        let later = source.entry(id).or_insert(start);
        *later = start.max(*later);
    }
    Ok(source)
}

/// The end offsets of the source and the target, both as source offsets.
///
/// # Errors
/// A cluster does not respond.
pub(super) async fn ends(
    Comparison { spec, numbering, .. }: &Comparison,
    id: &TopicPartition,
    end: OffsetSpec,
) -> Result<(i64, i64), LinkerError> {
    let ids = std::slice::from_ref(id);
    let (source, target) = tokio::try_join!(
        offsets(&spec.source.client, Side::Source, ids, end),
        offsets(&spec.target.client, Side::Target, ids, end),
    )?;
    let only = |listed: BTreeMap<TopicPartition, i64>| listed.into_values().next().unwrap_or(0);
    Ok((only(source), numbering.of(id).end(only(target))))
}
