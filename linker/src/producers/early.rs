//! Early writes: direct writes to a Kafka target before the producer cutover.
//!
//! A service that consumes and produces has one `bootstrap.servers`, so its output changes clusters when its
//! group moves. Kafka cannot forward that output, and only the producer cutover makes the link copy it to the
//! source continuously.

use std::collections::BTreeMap;

use towpath_linker_base::error::Side;
use towpath_plans::alarms::{Fix, FixAction};
use towpath_plans::topics::{may_be_output_of, shows_redeployed_producer};

use crate::link::Link;

/// The end of each fix that copies direct writes.
pub(super) const UNLESS_WRITTEN_TWICE: &str = "if the producer writes each record to both clusters, a copy would double \
     them: see docs/guides/moving-producers.md#a-producer-that-writes-to-both-clusters";

/// Whether a direct write on `side` would be an early write.
pub(crate) fn is_early_write(link: &Link, side: Side) -> bool {
    link.mirror.is_early_write(side, &link.journal)
}

/// Whether the source lacks early writes. Reads only the service's memory.
pub(crate) fn has_early_writes(link: &Link) -> bool {
    is_early_write(link, Side::Target)
        && link.mirror.strays_waiting().iter().any(|(_, side, _)| *side == Side::Target)
}

/// Whether the early writes look like those of a redeployed producer, or of a service whose group has moved. A
/// migration then moves the producers early. Reads only the service's memory, and visits other families only during
/// early writes.
pub(crate) fn has_early_output(link: &Link) -> bool {
    if !is_early_write(link, Side::Target) {
        return false;
    }
    let mut written: BTreeMap<String, i64> = BTreeMap::new();
    for (id, side, offsets) in link.mirror.strays_waiting() {
        if side == Side::Target
            && let Some(mapping) = link.mirror.maps.get(&id)
        {
            let unmapped = mapping.lock().unmapped(side, offsets);
            *written.entry(id.topic).or_default() += unmapped.iter().map(|it| it.end - it.start).sum::<i64>();
        }
    }
    if written.is_empty() {
        return false;
    }
    if written.values().any(|count| shows_redeployed_producer(*count)) {
        return true;
    }
    link.journal.with(|recorded| {
        for family in recorded.families.values().filter(|it| it.linked.target_cluster_id == link.target.id) {
            for group in &family.linked.plan.groups {
                if let Some(record) = family.groups.get(&group.name)
                    && written.iter().any(|(topic, count)| may_be_output_of(group, record, topic, *count))
                {
                    return true;
                }
            }
        }
        false
    })
}

pub(crate) fn early_writes_fix(link: &Link) -> Fix {
    let copy = FixAction::CopyDirectWrites.of(link.family());
    Fix::with(FixAction::CutoverProducers.of(link.family()), |command| {
        format!(
            "run {command}, so that the link copies these records to {}; if the producer does not belong on {}, stop \
             it and run `{copy}` instead; {UNLESS_WRITTEN_TWICE}",
            link.source.name, link.target.name
        )
    })
}
