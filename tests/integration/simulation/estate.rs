//! The clusters, applications and plan that a seed chooses.

use std::sync::LazyLock;

use towpath_linker_base::config::Limits;
use towpath_plans::Side;

use crate::advice::{self, layout::LAYOUT};
use crate::agenda::{self, AGENDA, Families, History, Offsets};
use crate::mishaps::Mishap;
use crate::operator::Ending;
use crate::seed::{below, choose, choose_for_ending, is_named, one_in};
use crate::topics;

pub const FAMILY: &str = "shop";
pub const INPUT: &str = "events";
/// An exactly-once group copies each record of [`INPUT`] to the same partition of this topic.
pub const OUTPUT: &str = "results";
/// No application uses this topic of [`FAMILY`] any more.
pub const ARCHIVE: &str = "archive";
/// The second family of [`Families::Pipeline`], and its topic.
const SCORING: &str = "scoring";
pub const SCORES: &str = "scores";
/// The plans' `start` with [`History::RecentHistory`].
pub const START_AGE_S: u64 = 6;
/// `group.max.session.timeout.ms` with [`Services::ShortHolds`].
pub const SHORT_HOLD_MS: u64 = 30_000;
/// The starvation limit is a multiple of `limits.topic_check_ms`.
const FREQUENT_TOPIC_CHECK_MS: u64 = 1_000;

pub static ESTATE: LazyLock<Choices> = LazyLock::new(Choices::choose);

#[derive(Debug)]
pub struct Choices {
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

#[derive(Clone, Debug)]
pub struct Group {
    pub name: &'static str,
    pub family: &'static str,
    pub topic: &'static str,
    /// Where the application writes a new record for those that it has consumed, without a transaction.
    pub output: Option<&'static str>,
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

pub fn plan_file(family: &str) -> String {
    if family == FAMILY { "plan.yaml".to_owned() } else { format!("{family}.yaml") }
}

/// Few runs end this way, because they wait for the starvation limit and for a quiet period.
fn ends_with_fixes() -> bool {
    if agenda::is_active() || is_named(&Ending::Fixes) || Mishap::named().is_some() {
        return true;
    }
    if is_named(&Ending::Commands) || is_named(&Ending::Migrate) || crate::failover::is_selected() {
        return false;
    }
    choose_for_ending(&[true, false, false, false, false, false])
}

impl Choices {
    fn choose() -> Choices {
        let target = choose(&[Target::Bundled, Target::Kafka]);
        if advice::is_selected() {
            return Choices {
                target,
                services: Services::Single,
                writes: Writes::Idempotent,
                partitions: 2,
                groups: LAYOUT.groups().cloned().collect(),
                initial_rebalance_delay_ms: choose(&[0, 3_000]),
                ends_with_fixes: false,
            };
        }
        let mut setups = vec![Services::Single, Services::Single, Services::Standby, Services::Standby];
        if !agenda::is_active() {
            setups.push(Services::ShortHolds);
        }
        let services = choose(&setups);
        let is_pipeline = AGENDA.families == Families::Pipeline;
        let protocols = [Protocol::Eager, Protocol::Cooperative, Protocol::Kip848];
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
            let output = (is_pipeline && groups.is_empty()).then_some(SCORES);
            if output.is_some() {
                // The gate `topics` would see a forwarded member's writes, and ask for another plan.
                kinds = vec![Kind::Held];
            } else if agenda::is_active() {
                kinds.retain(|kind| matches!(kind, Kind::Held | Kind::Forwarded));
            }
            let kind = choose(&kinds);
            let protocol = choose(&protocols);
            let members = 1 + below(2) as usize;
            groups.push(Group { name, family: FAMILY, topic: INPUT, output, kind, protocol, members });
        }
        if is_pipeline {
            groups.push(Group {
                name: "notifier",
                family: SCORING,
                topic: SCORES,
                output: None,
                kind: Kind::Held,
                protocol: choose(&protocols),
                members: 1,
            });
        }
        Choices {
            target,
            services,
            writes: choose(&[Writes::Idempotent, Writes::Transactional]),
            partitions: 2 + below(2) as i32,
            groups,
            initial_rebalance_delay_ms: choose(&[0, 0, 1_000]),
            ends_with_fixes: ends_with_fixes(),
        }
    }

    /// Frequent checks cost time, so only the runs with a [`Mishap`] or an agenda have them.
    pub fn topic_check_ms(&self) -> u64 {
        if self.ends_with_fixes { FREQUENT_TOPIC_CHECK_MS } else { Limits::default().topic_check_ms }
    }

    pub fn is_exactly_once(&self) -> bool {
        self.groups[0].kind == Kind::ExactlyOnce
    }

    pub fn families(&self) -> Vec<&'static str> {
        if AGENDA.families == Families::Pipeline { vec![FAMILY, SCORING] } else { vec![FAMILY] }
    }

    pub fn group(&self, name: &str) -> &Group {
        self.groups.iter().find(|group| group.name == name).unwrap()
    }

    pub fn groups_of(&self, family: &str) -> Vec<&Group> {
        self.groups.iter().filter(|group| group.family == family).collect()
    }

    /// The topics that have records of the ledger.
    pub fn topics(&self) -> Vec<&'static str> {
        self.families().into_iter().flat_map(|family| self.topics_of(family)).collect()
    }

    pub fn topics_of(&self, family: &str) -> Vec<&'static str> {
        if family == SCORING {
            vec![SCORES]
        } else if self.is_exactly_once() {
            vec![INPUT, OUTPUT]
        } else {
            vec![INPUT]
        }
    }

    /// The current plan of the family.
    pub fn plan(&self, family: &str) -> String {
        let mut names = self.topics_of(family);
        if family == FAMILY && topics::has_archive() {
            names.push(ARCHIVE);
        }
        let mut plan =
            format!("family: {family}\nsource: old\ntarget: new\ntopics: [{}]\n", names.join(", "));
        if AGENDA.offsets == Offsets::Translated {
            plan += "offsets: translated\n";
        }
        if AGENDA.history == History::RecentHistory {
            plan += &format!("start: {START_AGE_S}s\n");
        }
        plan += "groups:\n";
        for Group { name, kind, .. } in self.groups_of(family) {
            let keys = match kind {
                Kind::Held => "redeploy: held".to_owned(),
                Kind::Forwarded => "redeploy: rolling".to_owned(),
                Kind::Fenced => "fence: evict".to_owned(),
                Kind::ExactlyOnce => format!("writes: [{OUTPUT}], transactional_ids: [{name}-0, {name}-1]"),
            };
            plan += &format!("  - {{ name: {name}, uncommitted: earliest, {keys} }}\n");
        }
        crate::freshness::extend_plan(&mut plan);
        crate::access::extend_plan(&mut plan);
        crate::lasting_causes::extend_plan(&mut plan);
        plan
    }
}
