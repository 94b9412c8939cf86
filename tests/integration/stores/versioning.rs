//! Ceph 16 ignores `If-None-Match` once a bucket has versioning, which can be turned on under running brokers.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::TryStreamExt;
use object_store::ObjectStoreExt;
use towpath_tests::crash::check::check;
use towpath_tests::crash::load::{Load, LoadSpec, make_topic};
use towpath_tests::crash::reader::read_back;
use towpath_tests::daemon::Daemon;
use towpath_tests::folder::Folder;
use towpath_tests::stores::{Store, StoreKind};
use towpath_tests::wait;

use crate::available;

const LIMIT: Duration = Duration::from_secs(90);
const PARTITIONS: i32 = 6;

#[tokio::test(flavor = "multi_thread")]
async fn brokers_stop_when_ceph_begins_to_ignore_put_if_absent_and_a_copy_has_every_record() {
    if !available(StoreKind::Ceph) {
        return;
    }
    let folder = Folder::new("towpath-versioning-").unwrap();
    let store = Store::start(StoreKind::Ceph, folder.path()).await.unwrap();
    let config = folder.path().join("broker.yaml");
    let configure = |url: &str| {
        std::fs::write(
            &config,
            format!("store: {url}\nwal: object\ncluster: {{}}\nstorage: {{ segment_age_max_ms: 200 }}\n"),
        )
    };
    configure(store.url()).unwrap();
    let mut brokers = Vec::new();
    for id in ["1", "2", "3"] {
        let arguments = ["--config", &config.display().to_string(), "--node-id", id].map(str::to_owned);
        let mut broker = Daemon::broker(id, &folder.path().join(id), &arguments).unwrap();
        broker.set_environment(store.environment().to_vec());
        broker.start().await.unwrap();
        brokers.push(broker);
    }
    let bootstrap = Vec::from_iter(brokers.iter().map(Daemon::bootstrap)).join(",");
    make_topic(&bootstrap, PARTITIONS).await.unwrap();
    let spec = LoadSpec {
        bootstrap: bootstrap.clone(),
        seed: 4,
        partitions: PARTITIONS,
        idempotent_producers: 2,
        rate: 300,
    };
    let mut load = Load::start(&spec).unwrap();
    wait::until("acknowledgements", LIMIT, async || Ok((load.acked() > 1_000).then_some(()))).await.unwrap();

    store.enable_versioning().await.unwrap();
    for broker in &mut brokers {
        assert_eq!(broker.ended(LIMIT).await.unwrap().code(), Some(1));
        let log = std::fs::read_to_string(broker.log_path()).unwrap();
        assert!(log.lines().rev().take(3).any(|line| line.contains("put-if-absent")), "{log}");
    }

    // The printed fix.
    let (bucket, copy) =
        (store.open().await.unwrap(), Store::start(StoreKind::File, folder.path()).await.unwrap());
    let copied = copy.open().await.unwrap();
    for object in bucket.list(None).try_collect::<Vec<_>>().await.unwrap() {
        let content = bucket.get(&object.location).await.unwrap().bytes().await.unwrap();
        copied.put(&object.location, content.into()).await.unwrap();
    }
    configure(copy.url()).unwrap();
    futures::future::try_join_all(brokers.iter_mut().map(Daemon::start)).await.unwrap();
    load.finish().await.unwrap();
    let findings = check(&load.ledgers(), &read_back(&bootstrap, PARTITIONS, BTreeMap::new()).await.unwrap());
    assert!(findings.none(), "{findings:?}");
}
