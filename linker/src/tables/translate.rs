//! The offsets at which a table continues on the other cluster of a family.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::timeout;
use towpath_api::Request;
use towpath_linker_base::cluster::TargetFeatures;
use towpath_linker_base::state::Linked;
use towpath_linker_mirror::maps::Maps;
use towpath_plans::Side;
use towpath_plans::evidence::TableMove;
use towpath_plans::gates::Risk;
use towpath_tables::diff::Resumption;
use towpath_tables::{Error, ErrorKind, Result, State, Topic, TopicInfo};
use towpath_wire::client::TopicPartition;
use towpath_wire::client::admin::OffsetSpec;

use super::topic::TopicReader;
use super::{Context, failed};
use crate::link::Link;

const MIRROR_WAIT_MAX: Duration = Duration::from_secs(15);

/// A topic's way from one side of a family to the other.
pub(super) struct Route {
    pub linked: Linked,
    pub leaving: Side,
    pub topic: String,
    pub destination: TopicReader,
}

/// The name and the ID of a side's cluster.
pub(super) fn cluster_of(linked: &Linked, side: Side) -> (&str, &str) {
    match side {
        Side::Source => (&linked.plan.source, &linked.source_cluster_id),
        Side::Target => (&linked.plan.target, &linked.target_cluster_id),
    }
}

impl Route {
    /// The topic on the destination cluster.
    pub async fn describe(&self) -> Result<TopicInfo> {
        let described = self.destination.describe().await?;
        self.check_cluster(self.leaving.other(), described.cluster_id.as_deref())?;
        Ok(described)
    }

    fn check_cluster(&self, side: Side, found: Option<&str>) -> Result<()> {
        let (name, id) = cluster_of(&self.linked, side);
        if found.is_none_or(|found| found == id) {
            return Ok(());
        }
        let message =
            format!("the table and family {} know different clusters as {name}", self.linked.plan.family);
        Err(Error::rejected(message, "correct the cluster's `bootstrap` in the service configuration"))
    }

    /// A move without its offsets on the destination cluster.
    fn begin(&self, state: &State, is_exact: bool) -> Result<TableMove> {
        self.check_cluster(self.leaving, state.cluster_id.as_deref())?;
        let (from, to) = (state.cluster.clone(), cluster_of(&self.linked, self.leaving.other()).0.to_owned());
        Ok(TableMove {
            from,
            to,
            before: state.next_offsets(),
            after: Vec::new(),
            is_exact,
            unmirrored: 0,
            gaps: Vec::new(),
        })
    }
}

/// # Errors
/// [`ErrorKind::Conflict`] if the table has to read further first, and [`ErrorKind::Unavailable`] if the link
/// has to.
pub(super) async fn exactly(
    link: &Link,
    route: &Route,
    state: &State,
    origin: &TopicInfo,
    request: &Request,
) -> Result<TableMove> {
    let (side, family, mut planned) = (route.leaving, link.family(), route.begin(state, true)?);
    if state.topic_id.as_ref().zip(origin.topic_id.as_ref()).is_some_and(|(read, now)| read != now) {
        return Err(Error::rejected(
            "the topic was re-created after the table had read it",
            "resume the table first",
        ));
    }
    let unread = origin.partitions.iter().skip(planned.before.len()).map(|stored| stored.start);
    let next = (0..).zip(planned.before.iter().copied().chain(unread));
    let next =
        BTreeMap::from_iter(next.map(|(index, offset)| (TopicPartition::new(&route.topic, index), offset)));
    let lagging = |what: &dyn std::fmt::Display| {
        Error::unavailable(
            format!("the link has not mirrored the records of {what} that the table has read"),
            format!("check `towpath status {family}`, then retry"),
        )
    };
    // A paused link does not notice direct writes.
    if link.is_paused() {
        return Err(Error::rejected(
            format!("the link of {family} is paused"),
            format!("run `towpath resume {family}`"),
        ));
    }
    timeout(MIRROR_WAIT_MAX, link.mirror.reached(side, &next))
        .await
        .map_err(|_| lagging(&route.topic))?
        .map_err(failed)?;
    check_direct_writes(link, side, &next, request)?;
    let too_early = |message: String| {
        Error::new(
            ErrorKind::Conflict,
            message,
            "retry when the table has caught up, and only one cluster has producers",
        )
    };
    for (id, offset) in &next {
        if side == Side::Source
            && let Some(omitted) =
                link.mirror.partition(id).and_then(|it| it.replicator.omitted_from(*offset))
        {
            return Err(too_early(format!(
                "the table has read {id} up to offset {offset}, but the plan's `start` is offset {}",
                omitted.end
            )));
        }
        planned
            .after
            .push(link.translator.position(side, id, *offset).map_err(|error| too_early(error.to_string()))?);
        if link.translator.repeated(side, id, *offset).is_some() {
            return Err(too_early(format!(
                "the clusters have the direct writes around offset {offset} of {id} in a different order"
            )));
        }
    }
    // A copy that has finished during the loop above could have changed an offset after it was read.
    if next
        .iter()
        .zip(&planned.after)
        .any(|((id, offset), there)| link.translator.position(side, id, *offset) != Ok(*there))
    {
        return Err(lagging(&route.topic));
    }
    let stored = route.describe().await?.partitions;
    for ((index, id), there) in next.keys().enumerate().zip(&planned.after) {
        match stored.get(index) {
            Some(stored) if *there < stored.start => {
                return Err(too_early(format!("{} has deleted unread records of {id}", planned.to)));
            }
            Some(stored) if *there <= stored.end => {}
            // The marker of a transaction can follow the table's offset.
            _ => return Err(lagging(id)),
        }
    }
    Ok(planned)
}

