//! Tests the ledger's guarantees: one chain, one writer, no acknowledged entry lost, and no undetected
//! change.

use std::sync::Arc;

use bytes::Bytes;
use futures::TryStreamExt;
use object_store::memory::InMemory;
use object_store::path::Path;
use object_store::{ObjectStore, ObjectStoreExt};
use towpath_env::Env;
use towpath_plans::Side;
use towpath_plans::evidence::{Actor, Body, ClusterIdentity, PseudonymKind, Signatures, Signer, verify};
use towpath_plans::readiness::{Check, Measurement};
use towpath_plans::transition::{GroupState, LinkState, MoveKind};
use towpath_shared_log::fault::{Faults, FaultyStore};

use super::{Archive, Ledger, LedgerSpec};
use crate::error::LinkerError;
use crate::state::ownership::JournalOwnership;

const NOW_MS: i64 = 1_700_000_000_000;

fn spec(store: &Arc<dyn ObjectStore>, seed: u64) -> LedgerSpec {
    let cluster = |side, name: &str| ClusterIdentity { side, name: name.into(), cluster_id: name.into() };
    LedgerSpec {
        store: store.clone(),
        family: "product-views".into(),
        clusters: vec![cluster(Side::Source, "legacy"), cluster(Side::Target, "towpath")],
        signer: Arc::new(key(1)),
        former_signer: None,
        ownership: JournalOwnership::default(),
        env: Env::seeded(seed, NOW_MS),
    }
}

fn key(seed: u8) -> Signer {
    Signer::from_seed([seed; 32])
}

fn memory() -> Arc<dyn ObjectStore> {
    Arc::new(InMemory::new())
}

fn noted(number: u64) -> Body {
    Body::Noted { sentence: format!("observation {number}") }
}

fn changed(to: GroupState) -> Body {
    Body::GroupChanged {
        group: "ranker".into(),
        attempt: 1,
        verb: Some(MoveKind::Cutover),
        from: GroupState::OnSource,
        to,
        because: "asked".into(),
        at_ms: NOW_MS,
    }
}

/// Summarizes each entry of the chain in a word or two.
async fn words(ledger: &Ledger) -> Vec<String> {
    let lines = ledger.lines().await.unwrap();
    let word = |body| match body {
        Body::Noted { sentence } => sentence,
        other => serde_json::to_value(other).unwrap().as_object().unwrap().keys().next().unwrap().clone(),
    };
    lines.iter().map(|line| word(line.entry().unwrap().body)).collect()
}

#[tokio::test(start_paused = true)]
async fn a_bundle_is_trusted_to_its_end_and_goes_on_after_a_restart() {
    let store = memory();
    let ledger = Ledger::open(spec(&store, 1)).await.unwrap();
    let actor = Actor { name: "lead".into(), authenticated: true, role: "operator".into() };
    ledger.record(Some(actor), noted(1)).await.unwrap();
    ledger.record_signed(None, vec![noted(2), noted(3)]).await.unwrap();
    ledger.record(None, noted(4)).await.unwrap();
    let verified = verify(&ledger.bundle().await.unwrap(), Some(key(1).public())).unwrap();
    assert!(verified.is_trusted() && verified.replaced_keys.is_empty(), "{verified}");
    let again = Ledger::open(spec(&store, 2)).await.unwrap();
    again.record(None, noted(5)).await.unwrap();
    let seen = words(&again).await;
    let (one, four) = ("observation 1", "observation 4");
    assert_eq!(seen[..4], ["opened", "checkpoint", one, "observation 2"]);
    assert_eq!(
        seen[4..],
        ["observation 3", "checkpoint", four, "clusters_seen", "checkpoint", "observation 5"]
    );
    assert!(verify(&again.bundle().await.unwrap(), Some(key(1).public())).unwrap().is_trusted());
    assert!(verify(&again.bundle().await.unwrap(), Some(key(2).public())).is_err());
}

