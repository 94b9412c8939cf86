//! Divides the estate into the connected components of its edges.
//!
//! Edges that no plan can cut come first: state, transactions and connectors. Consumers and principals follow
//! from the narrowest to the widest, so each is evaluated against the families that exist without it. A group
//! that would merge many of them is *shared*: it consumes their topics through `uses:`. A shared principal
//! joins nothing.
//!
//! Weak evidence must not collapse the estate into one family. A topic that an application only looks up is
//! *used*, and groups that seem to share a process are joined only while their family stays small.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use towpath_acl::EVERYBODY;

use super::applications::{companions_of, lookups, processes};
use super::family::EdgeRelation::{self, *};
use super::family::NodeKind::{Connector, Group, Principal, Topic, Transaction};
use super::family::{EstateNode, FamilyEdge};
use super::inventory::{GroupFacts, Inventory, TargetFacts, TopicRole};
use super::leftovers::is_of_tool;
use super::naming::first_word;
use crate::topics::is_cluster_topic;

/// A group or principal that spans this many families with consumers serves the platform, not one
/// application.
const SHARED_FAMILIES_MIN: usize = 3;
/// A group with fewer topics is a join of a few streams, unless they are most of the estate.
const SHARED_TOPICS_MIN: usize = 8;
/// Hosts and client IDs do not make a family larger than this number of groups.
const PROCESS_FAMILY_GROUPS_MAX: usize = 12;

/// Corrections to the automatic detection of shared groups and principals.
#[derive(Clone, Debug, Default)]
pub struct GroupingOptions {
    /// Groups that never join the families of their topics.
    pub shared: BTreeSet<String>,
    /// Groups that always do.
    pub not_shared: BTreeSet<String>,
    /// Principals whose ACLs never join families.
    pub shared_principals: BTreeSet<String>,
}

/// The parts of one family, and the edges that begin at them.
#[derive(Default)]
pub(super) struct Component {
    pub nodes: BTreeSet<EstateNode>,
    pub edges: BTreeSet<FamilyEdge>,
}

pub(super) struct Grouping {
    pub components: Vec<Component>,
    pub shared_principals: BTreeSet<String>,
}

pub(super) fn group(inventory: &Inventory, target: &TargetFacts, options: &GroupingOptions) -> Grouping {
    let mut graph = Graph::default();
    let data: Vec<&str> = inventory
        .topics
        .iter()
        .filter(|topic| topic.role.is_data())
        .map(|topic| topic.name.as_str())
        .collect();
    for topic in &data {
        graph.add(EstateNode::new(Topic, topic));
    }
    let mut groups: Vec<(&GroupFacts, Vec<EstateNode>)> = Vec::new();
    for group in inventory.groups.iter().filter(|group| is_placed(group)) {
        graph.add(EstateNode::new(Group, &group.name));
        let mirrorable = group.consumed().iter().filter(|topic| !is_cluster_topic(topic));
        groups.push((group, mirrorable.map(|topic| EstateNode::new(Topic, topic)).collect()));
    }
    join_applications(&mut graph, inventory);

    groups.sort_by_key(|(_, topics)| topics.len());
    let (mut shared, mut named) = (Vec::new(), Vec::new());
    for (group, topics) in groups {
        let node = EstateNode::new(Group, &group.name);
        let own = graph.root_of(&node);
        let span = graph.span(topics.iter(), own);
        let is_shared = options.shared.contains(&group.name)
            || (!options.not_shared.contains(&group.name) && span.is_shared_group(data.len()));
        let inputs = if is_shared { &[][..] } else { group.consumed() };
        named.extend(
            companions_of(inventory, group, inputs, &data).into_iter().map(|it| (node.clone(), it.topic)),
        );
        if is_shared {
            shared.push((node, topics));
            continue;
        }
        for topic in topics {
            graph.join(&node, Consumes, topic);
        }
    }
    for (group, topic) in named {
        graph.join(&group, OwnsByName, EstateNode::new(Topic, &topic));
    }
    let shared_principals = join_principals(&mut graph, inventory, options, data.len());
    // A replication flow changes clusters with all its topics at once, and resumes from the offsets that it
    // finds there.
    for (offsets, remote) in inventory.mirror_maker.iter().flat_map(|facts| facts.by_offsets_topic()) {
        for topic in remote {
            graph.join(&EstateNode::new(Topic, &offsets), HasOffsetsFor, EstateNode::new(Topic, topic));
        }
    }
    // Every topic with committed offsets needs a link, also a topic that no family would otherwise have.
    for (group, topics) in &shared {
        for topic in topics {
            if graph.root_of(topic).is_none() {
                graph.join(group, Consumes, topic.clone());
            }
        }
    }
    join_processes(&mut graph, inventory, &shared);
    join_unrelated_topics(&mut graph, &data);
    merge_cycles(&mut graph, &shared);
    for (group, topics) in shared {
        for to in topics {
            let relation = if graph.root_of(&group) == graph.root_of(&to) { Consumes } else { Uses };
            graph.edges.push(FamilyEdge { from: group.clone(), relation, to });
        }
    }
    add_lookups(&mut graph, lookups(inventory, target, &shared_principals));
    Grouping { components: graph.into_components(), shared_principals }
}

