//! Ends the suspension of a family whose source has returned after a failover. The groups' own tasks hold the
//! groups on the source. This task waits for them, checks the boundaries, and counts the tails.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::{StreamExt, TryStreamExt, stream};
use towpath_linker_base::cluster::offsets;
use towpath_linker_base::error::{LinkerError, Side};
use towpath_linker_base::state::{Entry, Recorded};
use towpath_linker_mirror::failover::{BoundaryCheck, partition_of};
use towpath_plans::evidence::Body;
use towpath_plans::failover::{Boundary, FailoverChange, Tail, recomputes};
use towpath_wire::client::TopicPartition;
use towpath_wire::client::admin::OffsetSpec;

use super::entry;
use crate::family::Running;
use crate::link::Link;
use crate::link::access::permissions::{PermissionCheck, describe_missing};

const RETRY_BACKOFF: Duration = Duration::from_secs(1);
const CHECKS_AT_ONCE: usize = 8;

pub(crate) async fn run(running: &Running) {
    let link = &running.link;
    while let Err(error) = Box::pin(end_suspension(running)).await {
        tracing::info!(family = link.family(), error = error.one_line(), "cannot begin the write-back yet");
        running.producers.set_return_error(Some(&error));
        link.env.sleep(RETRY_BACKOFF).await;
    }
    running.producers.set_return_error(None);
}

async fn end_suspension(running: &Running) -> Result<(), LinkerError> {
    let link = &running.link;
    let Some(failover) = link.failover() else { return Ok(()) };
    let failover_ms = failover.switched_ms.unwrap_or(failover.requested_ms);
    let checks = Vec::from_iter(
        failover.boundaries.iter().map(|boundary| link.mirror.check_boundary(boundary, failover_ms)),
    );
    let checks: Vec<_> = stream::iter(checks).buffered(CHECKS_AT_ONCE).try_collect().await?;
    let mut unverified = BTreeSet::new();
    for (boundary, check) in failover.boundaries.iter().zip(checks) {
        if check == BoundaryCheck::Unverified {
            unverified.insert(partition_of(boundary));
        }
    }
    if failover.returned_ms.is_none() {
        for mover in running.movers.values() {
            mover.recovered().await;
        }
        link.journal.with(|recorded| check_readers_are_held(link, recorded))?;
        if failover.boundaries.iter().any(|boundary| boundary.tail.is_none()) {
            Box::pin(check_producers_were_authorized(link)).await?;
        }
        Box::pin(record_return(link, &unverified)).await?;
    }
    link.mirror.follow_failover(link.failover().as_ref());
    Ok(())
}

/// A group of another family may consume this family's topics.
fn check_readers_are_held(link: &Link, recorded: &Recorded) -> Result<(), LinkerError> {
    for topic in link.mirror.topics() {
        for reader in recorded.readers_of_topic(link.family(), &topic) {
            let mut groups = reader.pending_failover().into_iter().flat_map(|failover| &failover.groups);
            let is_open = |name: &str| reader.groups.get(name).is_some_and(|group| !group.state.is_over());
            if let Some(group) = groups.find(|group| !group.is_held && is_open(&group.group)) {
                let family = &reader.linked.plan.family;
                return Err(LinkerError::refused(
                    format!("group {} of family {family} is not held on the source yet", group.group),
                    format!("check `towpath status {family}`"),
                ));
            }
        }
    }
    Ok(())
}

/// The write-back uses the link's permissions on the source. A gate checks this before a producer cutover, but nothing
/// may block a failover.
async fn check_producers_were_authorized(link: &Link) -> Result<(), LinkerError> {
    let missing = PermissionCheck::of(&link.plan, &link.mirror).missing_for_failover_return().await?;
    let Some((what, grant)) = describe_missing(&missing) else { return Ok(()) };
    Err(LinkerError::refused(
        format!(
            "{} has ACLs, but {what}, so clients that it denies may have written records",
            link.source.name
        ),
        format!("{grant}; the source then also gets the records that were written since the failover"),
    ))
}

