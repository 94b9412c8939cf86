//! The page of `towpath handbook`, in Markdown, so that it can be pasted into a ticket.

pub mod producers;

use clap::ValueEnum;
use towpath_api::Handbook;
use towpath_plans::discovery::printable;
use towpath_plans::gates::{UnsupportedGroup, quoted};
use towpath_plans::model::{format_count, format_duration};
use towpath_plans::owners::OwnerAnswer;
use towpath_plans::transition::GroupState;

use crate::owners::merged;
use crate::{COLUMNS_MAX, sanitized};

/// The different answers that a page lists.
const ANSWERS_MAX: usize = 20;

/// A Kafka client library.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Library {
    Java,
    Librdkafka,
    Sarama,
    FranzGo,
    KafkaGo,
    KafkaPython,
    Aiokafka,
    Kafkajs,
}

impl Library {
    /// Brokers do not report a member's library, but its default `client.id` or its assignor often shows it.
    fn of(facts: &Handbook) -> Option<Library> {
        let by_id = |id: &String| match id.as_str() {
            "rdkafka" => Some(Library::Librdkafka),
            "sarama" => Some(Library::Sarama),
            "kgo" => Some(Library::FranzGo),
            "kafkajs" => Some(Library::Kafkajs),
            id if id.contains("segmentio/kafka-go") => Some(Library::KafkaGo),
            id if id.starts_with("kafka-python-") => Some(Library::KafkaPython),
            id if id.starts_with("aiokafka-") => Some(Library::Aiokafka),
            id if id.starts_with(&format!("consumer-{}-", facts.group)) => Some(Library::Java),
            _ => None,
        };
        match facts.assignor.as_str() {
            _ if facts.is_streams => Some(Library::Java),
            "RoundRobinAssigner" => Some(Library::Kafkajs),
            _ => facts.client_ids.iter().find_map(by_id),
        }
    }

    fn name(self) -> &'static str {
        match self {
            Library::Java => "the Java client",
            Library::Librdkafka => "librdkafka",
            Library::Sarama => "Sarama",
            Library::FranzGo => "franz-go",
            Library::KafkaGo => "kafka-go",
            Library::KafkaPython => "kafka-python",
            Library::Aiokafka => "aiokafka",
            Library::Kafkajs => "KafkaJS",
        }
    }

    fn bootstrap_setting(self) -> &'static str {
        match self {
            Library::Java | Library::Librdkafka => "`bootstrap.servers`",
            Library::Sarama => "the addresses of `NewConsumerGroup`",
            Library::FranzGo => "`kgo.SeedBrokers`",
            Library::KafkaGo => "`ReaderConfig.Brokers`",
            Library::KafkaPython | Library::Aiokafka => "`bootstrap_servers`",
            Library::Kafkajs => "`brokers`",
        }
    }

    /// What a member shows when it is stopped in order and held.
    fn when_held(self) -> &'static str {
        match self {
            Library::Java => {
                "The client logs at INFO: `Revoke previously assigned partitions`, `Successfully joined group`, and \
                 `Assignment(partitions=[])` while it waits."
            }
            Library::Librdkafka => {
                "librdkafka logs nothing by default. The rebalance callback receives a revocation, and then an empty \
                 assignment. `debug=cgrp` shows each step."
            }
            Library::Sarama => {
                "`Consume` returns at each rebalance, so it must be called in a loop. The next session has no claims. \
                 Sarama logs only if `sarama.Logger` is set."
            }
            Library::FranzGo => "`OnPartitionsRevoked` is called, and polls then return no records.",
            Library::KafkaGo => {
                "The reader returns no messages. kafka-go can commit after its partition was revoked, so a few records \
                 can be redelivered."
            }
            Library::KafkaPython => {
                "The client logs at INFO: `Revoking previously assigned partitions` and `Successfully joined group`. \
                 Version 2.0.2 can receive a few records twice, and its `sticky` assignor cannot be held."
            }
            Library::Aiokafka => {
                "The client logs `Heartbeat failed` because the group is rebalancing, and then `Revoking previously \
                 assigned partitions`."
            }
            Library::Kafkajs => {
                "The client logs `The group is rebalancing`, also as an error of its heartbeat, and then `Consumer has \
                 joined the group` with an empty `memberAssignment`."
            }
        }
    }
}