/// Whether a plan can name the group, and a topic relates it to a family.
fn is_placed(group: &GroupFacts) -> bool {
    // The canaries of a managed service stay with their cluster.
    let is_of_cluster =
        |topic: &str| topic.starts_with("__") && TopicRole::of_name(topic) == TopicRole::Cluster;
    let has_topic = group.consumed().iter().chain(group.internal_topics()).any(|topic| !is_of_cluster(topic));
    group.is_consumer() && !group.name.is_empty() && has_topic && !is_of_tool(group)
}

fn join_applications(graph: &mut Graph, inventory: &Inventory) {
    for group in &inventory.groups {
        let node = EstateNode::new(Group, &group.name);
        if graph.root_of(&node).is_some() {
            graph.join_known(&node, KeepsStateIn, group.internal_topics());
            graph.join_known(&node, Writes, &group.writes);
        }
    }
    for transaction in inventory.transactions.iter().flatten() {
        let node = EstateNode::new(Transaction, &transaction.name());
        graph.join_known(&node, Writes, &transaction.topics);
        graph.join_known(&node, CommitsFor, &transaction.groups);
    }
    // One MirrorMaker connector writes the unrelated topics of a whole cluster.
    for connector in inventory.connectors().filter(|connector| !connector.class.contains("MirrorSource")) {
        let node = EstateNode::new(Connector, &connector.name);
        graph.join_known(&node, ConsumesAs, connector.group.as_slice());
        // A sink connector that has never run has no group yet.
        if graph.root_of(&node).is_none() && connector.reads.len() < SHARED_TOPICS_MIN {
            graph.join_known(&node, Consumes, &connector.reads);
        }
        graph.join_known(&node, Writes, &connector.writes);
    }
}

/// Returns the shared principals. An ACL shows only what a principal may do, so fewer topics make it shared
/// than a group.
fn join_principals(
    graph: &mut Graph,
    inventory: &Inventory,
    options: &GroupingOptions,
    estate_topics: usize,
) -> BTreeSet<String> {
    let mut principals: Vec<_> = inventory.principals.iter().flatten().collect();
    principals.retain(|principal| principal.name != inventory.principal && principal.name != EVERYBODY);
    principals.sort_by_key(|principal| principal.writes.len() + principal.groups.len());
    let mut shared = BTreeSet::new();
    for principal in principals {
        let topics = principal.writes.iter().map(|topic| EstateNode::new(Topic, topic));
        let groups = principal.groups.iter().map(|group| EstateNode::new(Group, group));
        let span = graph.span(topics.chain(groups).collect::<Vec<_>>().iter(), None);
        if options.shared_principals.contains(&principal.name)
            || span.consumed_families >= SHARED_FAMILIES_MIN
            || (span.topics >= SHARED_TOPICS_MIN && span.is_shared_group(estate_topics))
        {
            shared.insert(principal.name.clone());
            continue;
        }
        let node = EstateNode::new(Principal, &principal.name);
        graph.join_known(&node, MayWrite, &principal.writes);
        graph.join_known(&node, MayJoin, &principal.groups);
    }
    shared
}

