//! From the tree to the plan: fields, then the rules that span fields.

use std::collections::BTreeMap;

use super::cross_plan::PlanFile;
use super::error::{PlanError, Problem};
use super::plan::{
    DiffOptions, EvidenceOptions, FenceMode, Gates, GroupPlan, LinkOptions, Offsets, Plan, RecordContents,
    Redeploy, Schemas, Security, StopMode, Uncommitted, Waves,
};
use super::reader::{At, Fields, Problems, near_miss, text};
use super::selector::{TopicPattern, TopicSelector};
use super::text::{BYTE_ORDER_MARK, pasted};
use super::tree::{self, Node, Position, Value};
use super::{read_readiness, rules};
use crate::start::Start;

const PLAN_FIELDS: [&str; 22] = [
    "family",
    "source",
    "target",
    "topics",
    "uses",
    "ignored_topics",
    "groups",
    "waves",
    "gates",
    "link",
    "diff",
    "evidence",
    "security",
    "schemas",
    "connectors",
    "regions",
    "freshness",
    "readiness",
    "offsets",
    "translate_offsets_of",
    "start",
    "omit_history_of",
];
const GROUP_FIELDS: [&str; 18] = [
    "name",
    "streams",
    "redeploy",
    "stop",
    "fence",
    "pause_max",
    "freshness_max",
    "after",
    "uncommitted",
    "writes",
    "no_outputs",
    "no_other_outputs",
    "transactional_ids",
    "keep_idle_producers",
    "overlap_wait",
    "freshness_budget",
    "feature_store",
    "ranker",
];
const GATE_FIELDS: [&str; 9] = [
    "lag_max",
    "lag_messages_max",
    "uncompared_records_max",
    "uncompared_max",
    "open_transaction_max",
    "members_ready",
    "clock_skew_max",
    "way_back_min",
    "observation_age_max",
];

impl Plan {
    /// Reads a plan file. `file` is the name that problems carry.
    pub fn from_yaml(file: &str, yaml: &str) -> Result<Self, PlanError> {
        PlanFile::read(file, yaml).map(|read| read.plan)
    }
}

impl PlanFile {
    /// Reads a plan file and keeps where each thing stands, for problems that only a cluster or another plan
    /// can show (see [`PlanFile::problem_at`]).
    pub fn read(file: &str, yaml: &str) -> Result<Self, PlanError> {
        read_document(file, yaml, |reading, document| {
            let plan = reading.plan(document)?;
            Some(Self { file: file.to_string(), plan, positions: std::mem::take(&mut reading.positions) })
        })
    }
}

/// Parses a YAML file and passes it to `read`. Fails if any problem was reported.
pub(crate) fn read_document<T>(
    file: &str,
    yaml: &str,
    read: impl FnOnce(&mut Reading, &Node) -> Option<T>,
) -> Result<T, PlanError> {
    let yaml = yaml.strip_prefix(BYTE_ORDER_MARK).unwrap_or(yaml);
    let pasted = pasted(file, yaml);
    if !pasted.is_empty() {
        // Whatever else is wrong may follow from them.
        return Err(PlanError { problems: pasted });
    }
    let mut reading = Reading {
        problems: Problems { file: file.to_string(), found: Vec::new() },
        positions: BTreeMap::new(),
    };
    let value = match tree::parse(yaml) {
        Ok(document) => read(&mut reading, &document),
        Err((position, sentence)) => {
            let fix = if sentence.starts_with("tabs ") {
                "indent with spaces"
            } else {
                "correct the YAML syntax at this position"
            };
            reading.problems.add(position, sentence, fix);
            None
        }
    };
    let mut problems = reading.problems.found;
    match value {
        Some(value) if problems.is_empty() => Ok(value),
        _ => {
            problems.sort_by_key(|problem: &Problem| (problem.line, problem.column));
            Err(PlanError { problems })
        }
    }
}

pub(crate) struct Reading {
    pub problems: Problems,
    pub positions: BTreeMap<String, (u64, u64)>,
}

impl Reading {
    pub fn locate(&mut self, path: String, position: Position) {
        self.positions.insert(path, (position.line, position.column));
    }

