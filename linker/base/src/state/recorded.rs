//! Persistent state: the journal's entries, and what replaying them gives. Nothing else survives a crash.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use towpath_api::Request;
use towpath_plans::alarms::Alarm;
use towpath_plans::failover::{Failover, FailoverChange};
use towpath_plans::gates::Risk;
use towpath_plans::model::{GroupPlan, StopMode};
use towpath_plans::source_watch::{WatchChange, WatchedTopics};
use towpath_plans::start::Omitted;
use towpath_plans::topics::identity::LinkedTopic;
use towpath_plans::transition::{
    ConnectorMove, GroupMove, GroupState, LinkRecord, LinkState, Position, ProducersMove, ProducersState,
    Route,
};
use towpath_plans::{Plan, PlanHash, Side};
use towpath_wire::private::FamilyTerm;

use super::incidents::{GroupIncidents, ReportedGap};
use super::index::Index;
use super::tables::{TableChange, TableRecord};
use super::{Armed, CompletedLink, Migration, Part};

/// One decision. It is written before it takes effect.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Entry {
    /// A service began to write this journal; the service that wrote it before is superseded.
    Opened {
        /// In milliseconds since the epoch.
        at_ms: i64,
        /// The new service's description, which the superseded service reports.
        #[serde(default)]
        who: String,
        /// Whether it renews the lease from then on. Services of version 0.1.0 have none.
        #[serde(default)]
        renews_lease: bool,
    },
    /// A plan was linked, or replaced by a newer version of the same family.
    Linked(Box<Linked>),
    /// The plan of a completed family has other budgets or measurements. Version 0.5 rejects a journal that has one.
    Amended(Box<Plan>),
    /// A link's state.
    Link(LinkRecord),
    /// The topics of a link that have changed; `None` for one that has left the plan. Version 0.4 rejects a journal
    /// that has one.
    Topics { family: String, topics: BTreeMap<String, Option<LinkedTopic>> },
    /// A group's state.
    Group(Box<GroupMove>),
    /// What the fence member is about to commit at the source while the route is `target`.
    SourcePositions {
        family: String,
        group: String,
        /// Source offsets, sorted by topic and partition.
        positions: Vec<Position>,
    },
    /// All unacknowledged alarms about a group's past events. Versions up to 0.4.0 reject a journal that has one.
    Incidents {
        family: String,
        group: String,
        alarms: Vec<Alarm>,
        /// The last gap of each partition, acknowledged or not.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        gaps: Vec<ReportedGap>,
    },
    /// Where a family's producers write. Version 0.1.0 rejects a journal that has one.
    Producers(Box<ProducersMove>),
    /// Entries that were decided at the same time, in order. Version 0.1.0 rejects a journal that has one.
    Together(Vec<Entry>),
    /// Where a connector may run. Version 0.1.0 rejects a journal that has one.
    Connector(Box<ConnectorMove>),
    /// A move waits until its groups are ready. Versions without `--when-ready` reject a journal that has
    /// one.
    Armed(Box<Armed>),
    /// An armed move has ended.
    Disarmed { id: String },
    /// The new options of a migration.
    Migration { id: String, options: Migration },
    /// The group's latest rollback was part of a drill, or followed its instances. It is no decision against
    /// its cutover.
    Rehearsed { family: String, group: String },
    /// The watch of a completed family's source. Version 0.6 rejects a journal that has one.
    SourceWatch { family: String, change: WatchChange },
    /// A step of a move without the source. Version 0.6 rejects a journal that has one.
    Failover { family: String, change: FailoverChange },
    /// A decision about a table. Versions without tables reject a journal that has one.
    Table { table: String, change: Box<TableChange> },
}