#[tokio::test(start_paused = true)]
async fn a_second_service_on_the_chain_supersedes_the_first_for_good() {
    let store = memory();
    let first = Ledger::open(spec(&store, 1)).await.unwrap();
    let second = Ledger::open(spec(&store, 2)).await.unwrap();
    for _ in 0..2 {
        let refused = first.record(None, noted(1)).await;
        assert!(matches!(refused, Err(LinkerError::Superseded { .. })), "{refused:?}");
    }
    assert!(first.writable().await.unwrap_err().contains("another writer of the evidence"));
    assert!(matches!(first.bundle().await, Err(LinkerError::Superseded { .. })));
    second.record(None, noted(2)).await.unwrap();
    assert!(!words(&second).await.contains(&"observation 1".to_owned()));
}

#[tokio::test(start_paused = true)]
async fn a_group_state_that_evidence_missed_is_found_after_a_crash() {
    let store = memory();
    let ledger = Ledger::open(spec(&store, 1)).await.unwrap();
    assert_eq!(ledger.last_group_state("ranker"), None);
    ledger.record(None, changed(GroupState::Preflight)).await.unwrap();
    assert_eq!(ledger.last_group_state("ranker"), Some(GroupState::Preflight));
    ledger.record(None, changed(GroupState::Fencing)).await.unwrap();
    let again = Ledger::open(spec(&store, 2)).await.unwrap();
    assert_eq!(again.last_group_state("ranker"), Some(GroupState::Fencing));
    assert_eq!(again.last_group_state("other"), None);
}

#[tokio::test(start_paused = true)]
async fn a_plan_is_in_force_until_its_link_has_ended_and_a_refused_cancel_does_not_end_it() {
    let store = memory();
    let ledger = Ledger::open(spec(&store, 1)).await.unwrap();
    assert_eq!(ledger.plan_in_force(), None);
    let plan = towpath_plans::Plan::new("product-views", "legacy", "towpath");
    let adopted = Body::PlanAdopted { plan_hash: plan.hash(), plan: plan.canonical() };
    ledger.record(None, adopted).await.unwrap();
    let asked = Body::Requested {
        verb: "cancel".into(),
        group: None,
        dry_run: false,
        reason: String::new(),
        plan_hash: Some(plan.hash()),
        accepted: Vec::new(),
    };
    ledger.record(None, asked).await.unwrap();
    let again = Ledger::open(spec(&store, 2)).await.unwrap();
    assert_eq!(again.plan_in_force(), Some((plan.hash(), NOW_MS)));
    let (from, to) = (LinkState::Mirroring, LinkState::Cancelled);
    again.record(None, Body::LinkChanged { from, to, reason: "cancel".into() }).await.unwrap();
    assert_eq!(again.plan_in_force(), None);
}

/// The response to an append is lost, but the entry was written: the next append continues after it.
#[tokio::test(start_paused = true)]
async fn an_unknown_outcome_does_not_fork_the_chain() {
    let mut stood = [0, 0];
    for seed in 0..20 {
        let inner = memory();
        let faulty = FaultyStore::new(inner.clone(), Env::seeded(seed, 0), Faults::NONE);
        let store: Arc<dyn ObjectStore> = faulty.clone();
        let ledger = Ledger::open(spec(&store, 1)).await.unwrap();
        // The store stops responding. Half of the puts take effect, and reading the slot back also times out.
        faulty.set_faults(Faults { silences: 1_000, ..Faults::NONE });
        assert!(matches!(ledger.record(None, noted(1)).await, Err(LinkerError::Log(_))));
        assert!(matches!(ledger.record(None, noted(2)).await, Err(LinkerError::Log(_))));
        faulty.set_faults(Faults::NONE);
        ledger.record(None, noted(3)).await.unwrap();
        let seen = words(&ledger).await;
        assert_eq!(seen.last().unwrap(), "observation 3", "seed {seed}");
        let lost = seen[2] == "observation 3";
        assert_eq!(seen.len(), if lost { 3 } else { 4 }, "{seen:?}");
        stood[usize::from(!lost)] += 1;
        let verified = verify(&ledger.bundle().await.unwrap(), Some(key(1).public())).unwrap();
        assert!(verified.is_trusted());
    }
    assert!(stood[0] > 0 && stood[1] > 0, "both happen: {stood:?}");
}

