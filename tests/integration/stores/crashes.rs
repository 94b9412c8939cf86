//! A short run of the kill checker; `target/debug/crashes` runs longer ones, on other stores and with faults.

use towpath_tests::crash::{CrashSettings, run, transactions};
use towpath_tests::folder::Folder;
use towpath_tests::stores::StoreKind;

use crate::available;

/// Kills as `settings` say, and demands that nothing is wrong and that all of it happened.
async fn holds(settings: CrashSettings) {
    if !available(settings.store) {
        return;
    }
    let folder = Folder::new("towpath-crashes-").unwrap();
    let outcome = run(&settings, folder.path(), |_| {}).await.unwrap();
    assert!(outcome.holds(), "{outcome}");
    assert!(outcome.broker.kills > settings.kills && outcome.acked > settings.kills * 100, "{outcome}");
    assert_eq!((outcome.acked, outcome.read - outcome.findings.repeated), (outcome.sent, outcome.sent));
    assert_eq!(settings.faults, outcome.broker.faults > 0, "{outcome}");
}

fn ten_kills(wal: &str) -> CrashSettings {
    CrashSettings { wal: wal.to_owned(), kills: 10, ..CrashSettings::default() }
}

#[tokio::test(flavor = "multi_thread")]
async fn ten_kills_with_a_disk_wal_lose_duplicate_and_alter_nothing() {
    holds(ten_kills("disk")).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn ten_kills_with_an_object_wal_lose_duplicate_and_alter_nothing() {
    holds(ten_kills("object")).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn kills_between_faults_of_the_store_lose_duplicate_and_alter_nothing() {
    holds(CrashSettings { store: StoreKind::Moto, faults: true, kills: 4, ..ten_kills("disk") }).await;
}

/// As [`holds`], with the transactional workload.
async fn transactions_hold(settings: CrashSettings) {
    if !available(settings.store) {
        return;
    }
    let folder = Folder::new("towpath-crashes-").unwrap();
    let outcome = transactions::run(&settings, folder.path(), |_, _| {}).await.unwrap();
    assert!(outcome.holds(), "{outcome}");
    assert!(
        outcome.broker.kills > settings.kills && outcome.checked.aborted > 0 && outcome.checked.read > 0,
        "{outcome}"
    );
    assert!(outcome.requests.late > 0 && outcome.requests.repeated > 0, "{outcome}");
    assert_eq!(settings.faults, outcome.broker.faults > 0, "{outcome}");
}

#[tokio::test(flavor = "multi_thread")]
async fn transactions_stay_atomic_through_kills_with_a_disk_wal() {
    transactions_hold(CrashSettings { kills: 5, ..ten_kills("disk") }).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn transactions_stay_atomic_through_kills_with_an_object_wal() {
    transactions_hold(CrashSettings { kills: 5, ..ten_kills("object") }).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes a minute"]
async fn transactions_stay_atomic_through_kills_between_faults_of_the_store() {
    let settings = CrashSettings { store: StoreKind::Moto, faults: true, kills: 4, ..ten_kills("object") };
    transactions_hold(settings).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn kills_on_minio_lose_duplicate_and_alter_nothing() {
    holds(CrashSettings { store: StoreKind::Minio, kills: 4, ..ten_kills("object") }).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn kills_on_ceph_lose_duplicate_and_alter_nothing() {
    holds(CrashSettings { store: StoreKind::Ceph, kills: 4, ..ten_kills("object") }).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn kills_on_google_cloud_storage_lose_duplicate_and_alter_nothing() {
    holds(CrashSettings { store: StoreKind::Google, kills: 3, ..ten_kills("object") }).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn kills_on_azurite_lose_duplicate_and_alter_nothing() {
    holds(CrashSettings { store: StoreKind::Azurite, kills: 4, ..ten_kills("object") }).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes a minute"]
async fn transactions_stay_atomic_through_kills_on_azurite() {
    transactions_hold(CrashSettings { store: StoreKind::Azurite, kills: 4, ..ten_kills("object") }).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes two minutes"]
async fn records_and_transactions_survive_kills_between_faults_of_minio() {
    let settings = |wal| CrashSettings { store: StoreKind::Minio, faults: true, kills: 4, ..ten_kills(wal) };
    holds(settings("disk")).await;
    transactions_hold(settings("object")).await;
}