/// The whole page. `named` is the library that the caller has named.
pub fn page(facts: &Handbook, named: Option<Library>) -> String {
    let page = Page { facts, library: named.or_else(|| Library::of(facts)) };
    let Handbook { group, source, target, .. } = facts;
    let mut parts = vec![
        format!("# Moving consumer group {} from {} to {}", printable(group), source.name, target.name),
        current_answers(&facts.owners),
        wrapped("", &page.summary(named.is_some())),
        format!("## What to change\n\n{}", numbered(&page.steps())),
        format!("## What your application will see\n\n{}", bullets(&page.effects())),
        format!("## How to check\n\n{}", page.checks()),
    ];
    if !facts.freshness.is_empty() {
        let sides = Vec::from_iter(facts.freshness.iter().map(crate::freshness::sentence));
        parts.push(format!("## Freshness before and after the move\n\n{}", bullets(&sides)));
    }
    sanitized(&parts.join("\n\n"))
}

/// The only part of a page that says when to redeploy.
fn current_answers(answers: &[OwnerAnswer]) -> String {
    if answers.is_empty() {
        return "The linking service is too old to say when to redeploy, so ask the migration lead."
            .to_owned();
    }
    let shared = merged(answers);
    let mut lines = Vec::new();
    for one in shared.iter().take(ANSWERS_MAX) {
        let reason = &one.answer.reason;
        let text =
            format!("**{}: {}.** Reason: {}.", one.subject(), one.answer.instruction(), printable(reason));
        lines.push(text);
    }
    if shared.len() > ANSWERS_MAX {
        lines.push("`--json` lists the other answers.".to_owned());
    }
    bullets(&lines)
}

/// What the owner of a consumer group must know. A step begins with `**Subject:**`, and backticks enclose code.
pub struct Advice {
    pub steps: Vec<String>,
    pub effects: Vec<String>,
}

/// The same advice for the console.
pub fn advice(facts: &Handbook) -> Advice {
    let page = Page { facts, library: Library::of(facts) };
    Advice { steps: page.steps(), effects: page.effects() }
}

struct Page<'a> {
    facts: &'a Handbook,
    library: Option<Library>,
}

