//! Tries a plan's event time and its probes on recent records of the source. No finding contains an entity.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use towpath_api::doctor::Check;
use towpath_env::Env;
use towpath_linker_base::cluster::Cluster;
use towpath_linker_base::config::ServiceConfig;
use towpath_linker_base::error::{LinkerError, Side};
use towpath_plans::Plan;
use towpath_plans::model::{GroupPlan, RecordField, format_count, format_rounded};
use towpath_wire::batch::RecordView;
use towpath_wire::client::admin::offset_fetch_all;
use towpath_wire::client::{Client, TopicPartition};

use super::Subject;
use crate::readiness::probes::{CLOCK_SKEW_MS_MAX, Fields, Probe};
use crate::readiness::reading::recent_records;

const EVENT_TIME: &str = "event time";
const RECORDS_PER_TOPIC: usize = 100;
/// The entities of one topic that a probe is queried for.
const QUERIES_MAX: usize = 5;
/// An event that is this much older than its record more likely has another time, such as that of a sign-up.
const EVENT_AGE_MS_MAX: i64 = 86_400_000;

/// Records by topic and offset.
type Selection<'a> = BTreeMap<&'a str, BTreeMap<i64, &'a RecordView>>;

/// `source` is absent if the login has failed.
pub(super) async fn check(
    plan: &Plan,
    config: &ServiceConfig,
    source: Option<&Cluster>,
    env: &Env,
) -> Vec<Check> {
    let groups: Vec<&GroupPlan> = plan.groups.iter().filter(|group| group.freshness_budget_ms > 0).collect();
    let has_probes = groups.iter().any(|group| !probe_names(group).is_empty());
    let has_field = plan.freshness.event_time != RecordField::Timestamp.to_string();
    if !plan.measures_freshness() || !(has_probes || has_field) {
        return Vec::new();
    }
    let subject = Subject(format!("family {}", plan.family));
    let Some(source) = source else {
        let message = "the event time and the probes were not tried without a connection to the source";
        return vec![subject.unknown("freshness", message, "fix the login first")];
    };
    let fields = Fields::new(Arc::new(config.clone()), plan, env);
    let records = match read_topics(plan, &source.client, &fields).await {
        Ok(records) => records,
        Err(error) => {
            let (message, fix) = error.message_and_fix();
            let message = format!("the event time and the probes were not tried: {message}");
            return vec![subject.unknown("freshness", message, fix)];
        }
    };
    // The check `link` reports a probe that the configuration lacks.
    let mut probes: BTreeMap<&str, Probe> = BTreeMap::new();
    for group in &groups {
        for name in probe_names(group) {
            if let Some(probe) =
                config.probes.get(name).and_then(|probe| Probe::new(name, probe, fields.clone()))
            {
                probes.insert(name, probe);
            }
        }
    }

    // The same records as the service would sample, so that a topic that nobody measures fails no check.
    let mut sampled = Selection::new();
    let mut probed: BTreeMap<&str, Selection<'_>> = BTreeMap::new();
    for group in &groups {
        let (consumed, names) =
            (consumed_topics(plan, &source.client, &group.name).await, probe_names(group));
        for (topic, records) in &records {
            if !consumed.is_empty() && !consumed.contains(topic) {
                continue;
            }
            for record in records {
                if !names.iter().filter_map(|name| probes.get(name)).all(|probe| probe.selects(topic, record))
                {
                    continue;
                }
                sampled.entry(topic).or_default().insert(record.offset, record);
                for &name in &names {
                    probed.entry(name).or_default().entry(topic).or_default().insert(record.offset, record);
                }
            }
        }
    }

    let mut checks = vec![check_event_time(&subject, &fields, &sampled)];
    for (name, probe) in &probes {
        let selection = probed.remove(name).unwrap_or_default();
        checks.push(check_probe(&subject, name, probe, &fields, &selection).await);
    }
    checks
}

fn probe_names(group: &GroupPlan) -> Vec<&str> {
    group.feature_store.iter().chain(&group.ranker).map(String::as_str).collect()
}

/// Recent records of each of the plan's topics, whose schemas `fields` then knows.
async fn read_topics(
    plan: &Plan,
    client: &Client,
    fields: &Fields,
) -> Result<BTreeMap<String, Vec<RecordView>>, LinkerError> {
    let listed = client.metadata_all().await.map_err(LinkerError::cluster(Side::Source, "list topics"))?;
    let mut by_topic = BTreeMap::new();
    for (name, topic) in &listed.topics {
        if topic.internal || !plan.mirrors(name) {
            continue;
        }
        let ids: Vec<TopicPartition> =
            topic.partitions.iter().map(|partition| TopicPartition::new(name, partition.index)).collect();
        let records = recent_records(client, Side::Source, &ids, RECORDS_PER_TOPIC).await?;
        fields.learn(Side::Source, name, &records).await;
        by_topic.insert(name.clone(), records);
    }
    Ok(by_topic)
}

