//! Writes the plan of a proposed family, with comments that say why it has each part and what its owners must
//! decide.

use std::collections::{BTreeMap, BTreeSet};

use super::applications::implied_outputs;
use super::family::{EdgeRelation, EstateNode, FindingKind, NodeKind, ProposedFamily};
use super::findings::{consumes_internal_topic, may_commit_unobserved};
use super::inventory::{ConnectorFacts, GroupFacts, Inventory, TargetFacts, TopicFacts, TopicRole};
use super::naming::{format_size, listed, printable, scalar};
use super::redeploy::held_because;
use crate::gates::{UnsupportedGroup, is_internal_topic, is_thread_transactional_id};
use crate::model::{format_count, format_rounded, is_plain};
use crate::topics::{Companion, CompanionKind, is_per_cluster};

const COMMENT_COLUMNS: usize = 110;
/// The most sentences about edges in one plan.
const EDGE_LINES_MAX: usize = 40;
/// The shortest `pause_max` that a plan proposes.
const PAUSE_MIN_S: u64 = 30;
/// The default of `max.poll.interval.ms`. A longer time between two commits suggests an idle topic, not a
/// slow batch.
const BATCH_MAX_MS: u64 = 300_000;

const HEADING: &str = "Proposed by `towpath discover` for cluster ";

/// The ID of the scanned cluster, if [`plan_file`] has written this text.
pub fn proposed_for(yaml: &str) -> Option<&str> {
    yaml.lines().next()?.strip_prefix("# ")?.strip_prefix(HEADING)?.strip_suffix('.')
}

/// The YAML of the family's plan. It omits the groups that no plan can move, and says so.
pub fn plan_file(inventory: &Inventory, target: &TargetFacts, family: &ProposedFamily) -> String {
    let mut file = File::default();
    file.comment("", &format!("{HEADING}{}.", inventory.cluster_id));
    file.comment("", &format!("Risk: {}.", family.reason));
    if let (Some(bytes), Some(ms @ 1_000..)) = (family.bytes, family.mirror_ms) {
        let (size, time) = (format_size(bytes), format_rounded(ms));
        file.comment(
            "",
            &format!("Mirroring {size} takes at least {time} at the default link.bandwidth_max."),
        );
    }
    if !inventory.gaps.is_empty() {
        file.comment(
            "",
            "Parts of the cluster were not visible to the scan, so the family may be incomplete.",
        );
    }
    edges(&mut file, family);
    for finding in &family.findings {
        file.line("#");
        file.comment("", &format!("{}: {}.", finding.severity, finding.message));
        file.comment("", &format!("remedy: {}.", finding.remedy));
    }
    file.line(&format!("family: {}", scalar(&family.name)));
    file.line(&format!("source: {}", scalar(&inventory.cluster)));
    file.line(&format!("target: {}", scalar(&target.name)));
    file.line(if family.topics.is_empty() { "topics: []" } else { "topics:" });
    for topic in family.topics.iter().filter_map(|topic| inventory.topic(topic)) {
        file.line(&format!("  - {} # {}", scalar(&topic.name), summary(topic)));
    }
    if !family.uses.is_empty() {
        file.comment("", &format!("Link these families first: {}.", family.depends_on.join(", ")));
        file.line("uses:");
        family.uses.iter().for_each(|topic| file.line(&format!("  - {}", scalar(topic))));
    }
    // `connectors cutover` translates only the offsets of the family's own topics.
    let (connectors, shared_sinks): (Vec<&ConnectorFacts>, Vec<&ConnectorFacts>) = inventory
        .connectors()
        .filter(|connector| family.connectors.contains(&connector.name))
        .partition(|connector| !connector.reads.iter().any(|topic| family.uses.contains(topic)));
    let is_of_connector = |group: &String| connectors.iter().any(|sink| sink.group.as_ref() == Some(group));
    let groups = family
        .groups
        .iter()
        .filter(|group| !is_of_connector(group))
        .filter_map(|group| inventory.group(group));
    let (omitted, moved): (Vec<&GroupFacts>, Vec<&GroupFacts>) = groups.partition(|group| {
        UnsupportedGroup::of(&group.group_type).is_some()
            || consumes_internal_topic(group)
            || group.has_hidden_topics
    });
    for group in omitted {
        file.comment("", &format!("Group {} is omitted because of the blocker above.", group.name));
    }
    file.line(if moved.is_empty() { "groups: []" } else { "groups:" });
    moved.iter().for_each(|facts| group(&mut file, inventory, target, family, facts));
    if moved.iter().any(|facts| is_measurable(family, facts)) {
        file.line("freshness: { enabled: true } # measures each group before and after its move");
    }
    for sink in shared_sinks {
        let text = format!(
            "Connector {} consumes other families' topics, so it moves as a group: also run it on the target.",
            sink.name
        );
        file.comment("", &text);
    }
    if !connectors.is_empty() {
        file.comment("", "The connectors move with their offsets. Both clusters need `connect` in the service configuration.");
        let names: BTreeSet<String> = connectors.iter().map(|connector| scalar(&connector.name)).collect();
        file.line(&format!("connectors: [{}]", Vec::from_iter(names).join(", ")));
        let of_workers = inventory.topics.iter().filter(|topic| {
            topic.role == TopicRole::Connect
                && !is_per_cluster(&topic.name, |name| inventory.topic(name).is_some())
        });
        let names: Vec<String> = of_workers.map(|topic| scalar(&topic.name)).collect();
        if !names.is_empty() {
            file.line(&format!(
                "ignored_topics: [{}] # the target's workers create their own",
                names.join(", ")
            ));
        }
    }
    let has = |kind: FindingKind| family.findings.iter().any(|finding| finding.kind == kind);
    if has(FindingKind::Schemas) {
        file.line(
            "# schemas: copy # imports the family's subjects, if the target has a schema registry of its own",
        );
    }
    if has(FindingKind::ShortRetention) {
        file.line("# gates: { way_back_min: 1h } # accepts a shorter rollback window");
    }
    match (inventory.has_authorizer, target.has_authorizer) {
        (Some(true), Some(true)) => {
            file.line("security: copy # both clusters enforce ACLs, so the link copies those of the family");
        }
        (Some(false), _) | (_, Some(false)) => {}
        _ => file.line("# security: copy # copies the family's ACLs, if both clusters enforce ACLs"),
    }
    file.0
}

