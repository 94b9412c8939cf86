//! A migration in which people do only what Towpath prints; see `tests/SIMULATION.md#following-the-advice`.
//!
//! `discover` writes the plans for a random `layout`. The `owners` redeploy the `applications`, the `lead` runs the
//! commands, and `stops` measures what the applications notice.

mod applications;
pub mod layout;
mod lead;
mod owners;
mod stops;

use std::sync::OnceLock;
use std::time::Duration;

use futures::FutureExt;
use tokio::task::JoinHandle;
use towpath_api::{FamilyStatus, ServiceStatus};
use towpath_linker::discovery::{ScanHooks, ScanOptions, discovery, query_target, scan};
use towpath_plans::discovery::{GroupingOptions, plan_file};
use towpath_plans::{Plan, Side};
use towpath_wire::client::ClientConfig;

use self::applications::{Placement, Writer, is_on, last_redeploy_at, place};
use self::layout::{Age, LAYOUT, Review};
use self::lead::Lead;
use crate::client::{Client, Offsets};
use crate::commands::{Command, describe_alarms, link_plan, producers_side, service_status, status_of};
use crate::deployments::Deployments;
use crate::estate::{ESTATE, cluster_name};
use crate::history::{cover, note};
use crate::ledger::LEDGER;
use crate::runner::Runner;
use crate::seed::{below, is_named, one_in};
use crate::topics::Admin;
use crate::world::{self, Host, NEVER, now, sleep};
use crate::{checker, daemons, idle, network};

const COMPLETION_MAX_MS: u64 = 5 * 60_000;
const HASTE_MS: u64 = 100_000;
/// The time in which the status must name a forgotten client, or a group must receive the last records.
const NOTICE_MAX_MS: u64 = 90_000;
const DAY_MS: i64 = 24 * 60 * 60_000;

static PLANS: OnceLock<Vec<Plan>> = OnceLock::new();

/// The names under which [`crate::seed::ONLY`] selects this course.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Manner {
    /// The owners act only on their answer.
    Obedient,
    /// The owners first redeploy and revert at random, and the lead tries rollbacks.
    Hasty,
}

impl Manner {
    fn of_run() -> Manner {
        if is_named(&Manner::Hasty) { Manner::Hasty } else { Manner::Obedient }
    }
}

pub fn is_selected() -> bool {
    is_named(&Manner::Obedient) || is_named(&Manner::Hasty)
}

pub async fn run() {
    note(format_args!("{:?} {:?}", ESTATE.target, *LAYOUT));
    daemons::start().await;
    write_history().await;
    applications::start_on_source();
    sleep(6_000).await;
    migrate(discover().boxed().await.into_iter().map(review).collect()).await;
    if Manner::of_run() == Manner::Hasty {
        owners::be_hasty_for(HASTE_MS);
    }
    let teams = Vec::from_iter(LAYOUT.applications.iter().map(|it| tokio::spawn(owners::run(it).boxed())));
    tokio::spawn(stops::watch().boxed());

    let mut lead = Lead::default();
    complete(&mut lead).boxed().await;
    if let Some(group) = LAYOUT.forgotten_consumer {
        start_forgotten_consumer(&mut lead, group).boxed().await;
    }
    if let Some(topic) = LAYOUT.forgotten_producer {
        write_late(&mut lead, topic).boxed().await;
    }
    check_records(&mut lead).boxed().await;
    if let Some(topic) = LAYOUT.forgotten_producer {
        teams.iter().for_each(JoinHandle::abort);
        skip_quiet_period(&mut lead, topic).boxed().await;
        write_late(&mut lead, topic).boxed().await;
        checker::complete_log(Side::Target, topic).await;
    }
}

async fn write_history() {
    let source = Admin::connect(Side::Source).await;
    let ages_ms: &[i64] = if LAYOUT.age == Age::ThreeDays { &[3 * DAY_MS, DAY_MS / 2] } else { &[0] };
    for topic in &LAYOUT.topics {
        source.create(topic).await;
        for age_ms in ages_ms {
            let mut writer = Writer::new("history", Side::Source);
            writer.timestamp_ms = Some(world::env().now_ms() - age_ms);
            for partition in 0..ESTATE.partitions {
                writer.write(topic, partition).await;
            }
        }
    }
}

/// The text of each plan, as `towpath discover --plans` writes it.
async fn discover() -> Vec<String> {
    let config = ClientConfig::plaintext(network::address(Side::Source));
    let options = ScanOptions { sample: Duration::from_secs(2), requests_per_s_max: 50, reads_records: true };
    let env = world::env();
    let inventory =
        scan(cluster_name(Side::Source), config, &env, options, ScanHooks::default()).await.unwrap();
    let client = idle::connect(Side::Target).await;
    let target = query_target(&client, cluster_name(Side::Target), &inventory).await;
    client.close();
    let found = discovery(inventory, target, &GroupingOptions::default());
    found.proposal.families.iter().map(|family| plan_file(&found.inventory, &found.target, family)).collect()
}

