//! The clusters, applications and plan that a seed chooses.

use std::sync::LazyLock;

use crate::seed::{below, choose, one_in};

pub const FAMILY: &str = "shop";
pub const INPUT: &str = "events";
/// An exactly-once group copies each record of [`INPUT`] to the same partition of this topic.
pub const OUTPUT: &str = "results";
/// `group.max.session.timeout.ms` with [`Services::ShortHolds`].
pub const SHORT_HOLD_MS: u64 = 30_000;

pub static ESTATE: LazyLock<Estate> = LazyLock::new(Estate::choose);

#[derive(Debug)]
pub struct Estate {
    pub target: Target,
    pub services: Services,
    pub writes: Writes,
    pub partitions: i32,
    pub groups: Vec<Group>,
    pub initial_rebalance_delay_ms: u64,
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
        }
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