/// A linked plan.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Linked {
    /// The plan, defaults filled in.
    pub plan: Plan,
    pub plan_hash: PlanHash,
    /// Cluster id of the source when the plan was linked.
    pub source_cluster_id: String,
    /// Cluster id of the target when the plan was linked.
    pub target_cluster_id: String,
    /// Who linked it.
    pub actor: String,
    /// The request, from which the evidence can be completed after a crash. Older journals lack it.
    #[serde(default)]
    pub request: Option<Request>,
    /// When the plan was linked, in ms since the epoch.
    pub at_ms: i64,
    /// Whether members may be held. A plan that was linked by a version without holders keeps fencing its
    /// groups until it is linked again.
    #[serde(default)]
    pub holds_members: bool,
    /// Identifies this journal as the family's owner on the target. Older journals lack it, and have
    /// generation 0.
    #[serde(default, rename = "tenure")]
    pub term: FamilyTerm,
    /// The records before the plan's `start`. Later versions of the plan keep the ranges of the first.
    #[serde(default, skip_serializing_if = "Omitted::is_empty")]
    pub omitted: Omitted,
    /// The topics whose producers had been moved to the target by a service whose store is lost.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub written_back: Vec<String>,
    /// How often the family was linked between other clusters before; see [`Linked::stored_name`].
    #[serde(default)]
    pub earlier_migrations: u32,
}

impl Linked {
    /// The group's effective settings: without `holds_members`, its stop mode is always `fence`.
    pub fn moved_as(&self, group: &GroupPlan) -> GroupPlan {
        let stop = if self.holds_members { group.stop } else { StopMode::Fence };
        GroupPlan { stop, ..group.clone() }
    }

    /// Whether the risk was accepted for this version of the plan.
    pub fn allows(&self, risk: Risk) -> bool {
        self.request.as_ref().is_some_and(|request| request.allows(risk))
    }

    /// Whether `request` accepts a risk that was not accepted when this plan was linked.
    pub fn lacks_acceptance_of(&self, request: &Request) -> bool {
        request.allows(Risk::OpenTarget) && !self.allows(Risk::OpenTarget)
    }
}

impl Linked {
    /// For the tests of all layers: a plan that ann linked at 1 ms, from cluster `s` to cluster `t`.
    #[doc(hidden)]
    pub fn of(plan: Plan) -> Linked {
        Linked {
            plan_hash: plan.hash(),
            plan,
            source_cluster_id: "s".into(),
            target_cluster_id: "t".into(),
            actor: "ann".into(),
            request: None,
            at_ms: 1,
            holds_members: true,
            term: FamilyTerm::default(),
            omitted: Omitted::default(),
            written_back: Vec::new(),
            earlier_migrations: 0,
        }
    }
}

/// The journaled state of one family.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct FamilyRecord {
    /// The active plan.
    pub linked: Linked,
    /// The link's state.
    pub link: LinkRecord,
    /// The topics by name. Older journals lack them until the family has started.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub topics: BTreeMap<String, LinkedTopic>,
    /// The groups by name.
    pub groups: BTreeMap<String, GroupMove>,
    /// By group, the last two sets of offsets for the source, newest first. After a crash between the entry
    /// and the commit, the source still has the older set.
    pub source_positions: BTreeMap<String, [Vec<Position>; 2]>,
    /// Where its producers write; `None`: they have never moved.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub producers: Option<ProducersMove>,
    /// The connectors that have begun a move, by name.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub connectors: BTreeMap<String, ConnectorMove>,
    /// The terms of the family's earlier links, whose claims a crash or an outage may have left behind.
    #[serde(default, skip_serializing_if = "Vec::is_empty", rename = "ended_tenures")]
    pub ended_terms: Vec<FamilyTerm>,
    /// What the family's earlier links have completed, oldest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub earlier_completions: Vec<CompletedLink>,
    /// The source's topics from the completion until the watch ends. The watch also keeps the fences of completed groups.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub source_watch: Option<WatchedTopics>,
    /// The latest failover, until the producers are rolled back.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failover: Option<Failover>,
}

impl FamilyRecord {
    /// The failover whose source has not returned yet.
    pub fn pending_failover(&self) -> Option<&Failover> {
        self.failover.as_ref().filter(|failover| failover.returned_ms.is_none())
    }

    /// The group's record, which the journal lacks until the group's first move.
    pub fn group(&self, name: &str) -> GroupMove {
        let unmoved = || GroupMove::new(self.linked.plan.family.as_str(), name, self.linked.at_ms);
        self.groups.get(name).cloned().unwrap_or_else(unmoved)
    }

    /// Whether the entry belongs to a move that a failover has interrupted. That move's command may still be running.
    fn is_overruled(&self, producers: &ProducersMove) -> bool {
        self.failover.is_some()
            && self.producers.as_ref().is_some_and(|known| producers.attempt < known.attempt)
    }