async fn record_return(link: &Link, unverified: &BTreeSet<TopicPartition>) -> Result<(), LinkerError> {
    let Some(mut failover) = link.failover() else { return Ok(()) };
    count_tails(link, &mut failover.boundaries, unverified).await?;
    let at_ms = link.env.now_ms();
    failover.returned_ms = Some(at_ms);
    link.mirror.maps.save().await?;
    let evidence = Body::Failover(Box::new(failover.clone().without_checksums()));
    link.ledger.record_signed(None, vec![evidence]).await?;
    let changes = [FailoverChange::Boundaries(failover.boundaries), FailoverChange::Returned { at_ms }];
    link.journal.append_with_others(Entry::Together(changes.map(|it| entry(link.family(), it)).into())).await
}

async fn count_tails(
    link: &Link,
    boundaries: &mut [Boundary],
    unverified: &BTreeSet<TopicPartition>,
) -> Result<(), LinkerError> {
    let mirror = &link.mirror;
    let mut ids = Vec::from_iter(boundaries.iter().map(partition_of));
    ids.retain(|id| mirror.partition(id).is_some());
    let (source_ends, target_ends) = tokio::try_join!(
        offsets(&link.source.client, Side::Source, &ids, OffsetSpec::Latest),
        offsets(&link.target.client, Side::Target, &ids, OffsetSpec::Latest)
    )?;
    let mut listed = BTreeMap::new();
    for strays in mirror.strays().await?.into_iter().filter(|strays| strays.side == Side::Source) {
        listed.insert((strays.topic.clone(), strays.partition), strays);
    }
    let changed_topics = link.topic_sync.linked.changes();
    let mut empty = Vec::new();
    for boundary in boundaries.iter_mut().filter(|boundary| boundary.tail.is_none()) {
        let id = partition_of(boundary);
        let is_halted = changed_topics.contains(&id.topic)
            || mirror.partition(&id).is_some_and(|mirrored| mirrored.replicator.halted().is_some());
        let end = mirror.maps.get(&id).map_or(boundary.source_offset, |mapping| mapping.lock().end().source);
        let is_read = source_ends.get(&id).is_some_and(|source_end| *source_end <= end);
        if !is_read && !is_halted {
            return Err(LinkerError::refused(
                format!("the tail of {id} has not been read yet"),
                "check that the source serves this partition",
            ));
        }
        // After the completion, the watch of the source counts and copies all records from the first lost offset on.
        let is_shortened = mirror.maps.get(&id).is_some_and(|it| it.lock().lost(Side::Source).is_some());
        let strays = listed.get(&(id.topic.clone(), id.partition)).filter(|_| !is_shortened);
        let records = strays.map_or(0, |strays| strays.records - strays.copied);
        let is_decided = strays.is_none_or(|strays| strays.undecided_from.is_none());
        let is_deleted = mirror.has_deleted_after(&id, boundary.tail_start());
        let target_end = target_ends.get(&id).copied().unwrap_or(boundary.target_offset);
        boundary.tail = Some(Tail {
            end,
            records,
            uncopied: records,
            is_counted: !is_halted && is_decided && !is_deleted,
            has_unverified_boundary: unverified.contains(&id),
            recomputed_by: link.journal.with(|recorded| recomputed_by(link, recorded, &id.topic)),
            offsets_on_target: u64::try_from(target_end - boundary.target_offset).unwrap_or(0),
        });
        if !is_halted && is_decided && records == 0 {
            empty.push(id);
        }
    }
    // These tails have only markers and aborted records, which need no command.
    mirror.copy_tails(&empty).await.map(drop)
}

/// The application may belong to another family.
fn recomputed_by(link: &Link, recorded: &Recorded, topic: &str) -> Option<String> {
    for family in recorded.readers_of_topic(link.family(), topic) {
        let failed_over = family.failover.iter().flat_map(|failover| &failover.groups);
        let mut groups = failed_over.filter_map(|group| family.linked.plan.group(&group.group));
        if let Some(group) = groups.find(|group| recomputes(group, topic)) {
            return Some(group.name.clone());
        }
    }
    None
}