impl Page<'_> {
    /// Whether the members must leave the group on the side that it leaves.
    fn is_fenced(&self) -> bool {
        self.facts.is_fenced || self.facts.is_memberless
    }

    /// Whether the second deployment must wait for the cutover.
    fn starts_late(&self) -> bool {
        let facts = self.facts;
        facts.is_memberless || (facts.target_is_kafka && facts.is_fenced && facts.is_transactional)
    }

    fn is_cooperative(&self) -> bool {
        self.facts.assignor == "cooperative-sticky"
    }

    fn summary(&self, is_named: bool) -> String {
        let Handbook { family, state, source, target, client_ids, assignor, .. } = self.facts;
        let now = match state {
            GroupState::OnSource if self.facts.is_rolling => format!("is coordinated by {}", source.name),
            GroupState::OnSource | GroupState::Cancelled => format!("consumes from {}", source.name),
            GroupState::SourceOnly => format!("has returned to {}, because the target was lost", source.name),
            GroupState::OnTarget => format!("has moved to {}", target.name),
            GroupState::Completing | GroupState::Completed => format!("is permanently on {}", target.name),
            _ => "is moving right now".to_owned(),
        };
        let members = match (client_ids.len(), assignor.as_str()) {
            _ if *state == GroupState::Completed || !self.facts.unsupported_type.is_empty() => {
                "Its members are not observed.".to_owned()
            }
            (0, _) => "It has no members now, so its client and assignor could not be observed.".to_owned(),
            (count, "") => format!("It has {}, and is rebalancing.", format_count(count, "member")),
            (count, _) => format!("It has {} with the assignor `{assignor}`.", format_count(count, "member")),
        };
        let library = match self.library {
            _ if self.facts.is_streams => "It is a Kafka Streams application.".to_owned(),
            Some(library) if is_named => format!("This page is for {}.", library.name()),
            Some(library) => format!("Its members appear to use {}.", library.name()),
            None => "The client library is not known; `--client` adds its details to this page.".to_owned(),
        };
        format!("The group belongs to the family {family}, and {now}. {members} {library}")
    }

    fn steps(&self) -> Vec<String> {
        let facts = self.facts;
        let (source, target) = (&facts.source.name, &facts.target.name);
        if matches!(facts.state, GroupState::Completing | GroupState::Completed) {
            return vec![format!("**From now on:** use only {target}. A rollback is no longer possible.")];
        }
        let setting = self.library.map_or("`bootstrap.servers`", Library::bootstrap_setting);
        let id = if facts.is_streams { "`application.id`" } else { "group ID" };
        let mut prepare = format!(
            "**Configuration:** set {setting} to `{}`, or to the listener of {target} that the \
             migration lead names. Keep the {id}, the topic names and the code.",
            facts.target.bootstrap
        );
        if let Some(url) = facts
            .target
            .schema_registry
            .as_ref()
            .filter(|url| facts.source.schema_registry.as_ref() != Some(url))
        {
            prepare += &format!(" Set `schema.registry.url` to `{url}`.");
        }
        if facts.uses_consumer_protocol {
            prepare += " Keep `group.protocol=consumer`. A Java consumer needs auto-commit or a rebalance listener on both \
                        clusters, or a move can redeliver its last poll.";
        }
        if facts.is_streams && facts.is_fenced {
            prepare += " Give it its own `state.dir`.";
        } else if facts.is_streams {
            prepare += " Give new instances their own `state.dir`; standby tasks build the state. All instances need \
                        `group.protocol=classic`, because a streams group (KIP-1071) cannot be held.";
        }

        prepare += &match facts.copies_security {
            true if facts.is_transactional => format!(
                " Your quotas, and your ACLs on the group and the mirrored topics, are copied to {target}. Request the ACLs for \
                 your transactional IDs and for any other topics."
            ),
            true => format!(" Your ACLs and quotas are copied to {target}."),
            false => format!(" If {target} requires a login, request credentials and ACLs for it."),
        };
        if facts.is_rolling {
            return vec![
                prepare,
                "**Rollout:** redeploy as you usually do. You can stop halfway.".to_owned(),
            ];
        }
        let instances = match facts.client_ids.len() {
            0 => "as many consumers as usual".to_owned(),
            count => format!("at least {}", format_count(count, "consumer")),
        };
        let mut steps = vec![prepare];
        if let Some(unsupported) = UnsupportedGroup::of(&facts.unsupported_type) {
            steps.insert(
                0,
                format!(
                    "**First:** {}. To continue, {}.",
                    unsupported.reason(&facts.group),
                    unsupported.fix()
                ),
            );
        }
        if facts.client_ids.iter().any(|id| id.starts_with("connector-consumer-")) {
            let advice = "**First:** ask the migration lead to list this sink connector under `connectors`, which replaces these steps.";
            steps.insert(0, advice.into());
        }
        if !self.is_fenced() {
            let rollout = if facts.is_streams || facts.is_transactional {
                "start a second deployment, and keep the old instances running until the group has moved."
            } else {
                "do a rolling redeploy. New instances wait without partitions until half are new, so a readiness probe must not wait for partitions."
            };
            steps.extend([
                format!("**Rollout:** {rollout}"),
                "**During the cutover:** do nothing. The group moves by itself.".to_owned(),
                "**To revert:** ask the migration lead for a rollback. This page then gives the old address."
                    .to_owned(),
            ]);
            return steps;
        }
        if !self.starts_late() {
            steps.push(format!(
                "**Rollout:** start a second deployment, with {instances}. They wait without partitions."
            ));
        }
        steps.push(match facts.stops_at_once {
            _ if facts.is_memberless => format!(
                "**Just before the cutover:** stop the deployment on {source} after a final commit, because consumers that do not join \
                 their group cannot be held. Stop a Flink job with a savepoint, and follow docs/guides/streams.md#spark-and-flink."
            ),
            _ if self.starts_late() => format!(
                "**Just before the cutover:** stop the deployment on {source} cleanly, so that each record is processed \
                 exactly once."
            ),
            false => format!(
                "**During the cutover:** stop the deployment on {source} when the migration lead asks. Every member must \
                 leave the group within {}, or the cutover is undone.",
                format_duration(facts.pause_max_ms)
            ),
            true => format!("**During the cutover:** the members on {source} are evicted. Stop that deployment."),
        });
        if self.starts_late() {
            steps.push(format!(
                "**Right after the cutover:** start a second deployment, with {instances}, and not earlier."
            ));
        }
        steps.push(format!(
            "**Until the migration is completed:** keep the deployment for {source} ready for a rollback."
        ));
        steps
    }

    fn rolling_effects(&self) -> Vec<String> {
        let (source, target) = (&self.facts.source.name, &self.facts.target.name);
        vec![
            "Until the cutover, old and new instances share the partitions, with the rebalances of any other rollout."
                .into(),
            format!(
                "The cutover and a rollback need nothing from you. Each pauses the group for at most {}. No record is skipped.",
                format_duration(self.facts.pause_max_ms)
            ),
            format!("After the cutover, an instance that connects to {source} gets no partitions."),
            format!(
                "Records keep their offsets on {target}. Redeployed instances depend on {target} and on the mirror, even after \
                 a rollback. If {target} is lost, redeploy with the address of {source}."
            ),
            "Tell the migration lead first if the application uses `assign()` or transactions, or produces to topics outside the \
             family."
                .into(),
        ]
    }

    /// The progress of the group's redeploy, and of the family's producers.
    fn progress(&self) -> String {
        let mut text = String::new();
        if let Some(redeploy) = &self.facts.redeploy {
            text += &format!("Now, {}. ", redeploy.summary());
            // Clients choose their IDs, which must not become Markdown.
            let names = redeploy.remaining().map(|names| names.replace('`', "'"));
            text.extend(names.map(|names| format!("Not yet redeployed: `{names}`. ")));
        }
        let producers = self.facts.producer_redeploy.iter().map(|it| it.to_string().replace('`', "'"));
        text.extend(producers.map(|it| format!("The family's producers in the last minute: `{it}`. ")));
        text
    }

    fn effects(&self) -> Vec<String> {
        let Handbook { source, target, .. } = self.facts;
        if self.facts.state == GroupState::Completed {
            return vec![format!("A consumer on {} receives no new records.", source.name)];
        }
        let mut effects =
            if self.facts.is_rolling { self.rolling_effects() } else { self.held_or_fenced_effects() };
        if self.facts.omits_history {
            let warning = format!(
                "Records before the plan's `start` are only on {}, and cannot be replayed on {}. Tell the \
                 migration lead if the application needs them.",
                source.name, target.name
            );
            effects.insert(0, warning);
        }
        effects
    }

    fn held_or_fenced_effects(&self) -> Vec<String> {
        let facts = self.facts;
        let (source, target) = (&facts.source.name, &facts.target.name);
        let redelivery = if facts.stops_at_once {
            "Records that were not committed are redelivered, because the plan does not wait for the last poll."
        } else if self.is_fenced() {
            "None is redelivered if the members commit before they leave."
        } else if self.is_cooperative() {
            "Commit when partitions are revoked. Then records are redelivered only if the group leader cannot be stopped in order, which the move reports."
        } else if facts.assignor.is_empty() {
            "With an eager assignor, none is redelivered if the members commit when their partitions are revoked."
        } else {
            "None is redelivered if the members commit when their partitions are revoked."
        };
        let pause = format_duration(facts.pause_max_ms);
        let mut effects =
            vec![format!("The plan allows a pause of {pause}. No record is skipped. {redelivery}")];
        if facts.is_memberless {
            effects.push(format!(
                "After the cutover, {source} still serves its fetches. Make sure that the old deployment cannot restart by itself, or records are processed twice."
            ));
        } else if facts.is_fenced {
            let error = if facts.uses_consumer_protocol { "" } else { " with `INCONSISTENT_GROUP_PROTOCOL`" };
            effects.push(format!("After the cutover, {source} rejects a member that tries to join{error}."));
        } else if facts.is_streams {
            effects.push(format!(
                "On {source}, the instances commit, stay `RUNNING`, and then have only standby tasks."
            ));
        } else if facts.stops_at_once {
            effects.push(format!(
                "On {source}, the members lose their partitions, and their next commit can fail."
            ));
        } else if facts.uses_consumer_protocol {
            effects.push(format!(
                "On {source}, each member revokes its partitions after its next heartbeat. The group then also lists members \
                 whose IDs begin with `!towpath`; do not remove them. The dry run of the cutover reports whether the brokers \
                 allow this."
            ));
        } else {
            let log = self.library.map_or("", Library::when_held);
            effects
                .push(format!("On {source}, the members see a rebalance and then have no partitions. {log}"));
        }
        let particular = match (self.library, facts.assignor.as_str()) {
            _ if self.is_fenced() => None,
            (Some(Library::FranzGo), "cooperative-sticky") => Some(
                "One poll can return `ErrGroupSession` with `UNKNOWN_MEMBER_ID`. Keep polling; the client rejoins.",
            ),
            (Some(Library::Java), "cooperative-sticky") => Some(
                "Auto-commit does not commit when partitions are revoked. A leader that cannot be stopped in order can get a `CommitFailedException`.",
            ),
            (Some(Library::KafkaPython), "roundrobin") => Some(
                "This assignor can raise a `KeyError` during the move. Catch it, or use the assignor `range`.",
            ),
            _ => None,
        };
        effects.extend(particular.map(str::to_owned));
        effects.push(if !facts.target_is_kafka {
            format!("Records keep their offsets on {target}.")
        } else if facts.has_identical_offsets {
            format!("Records keep their offsets on {target}, unless `towpath status` reports that offsets differ.")
        } else {
            format!(
                "Offsets differ on {target}. Committed offsets are translated; offsets that you store yourself need \
                 `towpath offsets translate`."
            )
        });
        if facts.is_streams && facts.is_fenced {
            effects.push( "A stopped instance stays in the group until `session.timeout.ms` has passed, unless it closes with \
                 `CloseOptions.leaveGroup(true)`."
                    .into(),
            );
        }
        if !facts.writes.is_empty() {
            effects.push(format!(
                "The plan lists {} as your output. Report any other output topic.",
                facts.writes.join(", ")
            ));
        }
        if facts.is_transactional {
            let may_commit_late = (facts.uses_consumer_protocol || facts.stops_at_once)
                && !facts.keeps_idle_producers
                && !facts.is_streams;
            effects.push(if facts.is_fenced || may_commit_late {
"The move fences your transactional producers, which aborts their open transactions. Restart them before a rollback.".into()
} else {
"The move fences a producer only if its transaction stays open. Restart held instances before their transactional IDs expire (7 days by default).".into()
});
        }
        if facts.is_transactional || facts.is_streams || !facts.writes.is_empty() {
            effects
                .push(format!("If {target} is lost, the rollback is at-least-once, even with transactions."));
        }
        effects.push("docs/guarantees.md lists the guarantees and their limits.".into());
        effects
    }

    fn checks(&self) -> String {
        let Handbook { family, group, target, .. } = self.facts;
        let progress = self.progress();
        let before = if self.starts_late() || self.facts.is_rolling {
            ""
        } else {
            "Before the cutover, the status counts your new consumers as held. "
        };
        let text = format!(
            "{progress}{before}After the cutover, the committed offsets on {} advance, and the lag falls. For producers, see \
             `towpath handbook {family}`.",
            target.name
        );
        format!(
            "{}\n\n    towpath status {family}\n    kafka-consumer-groups.sh --bootstrap-server {} --describe --group {}",
            wrapped("", &text),
            target.bootstrap,
            quoted(group)
        )
    }
}

