//! Counts the requests of a cutover and a rollback of many groups. `--nocapture` prints the counts.

use futures::FutureExt;
use towpath_api::exit;
use towpath_plans::Side;
use towpath_plans::transition::MoveKind;

use crate::estate::{ESTATE, Target};
use crate::history::note;
use crate::runner::Runner;
use crate::world::{now, sleep};
use crate::{daemons, idle, seed};

const GROUPS: u64 = 128;
/// The polls have decided by then that no offsets advance without members.
const OBSERVED_MS: u64 = 20_000;

/// The name under which [`seed::ONLY`] selects this course.
#[derive(Debug)]
struct LargeCutover;

pub fn is_selected() -> bool {
    seed::is_named(&LargeCutover)
}

pub async fn run() {
    daemons::start().await;
    idle::link(&idle::connect(Side::Source).await, 1, GROUPS).await;
    sleep(OBSERVED_MS).await;
    let cutover = requests_per_group(MoveKind::Cutover).await;
    sleep(OBSERVED_MS).await;
    let rollback = requests_per_group(MoveKind::Rollback).await;
    // On a Kafka target, Towpath is also a member of each group there.
    let limit = if ESTATE.target == Target::Bundled { 30 } else { 44 };
    assert!(cutover <= limit && rollback <= limit, "{cutover} and {rollback} requests for each group");
}

async fn requests_per_group(verb: MoveKind) -> u64 {
    let began = now();
    let moving = daemons::call(move |service| {
        async move {
            let operation = service.move_groups(verb, &idle::name_of(1), None, &idle::request()).await;
            let ended = operation.unwrap().ended().await;
            assert_eq!(ended.exit_code, Some(exit::DONE), "{:?}", ended.problem);
        }
        .boxed()
    });
    let mut requests = idle::count_during(moving.map(Option::unwrap)).await;
    note(format_args!("the {verb} of {GROUPS} groups took {} ms, with {requests:?}", now() - began));
    requests.remove(idle::STORE_WRITES);
    requests.values().sum::<u64>().div_ceil(GROUPS)
}

fn assert_few_requests(choices: &str) {
    Runner::new(&format!("{LargeCutover:?},{choices},Single,Commands"), "").assert_pass(0..1);
}

#[test]
fn a_large_cutover_to_the_bundled_broker_needs_few_requests_for_each_group() {
    // An initial rebalance delay of 0, because a longer one adds periodic polls whose number varies with the timing.
    assert_few_requests("Bundled,0");
}

#[test]
fn a_large_cutover_to_kafka_needs_few_requests_for_each_group() {
    assert_few_requests("Kafka");
}
