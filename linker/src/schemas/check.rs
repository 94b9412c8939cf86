//! Compares the schemas of one topic in the two registries, for the gate `schemas`.

use futures::{StreamExt, TryStreamExt, stream};
use towpath_plans::gates::TopicSchemas;
use towpath_wire::schema_id::SchemaRef;

use super::registry::Registry;
use super::sample::TopicSample;
use super::usage::Usage;
use crate::error::LinkerError;

const LOOKUPS_AT_ONCE: usize = 8;

/// `usage` is the topic's according to `from`, the registry of the side that the clients leave. `is_written_there`: whether
/// producers have written on the side of `to`.
pub(super) async fn compare(
    from: &Registry,
    to: &Registry,
    topic: &str,
    sample: &TopicSample,
    usage: Usage,
    is_written_there: bool,
) -> Result<TopicSchemas, LinkerError> {
    let Usage { mut ids, subjects, unknown, plain, is_truncated } = usage;
    let TopicSample { records_read, offsets_unread, partitions_unread, .. } = *sample;
    let topic = topic.to_owned();
    let mut found = TopicSchemas {
        topic,
        records_read,
        offsets_unread,
        partitions_unread,
        plain,
        ..TopicSchemas::default()
    };
    // A record that was not read can use any version of the topic's subjects.
    if offsets_unread + partitions_unread > 0 || is_truncated {
        for subject in subjects {
            for version in from.versions(&subject, true).await? {
                if let Some(schema) = from.version(&subject, version).await? {
                    ids.entry(SchemaRef::Id(schema.id)).or_insert_with(|| subject.clone());
                }
            }
        }
    }
    let lookups: Vec<_> = ids
        .into_iter()
        .chain(unknown)
        .map(|(id, subject)| async move {
            let (left, arrived) = tokio::try_join!(from.resolve(id, &subject), to.resolve(id, &subject))?;
            // The consumers of a schema that is registered under the topic's subject pass that subject.
            let is_hidden = arrived.is_some()
                && to.hides(id, &subject).await?
                && from.versions_of(id, &subject).await?.iter().any(|version| version.subject == subject);
            Ok::<_, LinkerError>((id, left, arrived.filter(|_| !is_hidden)))
        })
        .collect();
    let resolved: Vec<_> = stream::iter(lookups).buffered(LOOKUPS_AT_ONCE).try_collect().await?;
    for (id, left, arrived) in resolved {
        let list = match (left, arrived) {
            (None, None) => &mut found.unknown,
            // The record was written with the destination's registry.
            (None, Some(_)) if is_written_there => continue,
            (None, Some(_)) => &mut found.uncompared,
            (Some(_), None) => &mut found.missing,
            (Some(left), Some(arrived)) if left == arrived => &mut found.equal,
            (Some(_), Some(_)) => &mut found.different,
        };
        list.insert(id.to_string());
    }
    Ok(found)
}