    /// Whether the link is cancelled or completed.
    pub fn is_over(&self) -> bool {
        self.link.state.is_over()
    }

    /// Whether the link mirrors `topic` between the clusters with these IDs.
    pub fn carries(&self, topic: &str, source_cluster_id: &str, target_cluster_id: &str) -> bool {
        let linked = &self.linked;
        !self.is_over()
            && linked.plan.mirrors(topic)
            && linked.source_cluster_id == source_cluster_id
            && linked.target_cluster_id == target_cluster_id
    }

    /// The first group that `plan` omits, although it is still declared on the target.
    pub fn left_behind(&self, plan: &Plan) -> Option<&str> {
        // A link that never ran has mirrored nothing, and `link` tries to release its groups.
        if self.link.state == LinkState::Created {
            return None;
        }
        let is_held = |name: &str| self.groups.get(name).is_none_or(|group| !group.state.is_over());
        let mut declared = self.linked.plan.groups.iter().map(|group| group.name.as_str());
        declared.find(|name| plan.group(name).is_none() && is_held(name))
    }

    /// Replaces the active plan. If the link has ended, all state is reset except the groups' attempt
    /// numbers, because the target's coordinator rejects lower numbers.
    fn relink(&mut self, linked: &Linked) {
        if self.is_over() {
            self.earlier_completions.extend(self.completion());
            if self.linked.term != linked.term {
                self.ended_terms.push(self.linked.term);
            }
            self.link = LinkRecord::new(linked.plan.family.as_str());
            for group in self.groups.values_mut() {
                let fresh = GroupMove::new(group.family.as_str(), group.group.as_str(), linked.at_ms);
                *group = GroupMove { attempt: group.attempt, ..fresh };
            }
            self.source_positions.clear();
            self.topics.clear();
            self.producers = None;
            self.connectors.clear();
            self.source_watch = None;
            self.failover = None;
        }
        self.groups.retain(|name, _| linked.plan.group(name).is_some());
        self.connectors.retain(|name, _| linked.plan.connectors.contains(name));
        self.linked = linked.clone();
    }
}

/// The state that results from replaying the journal.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Recorded {
    /// Families by name; cancelled and completed ones stay.
    pub families: BTreeMap<String, FamilyRecord>,
    /// The armed moves, by operation ID.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub armed: BTreeMap<String, Armed>,
    /// The parts that were rolled back, each with its family. No migration moves them again.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub rolled_back: BTreeSet<(String, Part)>,
    /// The unacknowledged alarms about past events, by family and group.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) incidents: BTreeMap<String, BTreeMap<String, GroupIncidents>>,
    /// Tables by name; removed ones stay.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub tables: BTreeMap<String, TableRecord>,
    #[serde(skip)]
    pub(super) index: Index,
}

impl Recorded {
    /// The family, other than `family`, whose link mirrors `topic` between the clusters with these IDs.
    pub fn owning_link_of(
        &self,
        topic: &str,
        family: &str,
        source_cluster_id: &str,
        target_cluster_id: &str,
    ) -> Option<&str> {
        let carries = |record: &FamilyRecord| record.carries(topic, source_cluster_id, target_cluster_id);
        let owners = self.mirroring(topic).filter(|record| carries(record));
        owners.map(|record| record.linked.plan.family.as_str()).find(|name| *name != family)
    }

    /// The family that mirrors a topic which `user` lists under `uses`.
    pub fn owner_of_used(&self, user: &Linked, topic: &str) -> Option<&FamilyRecord> {
        let owner =
            self.owning_link_of(topic, &user.plan.family, &user.source_cluster_id, &user.target_cluster_id)?;
        self.families.get(owner)
    }

    /// The groups, producers and connectors that have left the source, and therefore prevent cancelling the
    /// link.
    pub fn away(&self, family: &str) -> Vec<String> {
        let mut away = self.groups_away(family);
        let producers = self.families.get(family).and_then(|record| record.producers.as_ref());
        if producers.is_some_and(|moved| moved.is_moving() || moved.side() == Side::Target) {
            away.push("its producers".to_owned());
        }
        let connectors = self.families.get(family).into_iter().flat_map(|record| record.connectors.values());
        away.extend(
            connectors.filter(|moved| moved.is_away()).map(|moved| format!("connector {}", moved.connector)),
        );
        away
    }