fn join_processes(graph: &mut Graph, inventory: &Inventory, shared: &[(EstateNode, Vec<EstateNode>)]) {
    for groups in processes(inventory) {
        let mut nodes: Vec<EstateNode> =
            groups.iter().map(|group| EstateNode::new(Group, &group.name)).collect();
        nodes.retain(|node| graph.root_of(node).is_some() && shared.iter().all(|(group, _)| group != node));
        let roots: BTreeSet<usize> = nodes.iter().filter_map(|node| graph.root_of(node)).collect();
        let is_small =
            roots.iter().map(|root| graph.groups[*root]).sum::<usize>() <= PROCESS_FAMILY_GROUPS_MAX;
        for from in &nodes {
            for to in &nodes {
                match (graph.root_of(from) == graph.root_of(to), is_small) {
                    (true, _) => {}
                    (false, true) => graph.join(from, RunsWith, to.clone()),
                    (false, false) => graph.edges.push(FamilyEdge {
                        from: from.clone(),
                        relation: RunsBeside,
                        to: to.clone(),
                    }),
                }
            }
        }
    }
}

/// A family uses the topics that it looks up, unless the families would then depend on each other. The gate
/// `topics` still requires both links.
fn add_lookups(graph: &mut Graph, lookups: Vec<(&GroupFacts, EdgeRelation, &String)>) {
    let mut uses: BTreeMap<Option<usize>, BTreeSet<Option<usize>>> = BTreeMap::new();
    for edge in graph.edges.iter().filter(|edge| edge.relation == Uses) {
        uses.entry(graph.root_of(&edge.from)).or_default().insert(graph.root_of(&edge.to));
    }
    for (group, relation, topic) in lookups {
        let (from, to) = (EstateNode::new(Group, &group.name), EstateNode::new(Topic, topic));
        let (user, owner) = (graph.root_of(&from), graph.root_of(&to));
        if user.is_none() || owner.is_none() || user == owner {
            continue;
        }
        let (mut reached, mut open) = (BTreeSet::new(), vec![owner]);
        while let Some(next) = open.pop() {
            open.extend(uses.get(&next).into_iter().flatten().copied().filter(|used| reached.insert(*used)));
        }
        if !reached.contains(&user) {
            uses.entry(user).or_default().insert(owner);
            graph.edges.push(FamilyEdge { from: from.clone(), relation: Uses, to: to.clone() });
        }
        graph.edges.push(FamilyEdge { from, relation, to });
    }
}

/// Without this step, each unused topic of a large cluster would get a plan of its own.
fn join_unrelated_topics(graph: &mut Graph, topics: &[&str]) {
    let mut first_by_word: HashMap<&str, EstateNode> = HashMap::new();
    for topic in topics {
        let node = EstateNode::new(Topic, topic);
        if graph.root_of(&node).is_some_and(|root| graph.sizes[root] == 1) {
            let first = first_by_word.entry(first_word(topic)).or_insert_with(|| node.clone()).clone();
            if first != node {
                graph.join(&node, NamedLike, first);
            }
        }
    }
}

/// Families that use each other's topics could not be linked one after the other.
fn merge_cycles(graph: &mut Graph, shared: &[(EstateNode, Vec<EstateNode>)]) {
    let mut uses: BTreeMap<usize, BTreeSet<usize>> = BTreeMap::new();
    for (group, topics) in shared {
        if let Some(root) = graph.root_of(group) {
            uses.entry(root).or_default().extend(topics.iter().filter_map(|topic| graph.root_of(topic)));
        }
    }
    let reachable_from = |start: usize| {
        let (mut reached, mut open) = (BTreeSet::new(), vec![start]);
        while let Some(next) = open.pop() {
            let users = uses[&next].iter().filter(|used| uses.contains_key(used));
            open.extend(users.filter(|used| reached.insert(**used)));
        }
        reached
    };
    let reachable: BTreeMap<usize, BTreeSet<usize>> =
        uses.keys().map(|&root| (root, reachable_from(root))).collect();
    for (root, reached) in &reachable {
        for other in reached.iter().filter(|other| reachable[other].contains(root)) {
            graph.union(*root, *other);
        }
    }
}