#[tokio::test(start_paused = true)]
async fn in_a_storm_every_acknowledged_entry_stands_once_and_in_order() {
    for seed in 0..10 {
        let faulty = FaultyStore::new(memory(), Env::seeded(seed, 0), Faults::NONE);
        let store: Arc<dyn ObjectStore> = faulty.clone();
        let ledger = Ledger::open(spec(&store, seed)).await.unwrap();
        faulty.set_faults(Faults::STORMY);
        let mut acknowledged = Vec::new();
        for number in 0..100 {
            if ledger.record(None, noted(number)).await.is_ok() {
                acknowledged.push(format!("observation {number}"));
            }
        }
        faulty.set_faults(Faults::NONE);
        let seen = words(&ledger).await;
        let stood: Vec<_> = seen.iter().filter(|word| acknowledged.contains(word)).cloned().collect();
        assert_eq!(stood, acknowledged, "seed {seed}");
        assert!(seen.iter().filter(|word| *word == "checkpoint").count() >= 2, "{seen:?}");
        assert!(verify(&ledger.bundle().await.unwrap(), None).is_ok());
    }
}

/// A caller that stops waiting (its task is dropped) leaves the chain usable.
#[tokio::test(start_paused = true)]
async fn an_append_that_nobody_waits_for_any_more_does_not_fork_the_chain() {
    let delays = Faults { delay_max: std::time::Duration::from_millis(100), ..Faults::NONE };
    let faulty = FaultyStore::new(memory(), Env::seeded(3, 0), delays);
    let store: Arc<dyn ObjectStore> = faulty.clone();
    let ledger = Ledger::open(spec(&store, 1)).await.unwrap();
    for number in 0..50 {
        let limit = std::time::Duration::from_millis(number);
        let _ = tokio::time::timeout(limit, ledger.record(None, noted(number))).await;
    }
    ledger.record(None, noted(50)).await.unwrap();
    assert!(verify(&ledger.bundle().await.unwrap(), Some(key(1).public())).unwrap().is_trusted());
}

#[tokio::test(start_paused = true)]
async fn no_more_than_a_stated_number_of_entries_is_ever_unsigned() {
    let store = memory();
    let ledger = Ledger::open(spec(&store, 1)).await.unwrap();
    for number in 0..200 {
        ledger.record(None, noted(number)).await.unwrap();
        assert!(ledger.inner.tail.read().unsigned() < super::ledger::SIGN_EVERY_ENTRIES);
    }
}

/// Entries that are written one by one take a slot each, as in the chains of version 0.1.0.
#[tokio::test(start_paused = true)]
async fn entries_of_one_moment_take_one_slot_and_continue_a_chain_with_one_entry_in_each() {
    let delays = Faults { delay_max: std::time::Duration::from_millis(100), ..Faults::NONE };
    let faulty = FaultyStore::new(memory(), Env::seeded(3, 0), delays);
    let store: Arc<dyn ObjectStore> = faulty.clone();
    let ledger = Ledger::open(spec(&store, 1)).await.unwrap();
    for number in 0..5 {
        ledger.record(None, noted(number)).await.unwrap();
    }
    let before = faulty.requests().puts;
    let together = (5..205).map(|number| ledger.record_signed(None, vec![noted(number), noted(number)]));
    assert!(futures::future::join_all(together).await.iter().all(Result::is_ok));
    assert_eq!(faulty.requests().puts - before, 2, "the first one goes alone");
    let again = Ledger::open(spec(&store, 2)).await.unwrap();
    again.record(None, noted(205)).await.unwrap();
    let seen = words(&again).await;
    for number in 0..=205 {
        let count = seen.iter().filter(|word| **word == format!("observation {number}")).count();
        assert_eq!(count, if (5..205).contains(&number) { 2 } else { 1 });
    }
    assert!(verify(&again.bundle().await.unwrap(), Some(key(1).public())).unwrap().is_trusted());
}