    /// The groups that have left the source and depend on this family's link. They include the groups of
    /// families that use its topics, which are listed with their family's name.
    pub fn groups_away(&self, family: &str) -> Vec<String> {
        let Some(owning_link) = self.families.get(family) else { return Vec::new() };
        let depends_on_link = |other: &FamilyRecord| {
            let linked = &other.linked;
            let (source, target) = (&linked.source_cluster_id, &linked.target_cluster_id);
            linked.plan.uses.iter().any(|topic| owning_link.carries(topic, source, target))
        };
        let mut names = Vec::new();
        for other in self.possible_readers(&owning_link.linked.plan) {
            let name = &other.linked.plan.family;
            if name != family && (other.is_over() || !depends_on_link(other)) {
                continue;
            }
            // A group that is being fenced counts too, because its members on the source are about to be
            // held.
            let away =
                |group: &GroupMove| group.route() != Route::Source || group.state == GroupState::Fencing;
            for (group, _) in other.groups.iter().filter(|(_, group)| away(group)) {
                names.push(if name == family { group.clone() } else { format!("{group} of family {name}") });
            }
        }
        names
    }

    fn change_armed(&mut self, family: &str, change: impl Fn(&mut Armed)) {
        let ids: Vec<String> = self.armed_in(family).map(|armed| armed.id.clone()).collect();
        for id in ids {
            if let Some(armed) = self.armed.get_mut(&id) {
                change(armed);
            }
        }
    }