fn review(mut plan: String) -> String {
    let listed: &[&str] = match LAYOUT.review {
        Review::ProposedPlans => &[],
        Review::WriterListed => &["billing"],
        Review::BothListed => &["billing", "shipping"],
    };
    for group in listed {
        let line = format!("  - name: {group}\n");
        plan = plan.replace(&line, &format!("{line}    writes: [orders.v1.DLT]\n"));
    }
    plan
}

/// `towpath migrate plans/*.yaml`.
async fn migrate(texts: Vec<String>) {
    let plans =
        PLANS.get_or_init(|| texts.iter().map(|text| Plan::from_yaml("plan.yaml", text).unwrap()).collect());
    for (plan, text) in plans.iter().zip(texts) {
        let lines = text.lines().filter_map(|line| line.split('#').next()).map(str::trim);
        note(Vec::from_iter(lines.filter(|line| !line.is_empty())).join("; "));
        let linked = link_plan(&plan.family, text).await;
        linked.unwrap_or_else(|failure| panic!("a proposed plan is rejected: {}", failure.problem));
    }
    for plan in plans {
        status_of(&plan.family).await;
        begin_migration(&plan.family).await;
    }
}

async fn begin_migration(family: &str) {
    let plan = PLANS.get().unwrap().iter().find(|plan| plan.family == family).unwrap();
    let begun = Command::Migrate.try_in(&plan.family).await;
    begun.unwrap_or_else(|failure| panic!("`migrate` is rejected: {}", failure.problem));
}

fn pause_max_ms(group: &str) -> u64 {
    let planned = PLANS.get().unwrap().iter().find_map(|plan| plan.group(group));
    planned.unwrap_or_else(|| panic!("no plan has {group}")).application_pause_max_ms()
}

/// Returns when every family is completed, and every application runs on the target.
async fn complete(lead: &mut Lead) {
    let began_at = now();
    let mut forgotten_write_at = now() + below(60_000);
    let mut writes_after_cutover = one_in(2);
    loop {
        let status = lead.attend().await;
        let completed = status.ended.iter().filter(|family| family.link.state == "completed").count();
        let are_redeployed = LAYOUT.applications.iter().all(|it| is_on(it, Side::Target));
        if completed == PLANS.get().unwrap().len() && are_redeployed && !owners::are_hasty() {
            let minutes = (now() - last_redeploy_at().max(began_at)).div_ceil(60_000);
            return cover(format_args!("completed within {minutes} min of the last redeploy"));
        }
        let is_in_time = now() < last_redeploy_at().max(began_at) + COMPLETION_MAX_MS;
        assert!(
            is_in_time,
            "the migration is not completed five minutes after the last redeploy; {}",
            explain().await
        );
        let Some(topic) = LAYOUT.forgotten_producer else { continue };
        // A write between the producer cutover and the completion is the rarest case, so it has its own trigger.
        let has_moved =
            status.families.iter().any(|it| has_topic(it, topic) && producers_side(it) == Side::Target);
        if now() >= forgotten_write_at || (has_moved && writes_after_cutover) {
            note(format_args!("the forgotten producer writes to {topic}"));
            Writer::forgotten().write(topic, 0).await;
            lead.expect_new_fixes();
            writes_after_cutover &= !has_moved;
            forgotten_write_at = NEVER;
        }
    }
}

fn has_topic(family: &FamilyStatus, topic: &str) -> bool {
    PLANS.get().unwrap().iter().any(|plan| plan.family == family.family && plan.mirrors(topic))
}

/// Stops the applications, and suspends all hosts until the quiet period has passed.
async fn skip_quiet_period(lead: &mut Lead, topic: &str) {
    LAYOUT.applications.iter().for_each(|application| place(application, Placement::new()));
    sleep(5_000).await;
    let status = service_status().await;
    let family = status.ended.iter().find(|family| has_topic(family, topic)).unwrap();
    let watch = family.source_watch.as_ref().expect("the source is not watched");
    let remaining_ms = (watch.quiet_until_ms - status.observed_ms).max(0) as u64;
    for host in [Host::Source, Host::Target, Host::ServiceA, Host::Clients] {
        world::pause(host, remaining_ms);
    }
    sleep(remaining_ms).await;
    let deadline = now() + NOTICE_MAX_MS;
    loop {
        let status = lead.attend().await;
        let family = status.ended.iter().find(|family| has_topic(family, topic)).unwrap();
        if family.source_watch.as_ref().is_some_and(|watch| watch.can_switch_off) {
            return cover("the source can be switched off");
        }
        assert!(now() < deadline, "the source is still needed: {:?}", family.source_watch);
    }
}

