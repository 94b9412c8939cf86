//! Every gate's printed fix makes that gate pass.
//!
//! The test reads a fix as a user does. It edits the plan as the text says, and links the result with the
//! real reader. An action on a cluster is modelled by its effect on the observations. The scenario
//! `printed_fixes_make_their_gates_pass` uses real clusters.

use regex::{Captures, Regex};
use serde_json::{Value, json};
use utoipa::PartialSchema;

use super::*;
use crate::Side;
use crate::alarms::{Alarm, AlarmKind};
use crate::evidence::{Body, Chain};
use crate::readiness::{Check, Measurement, Measurements};

/// Debezium names a topic like this. A gate must not demand what a plan cannot say.
const OTHER: &str = "__heartbeat.db";
const CHANGELOG: &str = "ranker-counts-changelog";

#[derive(Clone)]
struct World {
    plan: Value,
    seen: Observations,
    producers: ProducersObserved,
    moved: MovedObserved,
    commit_interval_ms: u64,
    /// The topics that another family mirrors.
    linked: Vec<String>,
    needed: Option<NeededState>,
    output: OutputObserved,
    removes_members: bool,
    has_schemas: bool,
    has_replayed: bool,
}

fn value<T>(observed: &mut Option<Observed<T>>) -> &mut T {
    &mut observed.as_mut().unwrap().value
}

impl World {
    fn healthy() -> World {
        let plan = json!({
            "family": "views", "source": "legacy", "target": "towpath", "topics": ["views"], "groups": [{ "name": "ranker" }],
            "security": "copy", "readiness": { "require": ["replay"] },
        });
        let access = now(AccessObserved { leaving: vec!["User:ranker".into()], ..Default::default() });
        World {
            plan,
            seen: Observations { access, ..well() },
            producers: ProducersObserved { lag: vec![lag()], ..Default::default() },
            moved: MovedObserved {
                is_on_target: true,
                members: 1,
                expects_members: true,
                ..Default::default()
            },
            commit_interval_ms: 0,
            linked: Vec::new(),
            needed: None,
            output: OutputObserved::Forwarded,
            removes_members: false,
            has_schemas: false,
            has_replayed: true,
        }
    }

    fn key(&mut self, path: &str) -> &mut Value {
        path.split('.').fold(&mut self.plan, |at, key| {
            if key == "groups[ranker]" { &mut at["groups"][0] } else { &mut at[key] }
        })
    }

    fn add(&mut self, path: &str, name: &str) {
        let list = self.key(path);
        *list = list.as_array().into_iter().flatten().cloned().chain([json!(name)]).collect();
    }

    fn application(&mut self) -> &mut ApplicationObserved {
        value(&mut self.seen.application)
    }