    fn plan(&mut self, document: &Node) -> Option<Plan> {
        let fields = Fields::open(document, "", &PLAN_FIELDS, &mut self.problems)?;
        let family = fields.required_text("family", "the family's name", &mut self.problems);
        let source =
            fields.required_text("source", "a cluster in the service configuration", &mut self.problems);
        let target =
            fields.required_text("target", "a cluster in the service configuration", &mut self.problems);
        let mut topics = self.topics(&fields, document);
        let uses = fields.names("uses", &mut self.problems);
        let ignored = fields.names("ignored_topics", &mut self.problems);
        ignored.iter().for_each(|topic| rules::check_topic_name(topic, &mut self.problems));
        let groups: Vec<At<GroupPlan>> = fields
            .list("groups", &mut self.problems)
            .into_iter()
            .filter_map(|(path, node)| self.group(&path, node))
            .collect();
        for (path, position) in
            [("family", family.position), ("source", source.position), ("target", target.position)]
        {
            self.locate(path.to_string(), position);
        }
        rules::check_names(&family, &source, &target, self);
        rules::check_topics(&topics, &uses, self);
        rules::check_groups(&groups, self);
        self.add_internal_topics(&groups, &mut topics);
        let waves = self.waves(&fields, &groups);
        let gates = self.gates(&fields);
        let (link, diff, evidence) = self.options(&fields);
        let words = [("own", Security::Own), ("copy", Security::Copy)];
        if let Some(node) = fields.get("security") {
            self.locate("security".into(), node.position);
        }
        let security = fields.word("security", &words, Security::default(), &mut self.problems);
        for key in ["schemas", "connectors", "regions", "offsets"] {
            if let Some(node) = fields.get(key) {
                self.locate(key.into(), node.position);
            }
        }
        let words = [("own", Schemas::Own), ("copy", Schemas::Copy)];
        let schemas = fields.word("schemas", &words, Schemas::default(), &mut self.problems);
        let words = [("translated", Offsets::Translated), ("identical", Offsets::Identical)];
        let offsets = fields.word("offsets", &words, Offsets::default(), &mut self.problems);
        let translated = fields.names("translate_offsets_of", &mut self.problems);
        translated.iter().for_each(|topic| rules::check_topic_name(topic, &mut self.problems));
        let connectors = self.connectors(&fields, &groups);
        let readiness = read_readiness::readiness(&fields, &groups, &mut self.problems);
        let omit_history_of = fields.names("omit_history_of", &mut self.problems);
        Some(Plan {
            family: family.value,
            source: source.value,
            target: target.value,
            topics: topics.into_iter().map(|topic| topic.value).collect(),
            uses: uses.into_iter().map(|topic| topic.value).collect(),
            ignored_topics: ignored.into_iter().map(|topic| topic.value).collect(),
            groups: groups.into_iter().map(|group| group.value).collect(),
            gates,
            link,
            diff,
            evidence,
            security,
            waves,
            schemas,
            offsets,
            translate_offsets_of: translated.into_iter().map(|topic| topic.value).collect(),
            start: self.start(&fields),
            omit_history_of: omit_history_of.into_iter().map(|topic| topic.value).collect(),
            connectors,
            regions: fields
                .names("regions", &mut self.problems)
                .into_iter()
                .map(|region| region.value)
                .collect(),
            freshness: read_readiness::freshness(&fields, &mut self.problems),
            readiness,
        })
    }

    fn start(&mut self, fields: &Fields<'_>) -> Start {
        let Some(node) = fields.get("start") else { return Start::default() };
        let parsed = match &node.value {
            Value::Text(written) | Value::Number(written) => written.parse(),
            other => Err(format!("start is {}", other.noun())),
        };
        parsed.unwrap_or_else(|message| {
            let fix = "write earliest, needed, an age like 7d, or a time like 2026-01-31T00:00:00Z";
            self.problems.add(node.position, message, fix);
            Start::default()
        })
    }

    /// Selects the internal topics of each application under `streams:`, including those that it creates
    /// later.
    fn add_internal_topics(&mut self, groups: &[At<GroupPlan>], topics: &mut Vec<At<TopicSelector>>) {
        for At { value: group, position } in groups {
            let Some(application_id) = &group.streams else { continue };
            // An ID that makes the pattern invalid is already reported as an invalid name.
            let Ok(pattern) = TopicPattern::new(crate::gates::internal_topics_pattern(application_id)) else {
                continue;
            };
            let value = TopicSelector::Pattern(pattern);
            self.locate(format!("topics[{value}]"), *position);
            topics.push(At { value, position: *position });
        }
    }