#[tokio::test(start_paused = true)]
async fn a_chain_that_does_not_hold_is_not_continued_and_the_entry_is_named() {
    let store = memory();
    let ledger = Ledger::open(spec(&store, 1)).await.unwrap();
    ledger.record(None, noted(1)).await.unwrap();
    ledger.record(None, noted(2)).await.unwrap();
    // An attacker with access to the store replaces entry 2 with a well-formed entry of another chain.
    let other = memory();
    let own = Ledger::open(spec(&other, 9)).await.unwrap();
    own.record(None, noted(7)).await.unwrap();
    let entry = |number: u64| Path::from(format!("evidence/product-views/{number:020}"));
    let forged = other.get(&entry(2)).await.unwrap().bytes().await.unwrap();
    store.put(&entry(2), forged.into()).await.unwrap();
    let broken = Ledger::open(spec(&store, 2)).await.err().unwrap().to_string();
    assert!(broken.contains("entry 3") && broken.contains("fix:"), "{broken}");
    // The service that is running does not export it either.
    assert!(ledger.lines().await.unwrap_err().to_string().contains("entry 3"));
}

#[tokio::test(start_paused = true)]
async fn a_start_reads_only_the_entries_after_a_signed_snapshot_of_the_same_chain() {
    let store = memory();
    let ledger = Ledger::open(spec(&store, 1)).await.unwrap();
    let plan = towpath_plans::Plan::new("product-views", "legacy", "towpath");
    let adopted = Body::PlanAdopted { plan_hash: plan.hash(), plan: plan.canonical() };
    let measured = Body::Measured(Box::new(Measurement::new(Check::Erasure, None, "erased")));
    ledger.record_all(None, vec![adopted, measured, changed(GroupState::Fencing)]).await.unwrap();
    for number in 0..super::snapshot::EVERY_SLOTS {
        ledger.record(None, noted(number)).await.unwrap();
    }
    let state = |ledger: &Ledger| {
        let measurements = ledger.with_measurements(|all| format!("{all:?}"));
        (ledger.plan_in_force(), ledger.last_group_state("ranker"), measurements)
    };
    let early = Path::from(format!("evidence/product-views/{:020}", 5));
    let entry = store.get(&early).await.unwrap().bytes().await.unwrap();
    store.put(&early, "damaged".into()).await.unwrap();
    let again = Ledger::open(spec(&store, 2)).await.unwrap();
    assert_eq!(state(&again), state(&ledger));
    assert!(again.bundle().await.is_err(), "an export reads every entry");
    assert!(again.stream_bundle().await.is_err(), "a stream fails before its first byte");
    store.put(&early, entry.into()).await.unwrap();
    assert!(verify(&again.bundle().await.unwrap(), Some(key(1).public())).unwrap().is_trusted());

    let path = Path::from("linker/evidence-snapshots/product-views");
    let snapshot = store.get(&path).await.unwrap().bytes().await.unwrap();
    let forged = String::from_utf8_lossy(&snapshot).replace("erased", "forged");
    store.put(&path, forged.into()).await.unwrap();
    assert_eq!(state(&Ledger::open(spec(&store, 3)).await.unwrap()), state(&ledger));
    let other = memory();
    other.put(&path, snapshot.into()).await.unwrap();
    assert_eq!(words(&Ledger::open(spec(&other, 4)).await.unwrap()).await, ["opened", "checkpoint"]);
}

