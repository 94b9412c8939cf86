//! When the writer saves a checkpoint.

use std::time::Duration;

use object_store::memory::InMemory;
use towpath_shared_log::fault::{Faults, FaultyStore};

use super::*;
use crate::metadata::service::LOG_PREFIX;
use crate::metadata::{ConfigResource, ConfigsAltered, Metadata};

async fn open() -> (Env, Arc<FaultyStore>, Metadata) {
    crate::background::HAS_ONE_THREAD.set(true);
    let env = Env::seeded(1, 0);
    let store = FaultyStore::new(Arc::new(InMemory::new()), env.clone(), Faults::NONE);
    let metadata = Metadata::open(store.clone(), env.clone(), 1).await.unwrap();
    (env, store, metadata)
}

/// An entry that leaves the image as it is.
fn entry_of(size_bytes: usize) -> Entry {
    let resource = ConfigResource::Group("billing".to_owned());
    ConfigsAltered { resource, set: Default::default(), removed: vec!["x".repeat(size_bytes)] }.into()
}

async fn checkpointed(store: &Arc<FaultyStore>, env: &Env) -> u64 {
    let log = SharedLog::open(store.clone(), LOG_PREFIX, env.clone()).await.unwrap();
    log.latest_checkpoint().await.unwrap().map_or(0, |(upto, _)| upto)
}

#[tokio::test(start_paused = true)]
async fn a_start_replays_a_bounded_number_of_bytes() {
    let (env, store, metadata) = open().await;
    for checkpoints in 1..=2 {
        for _ in 0..100 {
            metadata.propose(entry_of(200_000)).await.unwrap();
        }
        env.sleep(Duration::from_secs(1)).await;
        // 84 of these slots have 16 MiB, and the first slot has created the cluster.
        assert_eq!(checkpointed(&store, &env).await, 1 + checkpoints * 84);
    }
}

#[tokio::test(start_paused = true)]
async fn a_failed_checkpoint_is_repeated_without_further_entries() {
    let (env, store, metadata) = open().await;
    store.set_faults(Faults { round_trip: Duration::from_millis(20), ..Faults::NONE });
    while metadata.image().version < CHECKPOINT_EVERY {
        metadata.propose(entry_of(1)).await.unwrap();
    }
    store.set_faults(Faults { refusals: 1_000, ..Faults::NONE });
    env.sleep(Duration::from_secs(600)).await;
    assert_eq!(metadata.jobs().failing()[0].name, "checkpoint");
    store.set_faults(Faults::NONE);
    env.sleep(Duration::from_secs(120)).await;
    assert_eq!(checkpointed(&store, &env).await, CHECKPOINT_EVERY);
    assert_eq!(metadata.jobs().failing(), []);
}