    fn connectors(&mut self, fields: &Fields<'_>, groups: &[At<GroupPlan>]) -> Vec<String> {
        let mut names: Vec<String> = Vec::new();
        for At { value: name, position } in fields.names("connectors", &mut self.problems) {
            let group = format!("connect-{name}");
            if names.contains(&name) {
                self.problems.add(position, format!("connector {name} is listed twice"), "delete one entry");
            } else if groups.iter().any(|listed| listed.value.name == group) {
                let message =
                    format!("connector {name} moves with its offsets, but its group is also in `groups`");
                self.problems.add(position, message, format!("remove {group} from `groups`"));
            }
            names.push(name);
        }
        names
    }

    fn topics(&mut self, fields: &Fields<'_>, document: &Node) -> Vec<At<TopicSelector>> {
        let mut topics = Vec::new();
        for (path, node) in fields.list("topics", &mut self.problems) {
            let selector = match &node.value {
                Value::Map(_) => self.pattern(&path, node),
                _ => Some(text(node, &path, &mut self.problems).value)
                    .filter(|name| !name.is_empty())
                    .map(TopicSelector::Name),
            };
            if let Some(value) = selector {
                topics.push(At { value, position: node.position });
            }
        }
        if fields.get("topics").is_none() {
            let fix = "add `topics:`, a list of names or { pattern: \"...\" }";
            self.problems.add(document.position, "topics is missing", fix);
        }
        topics
    }

    fn pattern(&mut self, path: &str, node: &Node) -> Option<TopicSelector> {
        let fields = Fields::open(node, path, &["pattern"], &mut self.problems)?;
        let pattern = fields.required_text("pattern", "a regular expression", &mut self.problems);
        if pattern.value.is_empty() {
            return None;
        }
        match TopicPattern::new(pattern.value) {
            Ok(pattern) => Some(TopicSelector::Pattern(pattern)),
            Err(sentence) => {
                let fix = "write a regular expression that matches whole topic names";
                self.problems.add(pattern.position, format!("{path}.pattern: {sentence}"), fix);
                None
            }
        }
    }