/// What a group or principal would merge.
struct Span {
    topics: usize,
    families: usize,
    /// Families that have more than a single topic.
    related_families: usize,
    /// Families that have a group.
    consumed_families: usize,
}

impl Span {
    fn is_shared_group(&self, estate_topics: usize) -> bool {
        let (is_wide, is_most) = (self.topics >= SHARED_TOPICS_MIN, 2 * self.topics > estate_topics);
        (is_wide && self.consumed_families >= SHARED_FAMILIES_MIN)
            || (is_most && self.consumed_families > 1)
            || (is_wide && is_most && self.related_families > 0 && self.families >= SHARED_FAMILIES_MIN)
    }
}

/// Disjoint sets of nodes, with the edges that joined them. `sizes` and `groups` are valid at the root of a
/// set.
#[derive(Default)]
struct Graph {
    indexes: BTreeMap<EstateNode, usize>,
    parents: Vec<usize>,
    sizes: Vec<usize>,
    groups: Vec<usize>,
    edges: Vec<FamilyEdge>,
}

impl Graph {
    fn add(&mut self, node: EstateNode) -> usize {
        let (next, is_group) = (self.parents.len(), node.kind == Group);
        let index = *self.indexes.entry(node).or_insert(next);
        if index == next {
            self.parents.push(next);
            self.sizes.push(1);
            self.groups.push(usize::from(is_group));
        }
        index
    }

    /// Union by size keeps the path logarithmic.
    fn root(&self, mut index: usize) -> usize {
        while self.parents[index] != index {
            index = self.parents[index];
        }
        index
    }

    fn root_of(&self, node: &EstateNode) -> Option<usize> {
        self.indexes.get(node).map(|&index| self.root(index))
    }

    fn union(&mut self, one: usize, other: usize) {
        let (one, other) = (self.root(one), self.root(other));
        if one != other {
            let (large, small) =
                if self.sizes[one] >= self.sizes[other] { (one, other) } else { (other, one) };
            self.parents[small] = large;
            self.sizes[large] += self.sizes[small];
            self.groups[large] += self.groups[small];
        }
    }

    fn join(&mut self, from: &EstateNode, relation: EdgeRelation, to: EstateNode) {
        let (one, other) = (self.add(from.clone()), self.add(to.clone()));
        self.union(one, other);
        self.edges.push(FamilyEdge { from: from.clone(), relation, to });
    }

    /// Joins `from` to those of `names` that belong to some family.
    fn join_known(&mut self, from: &EstateNode, relation: EdgeRelation, names: &[String]) {
        let kind = if matches!(relation, CommitsFor | ConsumesAs | MayJoin) { Group } else { Topic };
        for to in names.iter().map(|name| EstateNode::new(kind, name)) {
            if self.indexes.contains_key(&to) {
                self.join(from, relation, to);
            }
        }
    }

    /// The families of `nodes`, except the family whose root is `own`.
    fn span<'n>(&self, nodes: impl Iterator<Item = &'n EstateNode>, own: Option<usize>) -> Span {
        let (mut topics, mut roots) = (0, BTreeSet::new());
        for node in nodes {
            if let Some(root) = self.root_of(node).filter(|root| Some(*root) != own) {
                topics += usize::from(node.kind == Topic);
                roots.insert(root);
            }
        }
        Span {
            topics,
            families: roots.len(),
            related_families: roots.iter().filter(|root| self.sizes[**root] > 1).count(),
            consumed_families: roots.iter().filter(|root| self.groups[**root] > 0).count(),
        }
    }

    fn into_components(mut self) -> Vec<Component> {
        let mut components: BTreeMap<Option<usize>, Component> = BTreeMap::new();
        for edge in std::mem::take(&mut self.edges) {
            components.entry(self.root_of(&edge.from)).or_default().edges.insert(edge);
        }
        for node in self.indexes.keys() {
            components.entry(self.root_of(node)).or_default().nodes.insert(node.clone());
        }
        let mut components: Vec<Component> = components.into_values().collect();
        components.sort_by(|one, other| one.nodes.first().cmp(&other.nodes.first()));
        components
    }
}