/// A direct write that the table has read, and that is copied after the move, would be read again.
fn check_direct_writes(
    link: &Link,
    side: Side,
    next: &BTreeMap<TopicPartition, i64>,
    request: &Request,
) -> Result<()> {
    let is_copying = link.mirrors_both_ways();
    let are_abandoned = request.allows(Risk::Strays) && !is_copying;
    let waiting = link.mirror.strays_waiting().into_iter().find(|(id, written_to, offsets)| {
        next.get(id).is_some_and(|offset| {
            if *written_to == side {
                offsets.start < *offset && !are_abandoned
            } else {
                link.translator.repeated(side, id, *offset).is_some()
            }
        })
    });
    let Some((id, written_to, _)) = waiting else { return Ok(()) };
    Err(Error::new(
        if is_copying { ErrorKind::Unavailable } else { ErrorKind::Rejected },
        format!("{id} has direct writes on the {written_to} that are not copied yet"),
        format!("run `towpath strays copy {}`", link.family()),
    ))
}

/// For a table whose cluster is lost, or whose link has ended. Where it is in doubt, the table repeats
/// records. Also returns the offsets that no map confirms: the destination's own records may precede them.
pub(super) async fn by_saved_maps(
    context: &Context,
    route: &Route,
    state: &State,
    last_mirrored: &[i64],
) -> Result<(TableMove, Vec<Resumption>)> {
    let (side, mut planned) = (route.leaving, route.begin(state, false)?);
    let maps =
        Maps::read(context.store.clone(), &route.linked.stored_name(), &context.env).await.map_err(failed)?;
    let stored = route.describe().await?.partitions;
    let ends = route.destination.offsets(stored.len(), OffsetSpec::Latest).await?;
    // A partition without a map has identical offsets, unless the link has written nothing to a Kafka target.
    let keeps_offsets = side == Side::Target
        || TargetFeatures::of(&route.destination.client).await.map_err(failed)?.keeps_offsets;
    let is_over = context.families.record_of(&route.linked.plan.family).is_ok_and(|family| family.is_over());
    if is_over {
        planned
            .gaps
            .push("the table may lack records that were produced after the link had ended".to_owned());
    }
    let mut unconfirmed = Vec::new();
    for (index, &offset) in planned.before.iter().enumerate() {
        let id = TopicPartition::new(&route.topic, index as i32);
        let (Some(stored), Some(&end)) = (stored.get(index), ends.get(index)) else {
            return Err(Error::rejected(
                format!("{} has no partition {id}", planned.to),
                "add the partition there",
            ));
        };
        let (there, is_in_doubt) = match maps.get(&id) {
            None if !keeps_offsets => (stored.start, false),
            None => match last_mirrored.get(index).filter(|mirrored| is_over && **mirrored < offset) {
                Some(&mirrored) => (mirrored, true),
                None => (offset, false),
            },
            Some(mapping) => {
                let mapping = mapping.lock();
                let known = mapping.end();
                let uncopied = mapping.strays(side).map_or(0, |strays| strays.end.min(offset) - strays.start);
                planned.unmirrored += u64::try_from(uncopied).unwrap_or(0);
                // After the end of the map, the destination's records may be copies or records of its own
                // producers.
                if offset > known[side] && end > known[side.other()] {
                    (mapping.position(side, known[side]), true)
                } else {
                    (mapping.position(side, offset), mapping.repeated(side, offset).is_some())
                }
            }
        };
        let resumed = there.clamp(stored.start, stored.end);
        let start = route.linked.omitted.start_of(&id.topic, id.partition);
        // An offset map translates every omitted offset to the target's first record.
        if side == Side::Source && offset < start && there >= stored.start {
            planned.gaps.push(format!("the table lacks source offsets {offset} to {} of {id}", start - 1));
        }
        if there < stored.start {
            planned.gaps.push(format!("the table lacks offsets {there} to {} of {id}", stored.start - 1));
        } else if is_in_doubt || resumed < there.min(end) {
            planned.gaps.push(format!("the table may repeat records of {id} from offset {resumed} on"));
        }
        planned.unmirrored += u64::try_from(there - end).unwrap_or(0);
        planned.after.push(resumed);
        if maps.get(&id).is_none() && resumed > stored.start {
            let is_end_unknown = is_over && index >= last_mirrored.len();
            unconfirmed.push(Resumption::new(id.partition, resumed, is_end_unknown));
        }
    }
    Ok((planned, unconfirmed))
}
