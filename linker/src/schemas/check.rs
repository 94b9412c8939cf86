//! Compares the schemas of one topic in the two registries, for the gate `schemas`.

use std::collections::BTreeSet;

use futures::{StreamExt, TryStreamExt, stream};
use towpath_linker_base::error::LinkerError;
use towpath_plans::gates::TopicSchemas;
use towpath_wire::schema_id::SchemaRef;

use super::formats::OtherRef;
use super::registry::{Registry, Resolved};
use super::sample::TopicSample;
use super::usage::Usage;

const LOOKUPS_AT_ONCE: usize = 16;
/// Keys or values with more prefixes of another format than this are plain data, such as counters.
const OTHER_IDS_MAX: usize = 64;

/// What one id means in each registry.
struct Lookup {
    id: String,
    left: Option<Resolved>,
    arrived: Option<Resolved>,
}

/// `usage` is the topic's according to `from`, the registry of the side that the clients leave.
/// `is_written_there`: whether producers have written on the side of `to`.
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
        needs_export: to.apicurio.is_some(),
        ..TopicSchemas::default()
    };
    // A record that was not read can use any version of the topic's subjects.
    if offsets_unread + partitions_unread > 0 || is_truncated {
        for subject in subjects {
            let versions = from.versions(&subject, true).await?;
            let reads: Vec<_> = versions.into_iter().map(|version| from.version(&subject, version)).collect();
            for schema in concurrently(reads).await?.into_iter().flatten() {
                ids.entry(SchemaRef::Id(schema.id)).or_insert_with(|| subject.clone());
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
            Ok(Lookup { id: id.to_string(), left, arrived: arrived.filter(|_| !is_hidden) })
        })
        .collect();
    let mut resolved = concurrently(lookups).await?;
    resolved.extend(other_formats(from, to, sample, &mut found).await?);
    for Lookup { id, left, arrived } in resolved {
        let list = match (left, arrived) {
            (None, None) => &mut found.unknown,
            // The record was written with the destination's registry.
            (None, Some(_)) if is_written_there => continue,
            (None, Some(_)) => &mut found.uncompared,
            (Some(_), None) => &mut found.missing,
            (Some(left), Some(arrived)) if left == arrived => &mut found.equal,
            (Some(_), Some(_)) => &mut found.different,
        };
        list.insert(id);
    }
    Ok(found)
}

/// Looks up Apicurio's ids if both registries are Apicurio. Every other reference is added to
/// `found.unchecked`.
async fn other_formats(
    from: &Registry,
    to: &Registry,
    sample: &TopicSample,
    found: &mut TopicSchemas,
) -> Result<Vec<Lookup>, LinkerError> {
    let mut ids = BTreeSet::new();
    for (name, field) in [("keys", &sample.keys), ("values", &sample.values)] {
        ids.extend(field.other_in_headers.iter().copied());
        // Apicurio's serializers can write either kind of id in 4 bytes, and its Confluent-compatible API
        // resolves only one.
        if let (Some(apicurio), Some(_)) = (&from.apicurio, &to.apicurio)
            && field.has_other_sizes
            && field.candidates.len() <= OTHER_IDS_MAX
        {
            for id in &field.candidates {
                let SchemaRef::Id(number) = *id else { continue };
                for meaning in [OtherRef::GlobalId(number.into()), OtherRef::ContentId(number.into())] {
                    if apicurio.resolve(meaning).await?.is_some() {
                        ids.insert(meaning);
                    }
                }
            }
        }
        let candidates = &field.other_candidates;
        let are_few = candidates.len() <= OTHER_IDS_MAX;
        let looks_framed =
            are_few && !field.has_plain && !candidates.keys().all(|id| id.may_be_windowed_key());
        for (&id, &is_repeated) in candidates {
            let mut is_known = false;
            if let (OtherRef::EitherId(number), Some(apicurio)) = (id, &from.apicurio)
                && (are_few || is_repeated)
            {
                for meaning in [OtherRef::GlobalId(number), OtherRef::ContentId(number)] {
                    if apicurio.resolve(meaning).await?.is_some() {
                        is_known = true;
                        ids.insert(meaning);
                    }
                }
            }
            if !is_known && (looks_framed || (is_repeated && id.is_random_uuid())) {
                ids.insert(if let (OtherRef::EitherId(number), Some(_)) = (id, &from.apicurio) {
                    OtherRef::GlobalId(number)
                } else {
                    id
                });
            } else if !is_known {
                found.plain.insert(name.to_owned());
            }
        }
    }
    let registries = from.apicurio.as_ref().zip(to.apicurio.as_ref());
    let (mut ids, unchecked): (BTreeSet<OtherRef>, BTreeSet<OtherRef>) = ids
        .into_iter()
        .partition(|id| registries.is_some() && matches!(id, OtherRef::GlobalId(_) | OtherRef::ContentId(_)));
    found.unchecked = unchecked.iter().map(ToString::to_string).collect();
    let Some((from, to)) = registries else { return Ok(Vec::new()) };
    if sample.offsets_unread + sample.partitions_unread > 0
        || sample.keys.is_truncated
        || sample.values.is_truncated
    {
        let mut siblings = BTreeSet::new();
        for id in &ids {
            if !siblings.contains(id) {
                siblings.extend(from.siblings(*id, &found.topic).await?);
            }
        }
        ids.extend(siblings);
    }
    let lookups: Vec<_> = ids
        .into_iter()
        .map(|id| async move {
            let (left, arrived) = tokio::try_join!(from.resolve(id), to.resolve(id))?;
            Ok(Lookup { id: id.to_string(), left, arrived })
        })
        .collect();
    concurrently(lookups).await
}

pub(super) async fn concurrently<T>(
    requests: Vec<impl Future<Output = Result<T, LinkerError>>>,
) -> Result<Vec<T>, LinkerError> {
    stream::iter(requests).buffer_unordered(LOOKUPS_AT_ONCE).try_collect().await
}
