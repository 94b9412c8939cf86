use std::collections::BTreeMap;

use object_store::memory::InMemory;
use prometheus::Opts;
use tokio_util::sync::CancellationToken;

use super::*;
use crate::metadata::entry::{EntityName, PerSecond, QuotaEntity, QuotasAltered};
use crate::principal::Principal;

struct World {
    env: Env,
    metadata: Metadata,
    quotas: Quotas,
}

/// Clients of no user have this limit, each id for itself.
async fn world(quota: Quota, per_second: f64) -> World {
    let env = Env::seeded(1, 0);
    let metadata = Metadata::open(Arc::new(InMemory::new()), env.clone(), 1).await.unwrap();
    let throttles = IntCounterVec::new(Opts::new("throttles", "throttles"), &["quota"]).unwrap();
    let quotas = Quotas::new(metadata.clone(), env.clone(), throttles);
    let world = World { env, metadata, quotas };
    world
        .set(
            QuotaEntity { client_id: Some(EntityName::Default), ..QuotaEntity::default() },
            quota,
            per_second,
        )
        .await;
    world
}

impl World {
    async fn set(&self, entity: QuotaEntity, quota: Quota, per_second: f64) {
        let set = BTreeMap::from([(quota, PerSecond::new(per_second).unwrap())]);
        self.metadata.propose(QuotasAltered { entity, set, removed: Vec::new() }.into()).await.unwrap();
    }

    /// For how long the client's connection is muted (ms).
    fn muted_ms(&self, client: &ClientContext) -> u128 {
        client.mute.until().saturating_sub(self.env.elapsed()).as_millis()
    }
}

fn client(user: &str, client_id: &str) -> ClientContext {
    let mut client = ClientContext::new(1, ([10, 0, 0, 7], 1).into(), CancellationToken::new());
    client.principal = Principal::user(user);
    client.client_id = Arc::from(client_id);
    client
}

#[tokio::test(start_paused = true)]
async fn without_quotas_nothing_is_counted_and_nobody_muted() {
    let world = world(Quota::ConsumerByteRate, 1.0).await;
    let entity = QuotaEntity { client_id: Some(EntityName::Default), ..QuotaEntity::default() };
    let removed = vec![Quota::ConsumerByteRate];
    let none = QuotasAltered { entity, set: BTreeMap::new(), removed };
    world.metadata.propose(none.into()).await.unwrap();
    let (quotas, ann) = (&world.quotas, client("ann", "web"));
    quotas.produced(&ann, usize::MAX);
    assert!(quotas.may_send(&ann, usize::MAX) && quotas.fetch_bytes_max(&ann) == usize::MAX);
    assert!(!quotas.processed(&ann, Duration::MAX) && quotas.stopwatch().is_none());
    assert_eq!(quotas.mutate(&ann, usize::MAX, true), Ok(()));
    assert_eq!(quotas.connected(ann.peer.ip()), None);
    assert!(quotas.rates.lock().of.is_empty() && world.muted_ms(&ann) == 0);
}

#[tokio::test(start_paused = true)]
async fn producers_are_muted_until_their_mean_rate_is_back_at_the_quota() {
    let world = world(Quota::ProducerByteRate, 1_000.0).await;
    let (web, again, app) = (client("ann", "web"), client("bob", "web"), client("ann", "app"));
    world.quotas.produced(&web, 10_000);
    assert_eq!(world.muted_ms(&web), 0);
    // Another connection with the same client id has the same quota, whoever the user is.
    world.quotas.produced(&again, 5_000);
    assert_eq!((world.muted_ms(&web), world.muted_ms(&again)), (0, 5_000));
    world.quotas.produced(&app, 10_000);
    assert_eq!(world.muted_ms(&app), 0);
    // A quota of the user takes precedence at once, and counts anew.
    let ann = QuotaEntity { user: Some(EntityName::Named("ann".to_owned())), ..QuotaEntity::default() };
    world.set(ann, Quota::ProducerByteRate, 100.0).await;
    world.quotas.produced(&web, 600);
    world.quotas.produced(&app, 600);
    assert_eq!((world.muted_ms(&web), world.muted_ms(&app)), (0, 2_000));
    assert_eq!(world.quotas.throttles.with_label_values(&["producer_byte_rate"]).get(), 2);
}

