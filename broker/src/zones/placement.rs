//! Which zone a client is in, and which broker is a zone's front for an owner. Brokers may disagree for a
//! moment, because any broker acts as a front for a client of its own zone.

use std::collections::BTreeMap;

use crate::metadata::{Image, PartitionId};

/// Produce and Metadata requests have no field for a rack, so a client ID can end with this marker and the
/// zone. The marker has only characters that every client library allows there.
const ZONE_MARKER: &str = "towpath_zone_";

/// The zone that a client ID names. Frameworks such as Kafka Streams append `-SUFFIX` to a configured ID.
pub(crate) fn client_zone<'a>(image: &Image, client_id: &'a str) -> Option<&'a str> {
    let (_, named) = client_id.rsplit_once(ZONE_MARKER)?;
    let zones = image.brokers.values().filter_map(|broker| broker.rack.as_deref());
    let matches =
        |zone: &&str| named.strip_prefix(*zone).is_some_and(|rest| rest.is_empty() || rest.starts_with('-'));
    Some(zones.filter(matches).map(str::len).max().map_or(named, |length| &named[..length]))
}

pub(crate) fn zone_of(image: &Image, node_id: i32) -> Option<&str> {
    image.brokers.get(&node_id)?.rack.as_deref()
}

/// Whether `owner` serves in another zone than `zone`.
fn is_remote(image: &Image, owner: i32, zone: &str) -> bool {
    image.is_serving(owner) && zone_of(image, owner).is_some_and(|own| own != zone)
}

/// The owner of a partition, if it serves in another zone than `zone`.
pub(crate) fn remote_owner(image: &Image, partition: PartitionId, zone: &str) -> Option<i32> {
    Some(image.placement(partition)?.owner).filter(|owner| is_remote(image, *owner, zone))
}

/// The fronts of each owner, by zone.
pub(crate) type Fronts<'a> = BTreeMap<i32, BTreeMap<&'a str, i32>>;

/// The owners of a zone get different fronts, as far as there are enough. `is_usable` takes a candidate and
/// an owner.
pub(crate) fn fronts(image: &Image, is_usable: impl Fn(i32, i32) -> bool) -> Fronts<'_> {
    let mut zones = BTreeMap::<&str, Vec<i32>>::new();
    for (node_id, _) in image.members().filter(|(_, member)| member.state.is_serving()) {
        if let Some(zone) = zone_of(image, node_id) {
            zones.entry(zone).or_default().push(node_id);
        }
    }
    let mut fronts = Fronts::new();
    for (rank, owner) in zones.values().flat_map(|owners| owners.iter().copied().enumerate()) {
        for (zone, brokers) in zones.iter().filter(|(zone, _)| is_remote(image, owner, zone)) {
            let mut candidates = brokers.iter().copied().cycle().skip(rank).take(brokers.len());
            let front = candidates.find(|front| image.is_up(*front) && is_usable(*front, owner));
            fronts.entry(owner).or_default().extend(front.map(|front| (*zone, front)));
        }
    }
    fronts
}