fn edges(file: &mut File, family: &ProposedFamily) {
    let mut sentences: BTreeMap<(&EstateNode, EdgeRelation), Vec<&str>> = BTreeMap::new();
    for edge in &family.edges {
        sentences.entry((&edge.from, edge.relation)).or_default().push(&edge.to.name);
    }
    if sentences.is_empty() {
        return;
    }
    file.line("#");
    file.comment("", "Why these parts move together:");
    // Topics come first in the order of nodes, and their edges say least.
    let (by_name, observed): (Vec<_>, Vec<_>) =
        sentences.iter().partition(|((from, _), _)| from.kind == NodeKind::Topic);
    for ((from, relation), names) in observed.into_iter().chain(by_name).take(EDGE_LINES_MAX) {
        file.comment("", &format!("- {from} {relation} {}", listed(names)));
    }
    if sentences.len() > EDGE_LINES_MAX {
        file.comment("", "- more, which `towpath discover --json` lists under `edges`");
    }
}

fn summary(topic: &TopicFacts) -> String {
    let mut parts = vec![format_count(topic.partitions, "partition")];
    parts.extend(topic.bytes.map(format_size));
    parts.extend(topic.records_per_s.filter(|rate| *rate > 0.0).map(|rate| format!("{rate:.1} records/s")));
    if let Some(configs) = &topic.configs {
        parts.extend(configs.is_compacted.then(|| "compacted".to_owned()));
        parts.extend(configs.retention_ms.map(|ms| format!("retention {}", format_rounded(ms))));
    }
    parts.join(", ")
}

/// Freshness is measured only on the family's own topics, not on those under `uses`.
fn is_measurable(family: &ProposedFamily, group: &GroupFacts) -> bool {
    group.topics.iter().flatten().any(|topic| family.topics.contains(topic))
}

/// A group that never has members may belong to a running consumer that uses `assign()`.
fn is_idle_job(inventory: &Inventory, group: &GroupFacts) -> bool {
    let may_assign = group.commits_without_members
        || (group.protocol_type.is_empty() && may_commit_unobserved(group, inventory.observed_ms));
    group.members.as_ref().is_some_and(Vec::is_empty) && group.streams.is_none() && !may_assign
}

fn pause_max(file: &mut File, group: &GroupFacts) {
    if group.must_stop {
        file.line("    pause_max: 2m # includes the time in which its owner stops the members");
        return;
    }
    let mut limit_s = PAUSE_MIN_S;
    // Kafka Streams commits on a timer, and keeps polling in between.
    if group.streams.is_none()
        && let Some(interval_ms @ ..=BATCH_MAX_MS) = group.commit_interval_ms
        && 2 * interval_ms > PAUSE_MIN_S * 1_000
    {
        limit_s = (2 * interval_ms).div_ceil(1_000);
        let interval = format_rounded(interval_ms);
        file.comment(
            "    ",
            &format!("Its members commit every {interval}, and a move waits for their current batch."),
        );
    }
    file.line(&format!("    pause_max: {limit_s}s # `migrate` undoes a move after this time; keep it above the time for one batch"));
}

fn redeploy(file: &mut File, inventory: &Inventory, target: &TargetFacts, group: &GroupFacts) {
    match (held_because(inventory, group), target.group_forwarding.map(|it| it.obstacle())) {
        (Some(reason), _) => file.comment("    ", &format!("The group is held, because {reason}.")),
        (None, Some(Some(obstacle))) => file.comment(
            "    ",
            &format!(
                "The group is held, because {}. For a rolling redeploy, {}.",
                obstacle.reason, obstacle.fix
            ),
        ),
        (None, Some(None)) => file
            .line("    redeploy: rolling # its owner may change bootstrap.servers at any time after `link`"),
        (None, None) => file.line(
            "    # redeploy: rolling # needs the bundled broker; to check that, scan with the service's --config and login",
        ),
    }
}