    fn group(&mut self, path: &str, node: &Node) -> Option<At<GroupPlan>> {
        if !matches!(node.value, Value::Map(_)) {
            let name = text(node, path, &mut self.problems);
            return (!name.value.is_empty())
                .then(|| At { value: GroupPlan::named(name.value), position: node.position });
        }
        let fields = Fields::open(node, path, &GROUP_FIELDS, &mut self.problems)?;
        let problems = &mut self.problems;
        let streams = fields.get("streams");
        let name = match streams {
            Some(_) => fields.required_text("streams", "the application.id", problems),
            None => fields.required_text("name", "the group's id", problems),
        };
        let mut group = GroupPlan::named(name.value.clone());
        if streams.is_some() {
            rules::check_application_id(&name, problems);
            if let Some(both) = fields.get("name")
                && text(both, &format!("{path}.name"), problems).value != name.value
            {
                let fix = "remove `name`; the application.id under `streams` is the group's ID";
                problems.add(both.position, format!("{path}: `name` differs from `streams`"), fix);
            }
            group.streams = Some(name.value.clone());
        }
        let redeploys = [("held", Redeploy::Held), ("rolling", Redeploy::Rolling)];
        group.redeploy = fields.word("redeploy", &redeploys, group.redeploy, problems);
        let fences = [("wait", FenceMode::Wait), ("evict", FenceMode::Evict)];
        group.fence = fields.word("fence", &fences, group.fence, problems);
        let stops =
            [("in_order", StopMode::InOrder), ("at_once", StopMode::AtOnce), ("fence", StopMode::Fence)];
        let stop = fields.word("stop", &stops, StopMode::InOrder, problems);
        group.stop = match (fields.get("fence"), group.fence) {
            (None, _) => stop,
            (Some(_), FenceMode::Wait) => StopMode::Fence,
            // It says enough by itself.
            (Some(_), FenceMode::Evict) => StopMode::InOrder,
        };
        if let (Some(_), Some(both)) =
            (fields.get("fence"), fields.get("stop").filter(|_| stop != StopMode::Fence))
        {
            let fix = "remove `fence` to hold the members, or remove `stop` to fence the group";
            problems.add(both.position, format!("{path}: `stop` and `fence` are mutually exclusive"), fix);
        }
        group.pause_max_ms = fields.duration("pause_max", group.default_pause_max_ms(), problems);
        group.pins_pause_max = fields.get("pause_max").is_some() && group.has_default_pause_max();
        group.freshness_max_ms = fields.duration("freshness_max", group.freshness_max_ms, problems);
        group.overlap_wait_ms = fields.duration("overlap_wait", group.overlap_wait_ms, problems);
        read_readiness::budget(&fields, &mut group, problems);
        let mut probe =
            |key: &str| fields.get(key).map(|node| text(node, &format!("{path}.{key}"), problems).value);
        (group.feature_store, group.ranker) = (probe("feature_store"), probe("ranker"));
        let positions = [
            ("ask", Uncommitted::Ask),
            ("earliest", Uncommitted::Earliest),
            ("latest", Uncommitted::Latest),
            ("none", Uncommitted::NoPosition),
        ];
        group.uncommitted = fields.word("uncommitted", &positions, group.uncommitted, problems);
        let after = fields.names("after", problems);
        let writes = fields.names("writes", problems);
        group.no_outputs = fields.truth("no_outputs", group.no_outputs, problems);
        group.no_other_outputs = fields.truth("no_other_outputs", group.no_other_outputs, problems);
        group.keep_idle_producers = fields.truth("keep_idle_producers", false, problems);
        let transactional_ids = fields.names("transactional_ids", problems);
        for topic in &writes {
            rules::check_topic_name(topic, problems);
        }
        if group.overlap_wait_ms >= group.pause_max_ms {
            let position =
                fields.get("overlap_wait").or(fields.get("pause_max")).map_or(node.position, |n| n.position);
            let fix = "raise pause_max above overlap_wait";
            problems.add(position, format!("{path}: overlap_wait must be less than pause_max"), fix);
        }
        for other in &after {
            self.locate(format!("groups[{}].after[{}]", name.value, other.value), other.position);
        }
        let values = |names: Vec<At<String>>| names.into_iter().map(|name| name.value).collect();
        group.after = values(after);
        group.writes = values(writes);
        group.transactional_ids = values(transactional_ids);
        if let Some(key) = fields.get("redeploy").filter(|_| group.is_rolling())
            && let Some(obstacle) = group.rolling_obstacle()
        {
            let message = format!("{path}: `redeploy: rolling` is not possible, because {obstacle}");
            self.problems.add(key.position, message, "set `redeploy: held`");
        }
        (!name.value.is_empty()).then_some(At { value: group, position: name.position })
    }

    fn waves(&mut self, plan: &Fields<'_>, groups: &[At<GroupPlan>]) -> Waves {
        let mut waves = Waves::default();
        let problems = &mut self.problems;
        let known = ["canary", "soak", "parallel"];
        let Some(fields) = plan.get("waves").and_then(|node| Fields::open(node, "waves", &known, problems))
        else {
            return waves;
        };
        waves.soak_ms = fields.duration("soak", waves.soak_ms, problems);
        waves.parallel = fields.number("parallel", waves.parallel, problems);
        rules::at_least_one(&fields, "parallel", waves.parallel, problems);
        let Some(node) = fields.get("canary") else { return waves };
        let canary = text(node, "waves.canary", problems);
        if canary.value.is_empty() {
            return waves;
        }
        let names: Vec<&str> = groups.iter().map(|group| group.value.name.as_str()).collect();
        match groups.iter().find(|group| group.value.name == canary.value) {
            None => {
                let fix = match near_miss(&canary.value, &names) {
                    Some(near) => format!("did you mean {near:?}?"),
                    None => "specify one of the plan's groups".to_string(),
                };
                let message = format!("waves.canary: the plan has no group {}", canary.value);
                problems.add(canary.position, message, fix);
            }
            Some(group) => {
                let before = group.value.after.iter().find(|before| names.contains(&before.as_str()));
                if let Some(before) = before {
                    let message = format!("waves.canary: {} moves after {before}", canary.value);
                    let fix = format!(
                        "use {before} as the canary, or delete it from the `after:` of {}",
                        canary.value
                    );
                    problems.add(canary.position, message, fix);
                }
            }
        }
        waves.canary = Some(canary.value);
        waves
    }

