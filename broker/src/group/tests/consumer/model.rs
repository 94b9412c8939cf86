//! Random schedules of heartbeats, lost responses, restarts, rejected writes and changes of the route.

use proptest::prelude::*;

use super::*;

#[derive(Clone, Copy, Debug)]
enum Step {
    /// A heartbeat. The member takes new partitions at once, and revokes the others in a later step.
    Beat(usize),
    /// A heartbeat whose response is lost with its connection.
    Lose(usize),
    Revoke(usize),
    Leave(usize),
    Subscribe(usize, &'static str),
    Grow,
    RejectWrites(bool),
    Restart,
    Withdraw,
    /// The next route: a share, the target, or a hold.
    Move,
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let step = prop_oneof![
        12 => (0..4usize).prop_map(Step::Beat),
        2 => (0..4usize).prop_map(Step::Lose),
        6 => (0..4usize).prop_map(Step::Revoke),
        1 => (0..4usize).prop_map(Step::Leave),
        1 => (0..4usize, proptest::sample::select(vec!["", "u"])).prop_map(|(at, regex)| Step::Subscribe(at, regex)),
        1 => proptest::bool::weighted(0.2).prop_map(Step::RejectWrites),
        3 => proptest::sample::select(vec![Step::Grow, Step::Restart, Step::Withdraw, Step::Move]),
    ];
    proptest::collection::vec(step, 0..80)
}

#[derive(Default)]
struct Client {
    /// `owned` is what it consumes.
    consumer: Consumer,
    assignment: PartitionSet,
    regex: &'static str,
    /// The coordinator has `regex`.
    is_subscribed: bool,
    connection_id: u64,
    /// A hold has removed it. Until it learns that, it consumes but cannot commit.
    is_evicted: bool,
}

impl Client {
    async fn beat(&mut self, bench: &Bench, is_lost: bool) {
        let input = HeartbeatInput {
            regex: (!self.is_subscribed).then(|| self.regex.into()),
            connection_id: self.connection_id,
            ..self.consumer.request()
        };
        match bench.send(input).await {
            _ if is_lost => self.connection_id += 1,
            Ok(answer) => {
                (self.consumer.epoch, self.is_subscribed) = (answer.epoch, true);
                self.assignment = answer.assignment.unwrap_or(self.assignment.clone());
                self.consumer.owned.extend(&self.assignment);
            }
            Err(Code::UnknownMemberId | Code::FencedMemberEpoch) => self.reset(0),
            Err(error) => assert_eq!(error, Code::CoordinatorNotAvailable),
        }
    }

    fn reset(&mut self, epoch: i32) {
        (self.consumer.epoch, self.is_evicted, self.is_subscribed) = (epoch, false, false);
        (self.consumer.owned, self.assignment) = Default::default();
    }
}

async fn run(steps: Vec<Step>) {
    let mut bench = Bench::new();
    let client = |(index, id): (usize, &str)| {
        let instance_id = (index % 2 == 0).then(|| id.to_owned());
        Client { consumer: Consumer { instance_id, ..Consumer::new(id) }, ..Client::default() }
    };
    let mut clients: Vec<Client> = ["a", "b", "c", "d"].into_iter().enumerate().map(client).collect();
    bench.link(GroupOp::Declare).await;
    let mut route = bench.route(1, Route::Source, Route::Target, None).await;
    let mut partitions = 6;
    for step in steps {
        match step {
            Step::Beat(at) => clients[at].beat(&bench, false).await,
            Step::Lose(at) => clients[at].beat(&bench, true).await,
            Step::Revoke(at) => clients[at].consumer.owned = clients[at].assignment.clone(),
            Step::Leave(at) => {
                let client = &mut clients[at];
                client.reset(if client.consumer.instance_id.is_some() { -2 } else { -1 });
                drop(bench.send(client.consumer.request()).await);
                client.reset(0);
            }
            Step::Subscribe(at, regex) => (clients[at].regex, clients[at].is_subscribed) = (regex, false),
            Step::Grow => {
                partitions += 1;
                bench.backing.set_topic_partitions(partitions);
            }
            Step::RejectWrites(rejects) => bench.backing.reject_writes(rejects),
            Step::Restart => bench = bench.restart().await,
            Step::Withdraw if route.route == Some(Route::Target) => {
                if bench.link(GroupOp::Withdraw).await.is_withdrawn {
                    assert!(
                        clients.iter().all(|client| client.is_evicted || client.consumer.owned.is_empty())
                    );
                }
            }
            Step::Withdraw => {}
            Step::Move => {
                bench.backing.reject_writes(false);
                let (from, to, share) = match (route.route, route.share) {
                    (Some(Route::Target), None) => (Route::Target, Route::Draining, None),
                    (Some(Route::Target), Some(_)) => (Route::Target, Route::Target, None),
                    _ => (Route::Draining, Route::Target, Some(3)),
                };
                route = bench.route(route.attempt + 1, from, to, share).await;
                for client in clients.iter_mut().filter(|_| to == Route::Draining) {
                    client.is_evicted = !client.consumer.owned.is_empty();
                }
            }
        }
        let limit = if route.route == Some(Route::Target) { route.share.unwrap_or(partitions) } else { 0 };
        let mut consumed = PartitionSet::new();
        for Client { consumer, is_evicted, .. } in &clients {
            if *is_evicted {
                assert!(bench.commit(&consumer.id, consumer.epoch).await.is_err(), "{consumer:?}");
            } else {
                assert!(consumer.owned.iter().all(|at| at.1 < limit && consumed.insert(*at)), "{consumer:?}");
            }
        }
    }

    bench.backing.reject_writes(false);
    bench.link(GroupOp::Forget).await;
    pass(5_100).await;
    for _ in 0..6 {
        for client in &mut clients {
            client.beat(&bench, false).await;
            client.consumer.owned = client.assignment.clone();
        }
    }
    let topics = if clients.iter().any(|client| client.regex == "u") { 2 } else { 1 };
    let consumed: Vec<_> = clients.iter().flat_map(|client| &client.consumer.owned).collect();
    assert_eq!((consumed.len() as i32, bench.state().1), (topics * partitions, "Stable"));
    assert_eq!(consumed.iter().collect::<BTreeSet<_>>().len(), consumed.len());
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::with_cases(cases()) })]

    #[test]
    fn no_partition_has_two_consumers_and_every_partition_gets_one(steps in steps()) {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build();
        runtime.unwrap().block_on(run(steps));
    }
}

/// A quarter of the usual number, which `PROPTEST_CASES` sets.
fn cases() -> u32 {
    ProptestConfig::default().cases / 4
}
