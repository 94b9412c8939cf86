//! The clusters, applications and plan that a seed chooses.

use std::sync::LazyLock;

use towpath_linker_base::config::Limits;
use towpath_plans::Side;

use crate::mishaps::Mishap;
use crate::operator::Ending;
use crate::seed::{below, choose, choose_for_ending, is_named, one_in};

pub const FAMILY: &str = "shop";
pub const INPUT: &str = "events";
/// An exactly-once group copies each record of [`INPUT`] to the same partition of this topic.
pub const OUTPUT: &str = "results";
/// `group.max.session.timeout.ms` with [`Services::ShortHolds`].
pub const SHORT_HOLD_MS: u64 = 30_000;
/// The starvation limit is a multiple of `limits.topic_check_ms`.
const FREQUENT_TOPIC_CHECK_MS: u64 = 1_000;

pub static ESTATE: LazyLock<Estate> = LazyLock::new(Estate::choose);

#[derive(Debug)]
pub struct Estate {
    pub target: Target,
    pub services: Services,
    pub writes: Writes,
    pub partitions: i32,
    pub groups: Vec<Group>,
    pub initial_rebalance_delay_ms: u64,
    /// See [`Ending::Fixes`].
    pub ends_with_fixes: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Target {
    Bundled,
    /// A bundled broker without its private APIs, like the source.
    Kafka,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Services {
    Single,
    Standby,
    /// A single service, whose outages can outlast its holds.
    ShortHolds,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Writes {
    Idempotent,
    /// Markers and aborted records make the offsets on a Kafka target differ.
    Transactional,
}

#[derive(Debug)]
pub struct Group {
    pub name: &'static str,
    pub kind: Kind,
    pub protocol: Protocol,
    pub members: usize,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Held,
    Forwarded,
    Fenced,
    /// A held group that commits in transactions, and moves with the producers.
    ExactlyOnce,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Protocol {
    Eager,
    Cooperative,
    Kip848,
}

/// The cluster's name in the service configuration.
pub fn cluster_name(side: Side) -> &'static str {
    if side == Side::Source { "old" } else { "new" }
}

/// Few runs end this way, because they wait for the starvation limit and for a quiet period.
fn ends_with_fixes() -> bool {
    if is_named(&Ending::Fixes) || Mishap::named().is_some() {
        return true;
    }
    if is_named(&Ending::Commands) || is_named(&Ending::Migrate) {
        return false;
    }
    choose_for_ending(&[true, false, false, false, false, false])
}

impl Estate {
    fn choose() -> Estate {
        let target = choose(&[Target::Bundled, Target::Kafka]);
        let services = choose(&[
            Services::Single,
            Services::Single,
            Services::Standby,
            Services::Standby,
            Services::ShortHolds,
        ]);
        let mut groups = Vec::new();
        for name in ["ranker", "audit"].into_iter().take(if one_in(4) { 2 } else { 1 }) {
            let mut kinds = vec![Kind::Held, Kind::Held, Kind::Held, Kind::Fenced];
            if target == Target::Bundled {
                kinds.extend([Kind::Forwarded; 3]);
            }
            // An expired hold is a documented exception to exactly-once processing.
            if groups.is_empty() && services != Services::ShortHolds {
                kinds.push(Kind::ExactlyOnce);
            }
            let kind = choose(&kinds);
            let protocol = choose(&[Protocol::Eager, Protocol::Cooperative, Protocol::Kip848]);
            groups.push(Group { name, kind, protocol, members: 1 + below(2) as usize });
        }
        Estate {
            target,
            services,
            writes: choose(&[Writes::Idempotent, Writes::Transactional]),
            partitions: 2 + below(2) as i32,
            groups,
            initial_rebalance_delay_ms: choose(&[0, 0, 1_000]),
            ends_with_fixes: ends_with_fixes(),
        }
    }

    /// Frequent checks cost time, so only the runs with a [`Mishap`] have them.
    pub fn topic_check_ms(&self) -> u64 {
        if self.ends_with_fixes { FREQUENT_TOPIC_CHECK_MS } else { Limits::default().topic_check_ms }
    }

    pub fn is_exactly_once(&self) -> bool {
        self.groups[0].kind == Kind::ExactlyOnce
    }

    pub fn topics(&self) -> &'static [&'static str] {
        if self.is_exactly_once() { &[INPUT, OUTPUT] } else { &[INPUT] }
    }

    pub fn plan(&self) -> String {
        let topics = self.topics().join(", ");
        let mut plan = format!("family: {FAMILY}\nsource: old\ntarget: new\ntopics: [{topics}]\ngroups:\n");
        for Group { name, kind, .. } in &self.groups {
            let keys = match kind {
                Kind::Held => "redeploy: held".to_owned(),
                Kind::Forwarded => "redeploy: rolling".to_owned(),
                Kind::Fenced => "fence: evict".to_owned(),
                Kind::ExactlyOnce => format!("writes: [{OUTPUT}], transactional_ids: [{name}-0, {name}-1]"),
            };
            plan += &format!("  - {{ name: {name}, uncommitted: earliest, {keys} }}\n");
        }
        plan
    }
}