#[tokio::test(start_paused = true)]
async fn a_fetch_over_the_quota_gets_nothing_and_does_not_count() {
    let world = world(Quota::ConsumerByteRate, 1_000.0).await;
    let web = client("ann", "web");
    assert_eq!(world.quotas.fetch_bytes_max(&web), 10_000);
    assert!(world.quotas.may_send(&web, 10_000));
    for _ in 0..3 {
        assert!(!world.quotas.may_send(&web, 1_000));
        assert_eq!(world.muted_ms(&web), 1_000);
    }
    tokio::time::advance(Duration::from_secs(11)).await;
    assert!(world.quotas.may_send(&web, 1_000));
}

#[tokio::test(start_paused = true)]
async fn a_batch_larger_than_the_quota_allows_is_sent_and_then_waited_for() {
    let world = world(Quota::ConsumerByteRate, 100.0).await;
    let web = client("ann", "web");
    assert!(world.quotas.may_send(&web, 5_000));
    assert!(!world.quotas.may_send(&web, 0));
    assert_eq!(world.muted_ms(&web), 40_000);
    tokio::time::advance(Duration::from_secs(40)).await;
    assert!(world.quotas.may_send(&web, 5_000));
}

#[tokio::test(start_paused = true)]
async fn the_time_of_requests_throttles_for_at_most_a_second() {
    let world = world(Quota::RequestPercentage, 10.0).await;
    let web = client("ann", "web");
    // A tenth of a thread over ten seconds.
    assert!(!world.quotas.processed(&web, Duration::from_secs(1)));
    assert!(world.quotas.processed(&web, Duration::from_millis(5)));
    assert_eq!(world.muted_ms(&web), 50);
    assert!(world.quotas.processed(&web, Duration::from_secs(60)));
    assert_eq!(world.muted_ms(&web), 1_000);
}

#[tokio::test(start_paused = true)]
async fn mutations_are_refused_or_throttled_once_the_tokens_are_used_up() {
    let world = world(Quota::ControllerMutationRate, 2.0).await;
    let (new, old) = (client("ann", "new"), client("ann", "old"));
    // A burst of 22, and any number while something is left.
    assert_eq!(world.quotas.mutate(&new, 21, true), Ok(()));
    assert_eq!(world.quotas.mutate(&new, 11, true), Ok(()));
    assert_eq!(world.muted_ms(&new), 0);
    assert_eq!(world.quotas.mutate(&new, 1, true), Err(MutationsExceeded { wait_ms: 5_000 }));
    assert_eq!(world.muted_ms(&new), 5_000);
    tokio::time::advance(Duration::from_secs(5)).await;
    assert_eq!(world.quotas.mutate(&new, 1, true), Ok(()));
    // Clients that do not know the error get what they want, and wait.
    for (partitions, muted_ms) in [(30, 4_000), (10, 9_000)] {
        assert_eq!(world.quotas.mutate(&old, partitions, false), Ok(()));
        assert_eq!(world.muted_ms(&old), muted_ms);
    }
}

#[tokio::test(start_paused = true)]
async fn an_address_opens_as_many_connections_as_its_quota_allows() {
    let world = world(Quota::ProducerByteRate, 1.0).await;
    let address: IpAddr = [10, 0, 0, 7].into();
    assert_eq!(world.quotas.connected(address), None);
    let of = |name| QuotaEntity { ip: Some(name), ..QuotaEntity::default() };
    world.set(of(EntityName::Default), Quota::ConnectionCreationRate, 1.0).await;
    world.set(of(EntityName::Named("10.0.0.7".to_owned())), Quota::ConnectionCreationRate, 2.0).await;
    let accepted = |address: IpAddr| (0..40).filter(|_| world.quotas.connected(address).is_none()).count();
    assert_eq!(accepted(address), 20);
    assert_eq!(accepted("::ffff:10.0.0.7".parse().unwrap()), 0, "the same address");
    assert_eq!(accepted([10, 0, 0, 8].into()), 10);
    assert_eq!(world.quotas.connected(address), Some(Duration::from_millis(500)));
}

#[tokio::test(start_paused = true)]
async fn clients_that_change_their_ids_take_bounded_memory_and_do_not_escape() {
    let world = world(Quota::ProducerByteRate, 1_000.0).await;
    let mut web = client("ann", "");
    let mut muted = 0;
    for id in 0..COUNTED_MAX + 100 {
        web.client_id = Arc::from(id.to_string());
        world.quotas.produced(&web, 1_000);
        muted += usize::from(world.muted_ms(&web) > 0);
    }
    assert_eq!(world.quotas.rates.lock().of.len(), COUNTED_MAX + 1);
    assert_eq!(muted, 90, "those past the bound count together");
    tokio::time::advance(Duration::from_secs(12)).await;
    world.quotas.produced(&client("ann", "web"), 1);
    assert_eq!(world.quotas.rates.lock().of.len(), 1);
}
