//! Early writes: direct writes to a Kafka target before the producer cutover.
//!
//! A service that consumes and produces has one `bootstrap.servers`, so its output changes clusters when its
//! group moves. Kafka cannot forward that output, and only the producer cutover makes the link copy it to the
//! source continuously.

use towpath_linker_base::error::Side;
use towpath_plans::alarms::{Fix, FixAction};

use crate::link::Link;

/// Whether a direct write on `side` would be an early write.
pub(crate) fn is_early_write(link: &Link, side: Side) -> bool {
    link.mirror.is_early_write(side, &link.journal)
}

/// Whether the source lacks early writes. Reads only the service's memory.
pub(crate) fn has_early_writes(link: &Link) -> bool {
    is_early_write(link, Side::Target)
        && link.mirror.strays_waiting().iter().any(|(_, side, _)| *side == Side::Target)
}

pub(crate) fn early_writes_fix(link: &Link) -> Fix {
    let copy = FixAction::CopyDirectWrites.of(link.family());
    Fix::with(FixAction::CutoverProducers.of(link.family()), |command| {
        format!(
            "run {command}, so that the link copies these records to {}; if the producer does not belong on {}, stop \
             it and run `{copy}` instead",
            link.source.name, link.target.name
        )
    })
}