fn numbered(steps: &[String]) -> String {
    let lines = steps.iter().zip(1..).map(|(step, number)| wrapped(&format!("{number}. "), step));
    lines.collect::<Vec<_>>().join("\n")
}

fn bullets(items: &[String]) -> String {
    items.iter().map(|item| wrapped("- ", item)).collect::<Vec<_>>().join("\n")
}

/// `text` after `marker`, in lines that fit the terminal.
fn wrapped(marker: &str, text: &str) -> String {
    let (mut lines, mut line) = (String::new(), marker.to_owned());
    for word in text.split_whitespace() {
        if line.len() > marker.len() && line.chars().count() + word.chars().count() > usize::from(COLUMNS_MAX)
        {
            lines = format!("{lines}{}\n", line.trim_end());
            line = " ".repeat(marker.len());
        }
        line = format!("{line}{word} ");
    }
    lines + line.trim_end()
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    /// The page without its line breaks.
    fn text(changes: Value, named: Option<Library>) -> String {
        let cluster = |name: &str| json!({ "name": name, "bootstrap": format!("{name}:9092"), "schema_registry": null });
        let mut facts = json!({
            "family": "views", "group": "ranker", "state": "on_source", "source": cluster("legacy"), "target": cluster("modern"),
            "target_is_kafka": false, "client_ids": ["consumer-ranker-1", "consumer-ranker-2"], "assignor": "range",
            "uses_consumer_protocol": false, "is_streams": false, "is_fenced": false, "stops_at_once": false,
            "pause_max_ms": 5000, "writes": [], "is_transactional": false, "copies_security": false,
        });
        facts.as_object_mut().unwrap().extend(changes.as_object().unwrap().clone());
        let page = page(&serde_json::from_value(facts).unwrap(), named);
        let advice = page.split("\n\n## Freshness").next().unwrap();
        assert!(advice.lines().count() <= 42 && page.lines().all(|line| line.len() <= 100), "{page}");
        page.split_whitespace().collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn the_page_states_the_freshness_on_each_side() {
        let target = json!({
            "side": "target", "worst_p99_ms": 7_100, "is_lower_bound": true, "records": 12_000,
            "measured_ms": 7_200_000, "over_budget_ms": 300_000, "idle_ms": 0, "unmeasured_ms": 60_000,
        });
        let says = "On the target: worst p99 at least 7.1 s in 2 h with about 12,000 records; over the budget for \
                    5 min; not measured for 1 min.";
        let page = text(json!({ "freshness": [target] }), None);
        assert!(page.contains(says), "{page}");
    }

    #[test]
    fn the_page_follows_the_offsets_and_the_start_of_the_plan() {
        let page = text(json!({ "target_is_kafka": true, "has_identical_offsets": true }), None);
        assert!(page.contains("keep their offsets") && !page.contains("`start`"), "{page}");
        for is_rolling in [false, true] {
            let page = text(json!({ "omits_history": true, "is_rolling": is_rolling }), None);
            assert!(page.contains("before the plan's `start` are only on legacy"), "{page}");
        }
    }

    #[test]
    fn the_page_begins_with_the_answer_and_names_no_other_time() {
        for (answer, instruction) in [
            ("redeploy", "redeploy now with bootstrap.servers=modern:9092"),
            ("wait", "wait, and do not redeploy yet"),
        ] {
            let owners = json!([{
                "client": "group", "name": "ranker", "answer": answer, "side": "target", "bootstrap": "modern:9092",
                "reason": "the group has stopped", "together_with": [],
            }]);
            for is_rolling in [false, true] {
                let page = text(json!({ "owners": owners, "is_rolling": is_rolling }), None);
                let start =
                    format!("to modern - **group ranker: {instruction}.** Reason: the group has stopped.");
                assert!(page.contains(&start), "{page}");
                assert!(
                    !["prepare", "**Now", "any time", "has armed"].iter().any(|it| page.contains(it)),
                    "{page}"
                );
            }
        }
    }

    #[test]
    fn the_page_follows_the_observed_group() {
        let franz = json!({ "client_ids": ["kgo"], "assignor": "cooperative-sticky" });
        let streams = json!({ "is_streams": true, "assignor": "stream", "target_is_kafka": true });
        for (changes, named, says, omits) in [
            (json!({}), None, ["2 members", "Revoke previously", "do nothing"], "are redelivered"),
            (
                json!({ "target_is_kafka": true }),
                None,
                ["rolling redeploy", "readiness probe", "For producers"],
                "second deployment",
            ),
            (
                franz,
                None,
                ["`kgo.SeedBrokers` to `modern:9092`", "ErrGroupSession", "are redelivered"],
                "Java",
            ),
            (
                json!({ "unsupported_type": "streams" }),
                None,
                ["1. **First:**", "KIP-1071", "group.protocol=classic"],
                "Flink",
            ),
            (
                json!({ "is_memberless": true, "client_ids": [], "writes": ["totals"] }),
                None,
                ["savepoint", "Right after", "at-least-once"],
                "do nothing",
            ),
            (
                json!({ "uses_consumer_protocol": true, "is_transactional": true, "keeps_idle_producers": true }),
                None,
                ["rebalance listener", "only if its transaction stays open", "at-least-once"],
                "Restart them",
            ),
            (streams, None, ["do nothing", "only standby tasks", "at-least-once"], "Right after"),
            (
                json!({ "uses_consumer_protocol": true, "target_is_kafka": true }),
                None,
                ["rebalance listener", "do nothing", "`!towpath`"],
                "Right after",
            ),
            (
                json!({ "uses_consumer_protocol": true, "is_fenced": true }),
                None,
                ["Keep `group.protocol=consumer`", "rejects", "within 5s"],
                "Revoke",
            ),
            (
                json!({ "client_ids": [], "assignor": "" }),
                None,
                ["no members", "--client", "eager"],
                "appear to use",
            ),
            (
                json!({ "client_ids": ["shop"] }),
                Some(Library::Sarama),
                ["is for Sarama", "in a loop", "1 member"],
                "--client",
            ),
        ] {
            let page = text(changes, named);
            assert!(
                says.iter().all(|part| page.contains(part)) && !page.contains(omits),
                "{says:?} {omits}: {page}"
            );
        }
    }
}