#[tokio::test(start_paused = true)]
async fn a_configured_key_takes_over_from_the_own_one_with_its_word() {
    let store = memory();
    Ledger::open(spec(&store, 1)).await.unwrap();
    let (signer, former_signer) = (Arc::new(key(2)), Some(Arc::new(key(1))));
    let ledger = Ledger::open(LedgerSpec { signer, former_signer, ..spec(&store, 2) }).await.unwrap();
    ledger.record(None, noted(1)).await.unwrap();
    let bundle = ledger.bundle().await.unwrap();
    for pinned in [1, 2] {
        let verified = verify(&bundle, Some(key(pinned).public())).unwrap();
        assert!(verified.is_trusted() && verified.replaced_keys.is_empty(), "{verified}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_lost_key_is_replaced_and_verifying_with_the_old_one_shows_it() {
    let store = memory();
    Ledger::open(spec(&store, 1)).await.unwrap();
    let ledger = Ledger::open(LedgerSpec { signer: Arc::new(key(2)), ..spec(&store, 2) }).await.unwrap();
    ledger.record(None, noted(1)).await.unwrap();
    let bundle = ledger.bundle().await.unwrap();
    let verified = verify(&bundle, Some(key(1).public())).unwrap();
    assert_eq!((verified.signatures, verified.replaced_keys), (Signatures::Trusted { entries: 1 }, vec![3]));
    assert!(verify(&bundle, Some(key(2).public())).unwrap().is_trusted());
}

#[tokio::test(start_paused = true)]
async fn a_pseudonym_is_the_same_after_a_restart_until_its_secret_is_destroyed() {
    let store = memory();
    let of = |ledger: &Ledger| ledger.pseudonym(PseudonymKind::Key, b"sku-7");
    let first = Ledger::open(spec(&store, 1)).await.unwrap();
    let second = Ledger::open(spec(&store, 2)).await.unwrap();
    assert_eq!(of(&first), of(&second));
    store.delete(&Path::from("evidence-secrets/product-views")).await.unwrap();
    let third = Ledger::open(spec(&store, 3)).await.unwrap();
    assert_ne!(of(&third), of(&second));
    assert!(words(&third).await.iter().any(|word| word.starts_with("later pseudonyms use a new secret")));
    // A damaged secret is not quietly replaced.
    store.put(&Path::from("evidence-secrets/product-views"), Bytes::new().into()).await.unwrap();
    assert!(Ledger::open(spec(&store, 4)).await.err().unwrap().to_string().contains("0 bytes"));
}

#[tokio::test(start_paused = true)]
async fn a_store_that_refuses_is_not_writable_and_the_probe_leaves_nothing() {
    use futures::TryStreamExt;
    let faulty = FaultyStore::new(memory(), Env::seeded(1, 0), Faults::NONE);
    let store: Arc<dyn ObjectStore> = faulty.clone();
    let ledger = Ledger::open(spec(&store, 1)).await.unwrap();
    ledger.writable().await.unwrap();
    let probes: Vec<_> =
        store.list(Some(&Path::from("evidence/product-views/probe"))).try_collect().await.unwrap();
    assert!(probes.is_empty(), "{probes:?}");
    faulty.set_faults(Faults { refusals: 1_000, ..Faults::NONE });
    assert!(ledger.writable().await.unwrap_err().contains("503"));
}

#[tokio::test(start_paused = true)]
async fn a_streamed_bundle_spans_several_reads_and_ends_at_the_head_in_its_header() {
    let store = memory();
    let ledger = Ledger::open(spec(&store, 1)).await.unwrap();
    // One read of the log returns up to 4,096 slots.
    for number in 0..4_100 {
        ledger.record(None, noted(number)).await.unwrap();
    }
    let archive = Archive::open(store, "product-views", Env::seeded(2, NOW_MS)).await.unwrap();
    let head = ledger.inner.tail.read().head();
    let streams =
        [ledger.stream_bundle().await.unwrap(), archive.stream_bundle(&[&key(2), &key(1)]).await.unwrap()];
    ledger.record(None, noted(0)).await.unwrap();
    for stream in streams {
        let parts: Vec<Bytes> = stream.try_collect().await.unwrap();
        let verified = verify(&String::from_utf8(parts.concat()).unwrap(), Some(key(1).public())).unwrap();
        assert!(verified.is_trusted());
        assert_eq!(verified.header.head, head.hash);
    }
}