    /// The worst result of a gate in all commands; `None` if it is not listed.
    fn gate(&self, name: GateName) -> Option<Gate> {
        let plan = Plan::from_yaml("plan.yaml", &self.plan.to_string())
            .unwrap_or_else(|error| panic!("{name:?}: {error}"));
        let (group, mut seen) = (&plan.groups[0], self.seen.clone());
        for topic in ["views", OTHER, CHANGELOG].into_iter().filter(|topic| plan.mirrors(topic)) {
            seen.mirrored.insert(topic.into(), "views".into());
            seen.outputs.extend(group.is_writer_of(topic).then(|| (topic.to_owned(), self.output)));
        }
        let verb = MoveKind::Cutover;
        let context =
            GateContext { plan: &plan, group, verb, now_ms: NOW_MS, accepted: &[], is_share: false };
        let mut gates = evaluate(&context, &seen).gates;
        let mut moved = self.moved.clone();
        if self.commit_interval_ms > context.group.freshness_max_ms {
            moved.overdue_partitions.push("views-0".into());
        }
        gates.extend(evaluate_soak(&context, &seen, now(moved).as_ref()).gates);
        gates.extend(evaluate_producers(&plan, verb, false, &self.producers).gates);
        let obstacle = self.removes_members.then(|| Obstacle { reason: String::new(), fix: String::new() });
        gates.extend(evaluate_stop(&StopObserved {
            obstacle,
            opaque_assignor: Some("faust".into()),
            revoked_topics: Default::default(),
        }));

        let needed = self.needed.clone().filter(|state| match state {
            NeededState::NotMirrored => !plan.mirrors(OTHER) && self.linked != [OTHER],
            NeededState::UndeclaredOutput => !group.is_writer_of(OTHER) && !group.no_other_outputs,
            _ => true,
        });
        let needed = Vec::from_iter(needed.map(|state| NeededTopic {
            topic: OTHER.into(),
            evidence: String::new(),
            state,
        }));
        gates.push(evaluate_topics(&plan, group, Ok(TopicsObserved { needed, ..Default::default() })));

        let mut schemas = TopicSchemas::default();
        schemas
            .missing
            .extend((self.has_schemas && plan.schemas == crate::model::Schemas::Own).then(|| "7".to_owned()));
        gates.push(evaluate_schemas(
            &plan,
            Side::Target,
            &SchemasObserved { topics: vec![schemas], ..Default::default() },
        ));

        let (mut chain, mut measurements) = (Chain::new("views", "test"), Measurements::default());
        let adopted = Body::PlanAdopted { plan_hash: plan.hash(), plan: plan.canonical() };
        let replay =
            Body::Measured(Box::new(Measurement::new(Check::Replay, Some(Side::Target), "1").with_value(1)));
        for body in [adopted].into_iter().chain(self.has_replayed.then_some(replay)) {
            measurements.follow(&chain.append(0, None, body).entry().unwrap());
        }
        gates.extend(evaluate_readiness(&measurements.scorecard(&plan, 0)));
        gates.into_iter().filter(|gate| gate.name == name).max_by_key(|gate| gate.verdict)
    }
}