/// An old instance would process every record again that its group has received since the completion.
async fn start_forgotten_consumer(lead: &mut Lead, name: &'static str) {
    // The last regular instance may still be closing.
    lead.attend().await;
    let (group, started_at) = (ESTATE.group(name), now());
    let mut deployments = Deployments::default();
    deployments.start_member(group, Side::Source, group.members).await;
    loop {
        let status = lead.attend().await;
        let has_partitions = LEDGER.lock().has_fetched(name, Side::Source, started_at);
        assert!(
            !has_partitions,
            "a forgotten instance of {name} consumes on the source; {}",
            explain().await
        );
        if is_listed_as_held(&status, name) && now() > started_at + 10_000 {
            break;
        }
        let is_in_time = now() < started_at + NOTICE_MAX_MS;
        assert!(is_in_time, "the status does not name the forgotten instance of {name}; {}", explain().await);
    }
    deployments.stop_member(group, Side::Source, group.members).await;
    cover("a forgotten consumer is held");
}

fn is_listed_as_held(status: &ServiceStatus, group: &str) -> bool {
    let watches = status.ended.iter().filter_map(|family| family.source_watch.as_ref());
    watches.flat_map(|watch| &watch.held_groups).any(|held| held.group == group)
}

/// An alarm must name the topic, and the record must reach the target, if necessary through the alarm's fix.
async fn write_late(lead: &mut Lead, topic: &'static str) {
    note(format_args!("the forgotten producer writes to {topic} after the completion"));
    let record = Writer::forgotten().write(topic, 0).await;
    let written_at = now();
    lead.expect_new_fixes();
    let mut client = Client::new(Side::Target, "checker");
    let mut offsets = Offsets::from([(0, 0)]);
    let mut is_copied = false;
    loop {
        lead.attend().await;
        for fetched in client.fetch(topic, &offsets).await.unwrap() {
            is_copied |= fetched.records.iter().any(|(_, id)| *id == record);
            offsets.insert(0, fetched.next_offset);
        }
        let is_named = lead.named_at.get(topic).is_some_and(|at| *at > written_at);
        if is_copied && is_named {
            return cover("a late write is copied");
        }
        assert!(
            now() < written_at + NOTICE_MAX_MS,
            "a late write to {topic} is stranded (copied: {is_copied}, named by an alarm: {is_named}); {}",
            explain().await
        );
    }
}

/// Every group must receive every record, and the target must have each record once.
async fn check_records(lead: &mut Lead) {
    let (deadline, written) = (now() + NOTICE_MAX_MS, LEDGER.lock().records.len());
    let lacks_record = |group| LEDGER.lock().first_undelivered(group).is_some_and(|id| id < written);
    while LAYOUT.groups().any(|group| lacks_record(group.name)) {
        assert!(now() < deadline, "lost: a group lacks a record; {}", explain().await);
        lead.attend().await;
    }
    for topic in &LAYOUT.topics {
        checker::complete_log(Side::Target, topic).await;
    }
    for group in LAYOUT.groups() {
        if !checker::repeats(group, false).is_empty() {
            cover(format_args!("redelivery ({:?})", ESTATE.target));
        }
    }
}

/// What the applications lack, and what the status says.
async fn explain() -> String {
    let status = service_status().await;
    let mut parts = LEDGER.lock().explain_undelivered();
    for family in status.families.iter().chain(&status.ended) {
        let groups = Vec::from_iter(family.groups.iter().map(|it| (&it.record.group, it.record.state)));
        parts.push(format!(
            "{} is {} with {groups:?} and the producers on the {}; alarms: {}; next: {:?}",
            family.family,
            family.link.state,
            producers_side(family),
            describe_alarms(&family.alarm_details),
            family.next
        ));
    }
    parts.join("; ")
}

#[test]
fn obedient_owners_migrate_a_chain_to_a_kafka_cluster_without_a_stop_or_an_override() {
    assert_forgotten_clients_are_harmless("Obedient,Kafka,Chain,ThreeDays,BothForgotten");
}

#[test]
fn obedient_owners_migrate_jobs_to_the_bundled_broker_without_a_stop_or_an_override() {
    assert_forgotten_clients_are_harmless("Obedient,Bundled,BatchJobs,ThreeDays,BothForgotten");
}

fn assert_forgotten_clients_are_harmless(choices: &str) {
    let events =
        ["a forgotten consumer is held", "a late write is copied", "the printed command CopyDirectWrites"];
    Runner::new(choices, "").assert_covers(0, &events);
}

/// `safeguards.rs` has a run with a Kafka target.
#[test]
fn hasty_owners_lose_nothing_and_each_stop_ends_with_its_first_fix() {
    let runner = Runner::new("Hasty,Bundled,DeadLetters,PatientLead,NobodyForgotten", "");
    runner.assert_covers(0, &["a rollback of a running group"]);
}