fn group(
    file: &mut File,
    inventory: &Inventory,
    target: &TargetFacts,
    family: &ProposedFamily,
    group: &GroupFacts,
) {
    let members =
        group.members.iter().flatten().map(|member| format!("{} at {}", member.client_id, member.host));
    let members: Vec<String> = members.collect();
    if !members.is_empty() {
        file.comment("  ", &format!("Members: {}.", listed(&members)));
    }
    // `streams: orders` would also select the topics of an application `orders-eu`.
    let is_foreign = |topic: &TopicFacts| {
        is_internal_topic(&group.name, &topic.name) && !group.internal_topics().contains(&topic.name)
    };
    let selects_topics = group.streams.is_some()
        && is_plain(&group.name)
        && !inventory.topics_beginning_with(&group.name).iter().any(is_foreign);
    let (key, internal_topics) =
        if selects_topics { ("streams", &[][..]) } else { ("name", group.internal_topics()) };
    file.line(&format!("  - {key}: {}", scalar(&group.name)));
    pause_max(file, group);
    if is_measurable(family, group) && is_idle_job(inventory, group) {
        file.line("    freshness_budget: 0 # it has no members, like a batch job; if it must always run, write undecided");
    } else if is_measurable(family, group) {
        file.line("    freshness_budget: undecided # its owner sets the longest delay, such as 10s; 0 exempts a batch job");
    } else if !family.topics.is_empty() {
        file.line("    freshness_budget: 0 # the scan found no topic of this family that the group consumes");
    }
    redeploy(file, inventory, target, group);
    let sinks = inventory.connectors().filter(|sink| sink.group.as_ref() == Some(&group.name));
    let dead_letters = sinks.flat_map(|sink| &sink.writes).filter(|topic| !group.writes.contains(topic));
    let implied = implied_outputs(inventory, family, group);
    // The name of a dead letter topic fits every reader of its input, so it proves no writer.
    let mut own = Vec::new();
    for Companion { topic, kind, role } in &implied {
        if *kind == CompanionKind::State || is_internal_topic(&group.name, topic) {
            file.comment("    ", &format!("{topic} has the name of {role}."));
            own.push(topic);
        } else {
            let advice = "If this group writes it, and its order matters, list it under `writes`.";
            file.comment("    ", &format!("{topic} has the name of {role}. {advice}"));
        }
    }
    let others = dead_letters.chain(own);
    file.list("writes", group.writes.iter().chain(internal_topics).chain(others));
    if group.streams.is_some() && group.writes.is_empty() {
        file.comment("    ", "Sink topics cannot be found if the producer is not idempotent, which is the default before Kafka 3.0.");
        file.line("    # no_outputs: true # no sink topic was found; confirm that, or add each to `topics` and `writes`");
    }
    let transactions = inventory.transactions.iter().flatten().filter(|one| one.groups.contains(&group.name));
    if group.group_type == "consumer" && transactions.clone().next().is_some() {
        file.line("    # keep_idle_producers: true # avoids a restart; needs a rebalance listener and groupMetadata()");
    }
    if group.streams.is_none() && transactions.clone().next().is_some() {
        file.comment(
            "    ",
            "The scan sees only the producer of the latest commit. Add the IDs of the other instances.",
        );
    }
    // A move finds the IDs of stream threads by itself, and they change with the instances.
    let ids = transactions.filter_map(|one| one.transactional_id.as_ref());
    file.list(
        "transactional_ids",
        ids.filter(|id| !(selects_topics && is_thread_transactional_id(&group.name, id))),
    );
    if group.uncommitted_partitions > 0 {
        let partitions = format_count(group.uncommitted_partitions, "partition");
        file.line(&format!(
            "    # uncommitted: earliest # where to start in {partitions} without a committed offset"
        ));
    }
}

#[derive(Default)]
struct File(String);

impl File {
    fn line(&mut self, line: &str) {
        self.0.push_str(line);
        self.0.push('\n');
    }

    /// A key of a group, unless it has no names.
    fn list<'n>(&mut self, key: &str, names: impl Iterator<Item = &'n String>) {
        let names: Vec<String> = names.map(|name| scalar(name)).collect();
        if !names.is_empty() {
            self.line(&format!("    {key}: [{}]", names.join(", ")));
        }
    }

    /// Wraps a text that may contain any names.
    fn comment(&mut self, indent: &str, text: &str) {
        let mut line = format!("{indent}#");
        for (index, word) in printable(text).split(' ').enumerate() {
            if index > 0 && line.len() + word.len() >= COMMENT_COLUMNS {
                self.line(&line);
                line = format!("{indent}#  ");
            }
            line.push(' ');
            line.push_str(word);
        }
        self.line(&line);
    }
}