type Action = fn(&mut World, &Captures<'_>);
type Fault = fn(&mut World);

/// The instructions that the user understands.
const ACTIONS: &[(&str, Action)] = &[
    (r"add (\S+) to (?:a plan's )?`(\w+):`", |w, said| w.add(&said[2], &said[1])),
    (r"add (\S+) to (groups\[\w+\]\.\w+)", |w, said| w.add(&said[2], &said[1])),
    (r"list it under (\S+)", |w, said| w.add(&said[1], "loop")),
    (r"set (\S+) to true", |w, said| *w.key(&said[1]) = json!(true)),
    (r"set `(\w+): (\w+)`.* under (\S+)", |w, said| w.key(&said[3])[&said[1]] = json!(&said[2])),
    (r"set `(\w+): (\w+)` in the topic's plan", |w, said| *w.key(&said[1]) = json!(&said[2])),
    (r"raise ((?:gates|groups\[\w+\])\.\w+)", |w, said| *w.key(&said[1]) = json!("10m")),
    (r"lower (gates\.\w+)", |w, said| *w.key(&said[1]) = json!("1s")),
    (r"link the family of (\S+)", |w, said| w.linked.push(said[1].to_owned())),
    (r"cut over (\S+) first", |w, said| w.seen.moved.extend([(said[1].to_owned(), true)])),
    (r"group.max.size .* at least (\d+)", |w, said| w.seen.group_size_max = said[1].parse().ok()),
    ("wait until the mirror has caught up", |w, _| w.seen.lag = well().lag),
    ("wait until the diff has caught up|run `towpath diff views`", |w, _| w.seen.diff = well().diff),
    ("towpath resume views", |w, _| w.seen.paused.clear()),
    ("towpath strays copy views`, and", |w, _| value(&mut w.seen.positions).strays.clear()),
    ("towpath cutover views --producers($|[^ ])", |w, _| w.output = OutputObserved::Promoted),
    ("run `towpath cutover views`", |w, _| w.moved.is_on_target = true),
    ("towpath drill replay views", |w, _| w.has_replayed = true),
    ("resolve the alarms that `towpath status views` lists", |w, _| w.moved.alarms.clear()),
    ("kafka-transactions.sh abort|stop that producer", |w, _| w.seen.transactions = well().transactions),
    ("start consumers with the target's", |w, _| w.seen.members = well().members),
    ("start the consumers of carts with the target's", |w, _| w.seen.members = well().members),
    ("start the consumers of carts on towpath", |w, _| w.moved.unconsumed_topics.clear()),
    ("start the consumers of ranker on towpath", |w, _| w.moved.members = 1),
    ("restart the instances of ranker on the target", |w, _| {
        _ = w.needed.take_if(|it| *it == NeededState::StaleInstances)
    }),
    ("kafka-acls.sh --add", |w, _| w.seen.permissions = well().permissions),
    ("add their passwords under clusters.towpath.users", |w, _| {
        value(&mut w.seen.access).without_password.clear()
    }),
    ("stop these consumers before the move", |w, _| w.removes_members = false),
    ("replace the brokers' put budget", |w, _| w.producers.capacity.as_mut().unwrap().has_budget = false),
    ("raise the producer's batch.size", |w, _| {
        w.producers.capacity.as_mut().unwrap().producers[0].batch_bytes_max = 100_000
    }),
    ("replace the client library", |w, _| w.producers.kafkajs.clear()),
    (r"give views (\d+) replicas", |w, said| replicate(w, said[1].parse().unwrap())),
    ("correct NTP", |w, _| w.seen.clock_skew = well().clock_skew),
    ("restore the object store", |w, _| w.seen.evidence = well().evidence),
    ("raise the retention", |w, _| w.seen.way_back = well().way_back),
    ("make the source's brokers reachable", |w, _| w.seen.rebalance_delay_failure = None),
    ("set that config to 0", |w, _| w.seen.rebalance_delay_ms = Some(0)),
    ("raise the linking service's open file limit", |w, _| w.seen.open_files = well().open_files),
    ("message.timestamp.type=CreateTime", |w, _| w.producers.log_append_time.clear()),
    ("give that producer towpath's bootstrap.servers", |w, _| w.producers.direct.clear()),
    ("add legacy with its address under `sources:`", |w, _| {
        w.producers.not_forwarded.clear();
        w.output = OutputObserved::Forwarded;
    }),
];

fn open_transaction(world: &mut World, topic: &str) {
    let (topic, transactional_id) = (topic.to_owned(), Some("loop".to_owned()));
    let open = TransactionObserved {
        topic,
        partition: 0,
        first_offset: 0,
        producer_id: 1,
        transactional_id,
        open_ms: 5_000,
        is_on_target: false,
    };
    *world.key("gates.open_transaction_max") = json!("1s");
    world.seen.transactions = now(vec![open]);
}

fn replicate(world: &mut World, target_replicas: usize) {
    let with = |replicas| Some(Durability { replicas, ..Default::default() });
    let topics =
        vec![TopicDurability { topic: "views".into(), source: with(3), target: with(target_replicas) }];
    world.producers.durability = Some(DurabilityObserved { topics, bootstrap: String::new(), disk: None });
}

fn writing(world: &mut World, output: OutputObserved) {
    world.add("topics", OTHER);
    world.add("groups[ranker].writes", OTHER);
    world.output = output;
}

const CASES: &[(GateName, Fault)] = &[
    (GateName::MirrorLag, |w| value(&mut w.seen.lag)[0].lag_ms = 3_600_000),
    (GateName::MirrorLag, |w| w.seen.paused.push("views".into())),
    (GateName::Diff, |w| value(&mut w.seen.diff).clear()),
    (GateName::DiffTail, |w| value(&mut w.seen.diff)[0].uncompared_ms = 3_600_000),
    (GateName::OpenTransactions, |w| open_transaction(w, "views")),
    (GateName::OpenTransactions, |w| open_transaction(w, "__consumer_offsets")),
    (GateName::Members, |w| value(&mut w.seen.members).topics.push(OTHER.into())),
    (GateName::Members, |w| w.seen.group_size_max = Some(3)),
    (GateName::MembersReady, |w| value(&mut w.seen.members).held = 0),
    (GateName::OrderlyStop, |w| w.removes_members = true),
    (GateName::Permissions, |w| w.seen.permissions = now(vec![permission(false)])),
    (GateName::ClockSkew, |w| w.seen.clock_skew = now(skew(300_000))),
    (GateName::EvidenceWritable, |w| w.seen.evidence = now(Err("denied".into()))),
    (GateName::WayBack, |w| value(&mut w.seen.way_back).reaches_ms = Some(60_000)),
    (GateName::After, |w| w.add("groups[ranker].after", "audit")),
    (GateName::Writes, |w| w.application().outputs.push(OTHER.into())),
    (GateName::Writes, |w| w.application().unsearched.push(OTHER.into())),
    (GateName::Writes, |w| writing(w, OutputObserved::NotForwarded)),
    (GateName::Writes, |w| {
        writing(w, OutputObserved::OneWay);
        w.add("groups[ranker].transactional_ids", "loop");
    }),
    (GateName::Streams, |w| w.application().streams = Some(StreamsObserved::default())),
    (GateName::Streams, |w| {
        writing(w, OutputObserved::Forwarded);
        w.application().streams =
            Some(StreamsObserved { internal_topics: vec![CHANGELOG.into()], ..Default::default() });
    }),
    (GateName::ExactlyOnce, |w| {
        writing(w, OutputObserved::Forwarded);
        w.add("groups[ranker].transactional_ids", "loop");
        w.application().target_has_linked_transactions = true;
    }),
    (GateName::Positions, |w| {
        value(&mut w.seen.positions).strays.extend([("views-0".to_owned(), "views".to_owned())])
    }),
    (GateName::Positions, |w| {
        value(&mut w.seen.positions).uncommitted.push(UncommittedObserved {
            topic: "views".into(),
            partition: 0,
            records: 1,
        });
    }),
    (GateName::Pause, |w| (value(&mut w.seen.members).live, w.seen.rebalance_delay_ms) = (0, Some(120_000))),
    (GateName::Pause, |w| {
        value(&mut w.seen.members).live = 0;
        w.seen.rebalance_delay_failure = Some("timed out".into());
    }),
    (GateName::Pause, |w| {
        (value(&mut w.seen.members).live, w.seen.rebalance_delay_ms) = (0, None);
        *w.key("groups[ranker].pause_max") = json!("2s");
    }),
    (GateName::Settings, |w| w.producers.log_append_time.push("views".into())),
    (GateName::OpenFiles, |w| value(&mut w.seen.open_files).limit = Some(300)),
    (GateName::Access, |w| value(&mut w.seen.access).without_password.push("ranker".into())),
    (GateName::Schemas, |w| w.has_schemas = true),
    (GateName::OnTarget, |w| w.moved.is_on_target = false),
    (GateName::Alarms, |w| w.moved.alarms.push(Alarm::new(AlarmKind::HoldExpired, "the fence expired", ""))),
    (GateName::Reading, |w| w.moved.members = 0),
    (GateName::Reading, |w| w.commit_interval_ms = 500_000),
    (GateName::Reading, |w| w.moved.unconsumed_topics.push("carts".into())),
    (GateName::MembersReady, |w| value(&mut w.seen.members).topics_without_member.push("carts".into())),
    (GateName::Forwarding, |w| w.producers.not_forwarded.push("views".into())),
    (GateName::DirectWriters, |w| {
        w.producers.direct.push(DirectWrites { topic: "views".into(), partition: 0, from: 0, to: 1 })
    }),
    (GateName::Capacity, |w| {
        w.producers.capacity = Some(CapacityObserved {
            put_us: Some(20_000),
            batching_delay_ms: 250,
            has_budget: true,
            producers: vec![ProducerLoad { bytes_per_s: 1_000_000, is_java: true, ..Default::default() }],
            ..Default::default()
        })
    }),
    (GateName::Kafkajs, |w| w.producers.kafkajs.push("shop".into())),
    (GateName::Durability, |w| replicate(w, 1)),
    (GateName::Readiness, |w| w.has_replayed = false),
    (GateName::Topics, |w| w.needed = Some(NeededState::NotMirrored)),
    (GateName::Topics, |w| w.needed = Some(NeededState::UndeclaredOutput)),
    (GateName::Topics, |w| w.needed = Some(NeededState::StaleInstances)),
];

#[test]
fn every_gate_has_a_case() {
    let schema = serde_json::to_value(GateName::schema()).unwrap();
    for name in schema["enum"].as_array().unwrap() {
        assert!(CASES.iter().any(|(gate, _)| name == gate.as_str()), "add a case for the gate {name}");
    }
}

#[test]
fn a_fix_names_an_override_exactly_when_its_gate_offers_it() {
    for (name, fault) in CASES {
        let mut world = World::healthy();
        world.gate(*name).iter().for_each(assert_fix_names_its_overrides);
        fault(&mut world);
        assert_fix_names_its_overrides(&world.gate(*name).unwrap());
    }

    // The cases do not reach these findings.
    let obstacle = Some(Obstacle { reason: String::new(), fix: String::new() });
    let faust = StopObserved {
        obstacle: None,
        opaque_assignor: Some("faust".into()),
        revoked_topics: [CHANGELOG.to_owned()].into(),
    };
    let stranded = ProducersObserved { stranded: vec!["loop".into()], ..Default::default() };
    let mut gates = evaluate_producers(&plan(), MoveKind::Rollback, false, &stranded).gates;
    gates.extend(evaluate_stop(&faust));
    let too_few = ReturnObserved { on_source: 0, on_target: 1, topics_without_member: Vec::new(), obstacle };
    let one_service =
        ReturnObserved { on_source: 1, topics_without_member: vec!["carts".into()], ..too_few.clone() };
    assert!(evaluate_return(&one_service).reason.contains("would stop consuming carts"));
    gates.extend([evaluate_return(&too_few), evaluate_return(&one_service)]);
    gates.extend([evaluate_rebalancing(), evaluate_waiting(0)]);
    gates.iter().for_each(assert_fix_names_its_overrides);
}

#[test]
fn the_json_of_a_gate_has_overrides_only_if_the_gate_offers_any() {
    let (blocking, passing) = (evaluate_waiting(0), evaluate_waiting(1));
    assert_eq!(json!(blocking)["overrides"], json!(["members-ready"]));
    assert_eq!(json!(passing).get("overrides"), None);
    for gate in [blocking, passing] {
        assert_eq!(serde_json::from_value::<Gate>(json!(gate)).unwrap(), gate);
    }
}

#[test]
fn each_alternative_of_a_printed_fix_makes_its_gate_pass() {
    let actions: Vec<(Regex, Action)> =
        ACTIONS.iter().map(|(text, action)| (Regex::new(text).unwrap(), *action)).collect();
    let (alternatives, mut problems) = (Regex::new("[,;] or,? |; if ").unwrap(), Vec::new());
    for (name, fault) in CASES {
        let mut broken = World::healthy();
        fault(&mut broken);
        let (blocked, mut followed) = (broken.gate(*name).unwrap(), 0);
        for alternative in alternatives.split(&blocked.fix) {
            let (mut world, before) = (broken.clone(), followed);
            for (instruction, action) in &actions {
                for said in instruction.captures_iter(alternative) {
                    action(&mut world, &said);
                    followed += 1;
                }
            }
            let Some(after) = world.gate(*name) else {
                assert_eq!(*name, GateName::Kafkajs, "only this gate is omitted when it has no finding");
                continue;
            };
            if followed > before && after.verdict != Verdict::Pass {
                problems.push(format!("{name:?} after {alternative:?}: {}", after.reason));
            }
        }
        if blocked.verdict == Verdict::Pass || followed == 0 {
            problems.push(format!(
                "{name:?} is {}, and has no instruction in {:?}",
                blocked.verdict, blocked.fix
            ));
        }
    }
    assert!(problems.is_empty(), "{problems:#?}");
}