/// Empty if the group's offsets do not show its topics, in which case every topic is tried.
async fn consumed_topics(plan: &Plan, client: &Client, group: &str) -> BTreeSet<String> {
    let committed = offset_fetch_all(client, group, false).await.unwrap_or_default();
    committed.into_keys().map(|id| id.topic).filter(|topic| plan.mirrors(topic)).collect()
}

fn check_event_time(subject: &Subject, fields: &Fields, sampled: &Selection<'_>) -> Check {
    let field = fields.event_time();
    if sampled.is_empty() {
        return subject.unknown(
            EVENT_TIME,
            format!("{field} was not tried, because the groups' topics have no recent record to sample"),
            "run `towpath doctor` again when the topics have records",
        );
    }
    let now_ms = fields.env().now_ms();
    let (mut latest_ms, mut doubt) = (0, None);
    for (topic, records) in sampled {
        for record in records.values() {
            let event_ms = match fields.event_time_ms(topic, record) {
                Ok(event_ms) => event_ms,
                Err(problem) => return subject.problem(EVENT_TIME, problem),
            };
            latest_ms = event_ms.max(latest_ms);
            if event_ms > now_ms + CLOCK_SKEW_MS_MAX {
                doubt = Some(format!("{field} of a record of {topic} is in the future"));
            } else if record.timestamp_ms > event_ms.saturating_add(EVENT_AGE_MS_MAX) {
                doubt =
                    Some(format!("{field} of a record of {topic} is more than a day before its timestamp"));
            }
        }
    }
    if let Some(message) = doubt {
        let fix = "check that freshness.event_time names the time of the event, and the producers' clocks";
        return subject.warn(EVENT_TIME, message, fix);
    }
    let age = format_rounded(u64::try_from(now_ms - latest_ms).unwrap_or(0));
    subject.pass(EVENT_TIME, format!("read {field} of {}; the latest event is {age} old", describe(sampled)))
}

async fn check_probe(
    subject: &Subject,
    name: &str,
    probe: &Probe,
    fields: &Fields,
    selection: &Selection<'_>,
) -> Check {
    let (check, place, field) = (format!("probe {name}"), format!("probes.{name}"), probe.entity_field());
    if selection.is_empty() {
        return subject.unknown(
            &check,
            "it was not tried, because no recent record of its groups' topics matches it",
            format!("check `topics` and `only` of {place}, or run `towpath doctor` again when the topics have records"),
        );
    }
    let mut stale_topic = None;
    for (topic, records) in selection {
        // The oldest records come first, because the application has had the most time for them.
        let mut events = Vec::new();
        for record in records.values() {
            match (probe.entity(topic, record), fields.event_time_ms(topic, record)) {
                (Err(problem), _) => return subject.problem(&check, problem),
                (Ok(entity), Ok(event_ms)) => events.push((entity, event_ms)),
                (Ok(_), Err(_)) => {
                    let message = "it was not queried, because a record has no readable event time";
                    return subject.unknown(&check, message, "fix the event time first");
                }
            }
        }
        events.truncate(QUERIES_MAX);
        let mut has_event = false;
        for (entity, event_ms) in events {
            match probe.has_event(&entity, event_ms).await {
                Ok(found) => has_event |= found,
                Err(problem) => return subject.problem(&check, problem),
            }
        }
        if !has_event {
            stale_topic = Some(*topic);
        }
    }
    let records = describe(selection);
    match (probe.doubt(), stale_topic) {
        (Some(doubt), _) => subject.warn(
            &check,
            format!("read {field} of {records}, but the probe found none of the queried entities"),
            doubt.fix().unwrap_or_default(),
        ),
        (None, Some(topic)) => subject.warn(
            &check,
            format!("the probe returned an earlier time, or none, for the queried records of {topic}"),
            format!("check that the application keeps up, and that {place} reads the time that freshness.event_time names"),
        ),
        (None, None) => {
            subject.pass(&check, format!("read {field} of {records}, and the probe found a queried event of each topic"))
        }
    }
}

fn describe(selection: &Selection<'_>) -> String {
    let records: usize = selection.values().map(BTreeMap::len).sum();
    format!("{} in {}", format_count(records, "record"), format_count(selection.len(), "topic"))
}