    fn gates(&mut self, plan: &Fields<'_>) -> Gates {
        let mut gates = Gates::default();
        let problems = &mut self.problems;
        let Some(fields) =
            plan.get("gates").and_then(|node| Fields::open(node, "gates", &GATE_FIELDS, problems))
        else {
            return gates;
        };
        gates.lag_ms_max = fields.duration("lag_max", gates.lag_ms_max, problems);
        gates.lag_messages_max = fields.number("lag_messages_max", gates.lag_messages_max, problems);
        gates.uncompared_records_max =
            fields.number("uncompared_records_max", gates.uncompared_records_max, problems);
        gates.uncompared_ms_max = fields.duration("uncompared_max", gates.uncompared_ms_max, problems);
        gates.open_transaction_ms_max =
            fields.duration("open_transaction_max", gates.open_transaction_ms_max, problems);
        gates.members_ready = fields.truth("members_ready", gates.members_ready, problems);
        gates.clock_skew_ms_max = fields.duration("clock_skew_max", gates.clock_skew_ms_max, problems);
        gates.way_back_ms_min = fields.duration("way_back_min", gates.way_back_ms_min, problems);
        gates.observation_age_ms_max =
            fields.duration("observation_age_max", gates.observation_age_ms_max, problems);
        rules::at_least_one(&fields, "observation_age_max", gates.observation_age_ms_max, problems);
        gates
    }

    fn options(&mut self, plan: &Fields<'_>) -> (LinkOptions, DiffOptions, EvidenceOptions) {
        let (mut link, mut diff, mut evidence) =
            (LinkOptions::default(), DiffOptions::default(), EvidenceOptions::default());
        let problems = &mut self.problems;
        let known = ["bandwidth_max", "backoff_fetch", "fetch_max", "sync_interval"];
        if let Some(fields) = plan.get("link").and_then(|node| Fields::open(node, "link", &known, problems)) {
            link.bandwidth_bytes_per_s_max =
                fields.bytes("bandwidth_max", link.bandwidth_bytes_per_s_max, problems);
            link.backoff_fetch_ms = fields.duration("backoff_fetch", link.backoff_fetch_ms, problems);
            link.fetch_bytes_max = fields.bytes("fetch_max", link.fetch_bytes_max, problems);
            link.sync_interval_ms = fields.duration("sync_interval", link.sync_interval_ms, problems);
            link.pins_bandwidth_max = fields.get("bandwidth_max").is_some() && !link.limits_live_writes();
            link.pins_fetch_max = fields.get("fetch_max").is_some()
                && link.fetch_bytes_max == LinkOptions::default().fetch_bytes_max;
            rules::at_least_one(&fields, "bandwidth_max", link.bandwidth_bytes_per_s_max, problems);
            rules::at_least_one(&fields, "fetch_max", link.fetch_bytes_max, problems);
            rules::at_least_one(&fields, "sync_interval", link.sync_interval_ms, problems);
        }
        let known = ["bandwidth_max", "range_offsets", "samples_max"];
        if let Some(fields) = plan.get("diff").and_then(|node| Fields::open(node, "diff", &known, problems)) {
            diff.bandwidth_bytes_per_s_max =
                fields.bytes("bandwidth_max", diff.bandwidth_bytes_per_s_max, problems);
            diff.range_offsets = fields.number("range_offsets", diff.range_offsets, problems);
            diff.samples_max = fields.number("samples_max", diff.samples_max, problems);
            diff.pins_bandwidth_max = fields.get("bandwidth_max").is_some() && !diff.limits_live_writes();
            rules::at_least_one(&fields, "bandwidth_max", diff.bandwidth_bytes_per_s_max, problems);
            rules::at_least_one(&fields, "range_offsets", diff.range_offsets, problems);
        }
        let known = ["contents"];
        if let Some(fields) =
            plan.get("evidence").and_then(|node| Fields::open(node, "evidence", &known, problems))
        {
            let words = [("never", RecordContents::Never), ("samples", RecordContents::Samples)];
            evidence.contents = fields.word("contents", &words, evidence.contents, problems);
        }
        (link, diff, evidence)
    }
}