    /// Applies the next entry. An entry about a family that was never linked is ignored; the service writes
    /// no such entry.
    pub fn apply(&mut self, entry: &Entry) {
        if let Entry::Producers(producers) = entry
            && self.families.get(&producers.family).is_some_and(|family| family.is_overruled(producers))
        {
            return;
        }
        self.track_rollbacks(entry);
        self.track_incidents(entry);
        self.update_index(entry);
        match entry {
            Entry::Opened { .. } | Entry::Rehearsed { .. } => {}
            Entry::Table { table, change } => self.change_table(table, (**change).clone()),
            Entry::Migration { id, options } => {
                if let Some(armed) = self.armed.get_mut(id) {
                    armed.migration = Some(options.clone());
                }
            }
            Entry::Linked(linked) => {
                let name = linked.plan.family.clone();
                self.change_armed(&name, |armed| armed.observe_plan(&linked.plan));
                match self.families.get_mut(&name) {
                    Some(family) => family.relink(linked),
                    None => {
                        let link = LinkRecord::new(name.as_str());
                        let (topics, groups, source_positions, producers, connectors) = Default::default();
                        let linked = (**linked).clone();
                        let record = FamilyRecord {
                            linked,
                            link,
                            topics,
                            groups,
                            source_positions,
                            producers,
                            connectors,
                            ended_terms: Vec::new(),
                            earlier_completions: Vec::new(),
                            source_watch: None,
                            failover: None,
                        };
                        self.families.insert(name, record);
                    }
                }
            }
            Entry::Amended(plan) => {
                if let Some(family) = self.families.get_mut(&plan.family) {
                    family.linked.plan_hash = plan.hash();
                    family.linked.plan = (**plan).clone();
                }
            }
            Entry::Armed(armed) => {
                let mut armed = (**armed).clone();
                // A group may have moved while this entry was being written.
                if let Some(family) = self.families.get(&armed.family) {
                    family.groups.values().for_each(|group| armed.observe(group));
                }
                self.armed.insert(armed.id.clone(), armed);
            }
            Entry::Topics { family, topics } => self.change_topics(family, topics),
            Entry::Disarmed { id } => drop(self.armed.remove(id)),
            Entry::Link(link) => {
                if link.state.is_over() {
                    let reason = "the family is no longer linked";
                    self.change_armed(&link.family, |armed| armed.overruled = Some(reason.into()));
                }
                if let Some(family) = self.families.get_mut(&link.family) {
                    family.link = link.clone();
                }
            }
            Entry::Group(group) => {
                self.change_armed(&group.family, |armed| armed.observe(group));
                if let Some(family) = self.families.get_mut(&group.family) {
                    family.groups.insert(group.group.clone(), (**group).clone());
                }
            }
            Entry::Producers(producers) => {
                self.change_armed(&producers.family, |armed| armed.observe_producers(producers));
                if let Some(family) = self.families.get_mut(&producers.family) {
                    family.producers = Some((**producers).clone());
                    if producers.state == ProducersState::AtSource {
                        family.failover = None;
                    }
                }
            }
            Entry::Failover { family, change } => {
                if let Some(family) = self.families.get_mut(family) {
                    change.apply_to(&mut family.failover);
                }
            }
            Entry::Connector(moved) => {
                if let Some(family) = self.families.get_mut(&moved.family) {
                    family.connectors.insert(moved.connector.clone(), (**moved).clone());
                }
            }
            Entry::SourceWatch { family, change } => {
                if let Some(family) = self.families.get_mut(family) {
                    change.apply_to(&mut family.source_watch);
                }
            }
            Entry::Incidents { .. } => {}
            Entry::Together(entries) => entries.iter().for_each(|entry| self.apply(entry)),
            Entry::SourcePositions { family, group, positions } => {
                if let Some(family) = self.families.get_mut(family) {
                    let [last, before] = family.source_positions.entry(group.clone()).or_default();
                    // An entry with an unknown outcome is written again. The duplicate must not count as
                    // another commit.
                    if last != positions {
                        // The source keeps the offset of a partition that later commits omit.
                        let partitions: BTreeSet<_> =
                            last.iter().map(|at| (&at.topic, at.partition)).collect();
                        before.retain(|at| !partitions.contains(&(&at.topic, at.partition)));
                        before.extend(std::mem::replace(last, positions.clone()));
                    }
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use towpath_plans::model::TopicSelector;
    use towpath_plans::transition::MoveKind;

    use super::*;

    fn linked(family: &str, topic: &str, uses: &[&str]) -> Entry {
        let mut plan = Plan::new(family, "legacy", "towpath");
        plan.topics = vec![TopicSelector::Name(topic.into())];
        plan.uses = uses.iter().map(|topic| topic.to_string()).collect();
        Entry::Linked(Box::new(Linked::of(plan)))
    }

    #[test]
    fn a_link_is_needed_by_every_group_away_that_reads_what_it_carries() {
        let mut recorded = Recorded::default();
        recorded.apply(&linked("pricing", "prices", &[]));
        recorded.apply(&linked("inventory", "stock", &["prices"]));
        recorded.apply(&linked("views", "views", &[]));
        assert!(recorded.groups_away("pricing").is_empty());
        for (family, group) in [("pricing", "audit"), ("inventory", "cache"), ("views", "ranker")] {
            let moved = GroupMove { state: GroupState::OnTarget, ..GroupMove::new(family, group, 1) };
            recorded.apply(&Entry::Group(Box::new(moved)));
        }
        assert_eq!(recorded.groups_away("pricing"), ["cache of family inventory", "audit"]);
        assert_eq!(recorded.groups_away("inventory"), ["cache"]);
        let verb = Some(MoveKind::Cutover);
        let begun = GroupMove { state: GroupState::Fencing, verb, ..GroupMove::new("inventory", "cache", 1) };
        recorded.apply(&Entry::Group(Box::new(begun)));
        assert_eq!(recorded.groups_away("inventory"), ["cache"]);
    }

    #[test]
    fn a_topic_is_carried_by_another_familys_link_as_long_as_it_is_not_over() {
        let mut recorded = Recorded::default();
        recorded.apply(&linked("pricing", "prices", &[]));
        assert_eq!(recorded.owning_link_of("prices", "inventory", "s", "t"), Some("pricing"));
        assert_eq!(recorded.owning_link_of("carts", "inventory", "s", "t"), None);
        assert_eq!(recorded.owning_link_of("prices", "pricing", "s", "t"), None, "it is no other");
        assert_eq!(recorded.owning_link_of("prices", "inventory", "s", "elsewhere"), None);
        for state in [LinkState::Cancelled, LinkState::Completed] {
            recorded.apply(&Entry::Link(LinkRecord { state, ..LinkRecord::new("pricing") }));
            assert_eq!(recorded.owning_link_of("prices", "inventory", "s", "t"), None);
        }
    }
}
