//! The schedules of faults. Random faults rarely hit a window of one round trip, so most schedules wait for a
//! step of the protocol and strike there. The seed chooses the victims, the delays and the configuration. No
//! schedule knows whether a safeguard is switched off.

use std::sync::atomic::Ordering;

use futures::FutureExt;
use object_store::ObjectStoreExt;
use towpath_shared_log::fault::Faults;

use super::client::To;
use super::nemesis::Nemesis;
use super::seeds::WAL_STORE;
use super::store_client::Hold::{self, MetadataPutResponses, MetadataPuts, MetadataReads, WalPuts, WalReads};
use super::workloads::{self, Step};
use super::world::{HEALTHY, ms};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Schedule {
    Random,
    Zombie,
    SlowTransfer,
    FailedTransfer,
    CrashAfterTransfer,
    StaleMetadata,
    LostWrites,
    LateCopies,
    LostBatches,
    WalStoreChanges,
}

pub const SCHEDULES: [Schedule; 12] = {
    use Schedule::*;
    [
        Random,
        Zombie,
        SlowTransfer,
        FailedTransfer,
        Random,
        CrashAfterTransfer,
        StaleMetadata,
        LostWrites,
        Random,
        LateCopies,
        LostBatches,
        WalStoreChanges,
    ]
};

const UNAVAILABLE: Faults = Faults { refusals: 1_000, ..HEALTHY };

impl Schedule {
    pub fn of(seed: u64) -> Schedule {
        SCHEDULES[seed as usize % SCHEDULES.len()]
    }

    pub fn inject(self, nemesis: &mut Nemesis) {
        match self {
            Schedule::Random => random(nemesis),
            Schedule::Zombie => zombie(nemesis),
            Schedule::SlowTransfer => slow_transfer(nemesis),
            Schedule::FailedTransfer => failed_transfer(nemesis),
            Schedule::CrashAfterTransfer => crash_after_transfer(nemesis),
            Schedule::StaleMetadata => stale_metadata(nemesis),
            Schedule::LostWrites => lost_writes(nemesis),
            Schedule::LateCopies => late_copies(nemesis),
            Schedule::LostBatches => lost_batches(nemesis),
            Schedule::WalStoreChanges => wal_store_changes(nemesis),
        }
    }
}

/// Faults of all kinds overlap for 12 seconds, while partitions are added and reassigned.
fn random(nemesis: &mut Nemesis) {
    let rounds_per_fault = 5 + nemesis.below(20);
    for _ in 0..120 {
        if nemesis.below(rounds_per_fault) == 0 {
            random_fault(nemesis);
        }
        if nemesis.below(40) == 0 {
            nemesis.heal();
        }
        nemesis.restart(nemesis.brokers, 25);
        nemesis.wait(100);
    }
}

fn random_fault(nemesis: &mut Nemesis) {
    let network = nemesis.world.network.clone();
    let (node_id, kind) = (1 + network.below(nemesis.brokers as u64) as i32, network.below(18));
    let Some(process) = nemesis.world.processes.get(&node_id) else { return };
    let stores = [process.store.clone(), process.wal_store.clone()];
    tracing::info!(now = ?nemesis.world.now, node_id, kind, "fault");
    nemesis.suspect = Some(node_id);
    match kind {
        0 | 1 => nemesis.world.kill(node_id),
        2 | 3 => nemesis.world.pause(node_id, ms(network.below(5_000))),
        4 => process.terminate.cancel(),
        5 => nemesis.world.isolate(node_id),
        6 => drop(network.cut.lock().insert((node_id, network.any_broker()))),
        7 => process.store.set_faults(UNAVAILABLE),
        8 => process.wal_store.set_faults(UNAVAILABLE),
        9 => stores.iter().for_each(|store| store.set_faults(Faults::STORMY)),
        // A broker that only its clients reach cannot learn of its takeover.
        10 => {
            stores.iter().for_each(|store| store.set_faults(UNAVAILABLE));
            nemesis.world.isolate(node_id);
        }
        11 => {
            let unknown_outcomes = Faults { lost_answers: 150, late_puts: 150, delay_max: ms(30), ..HEALTHY };
            let all =
                nemesis.world.processes.values().flat_map(|process| [&process.store, &process.wal_store]);
            all.for_each(|store| store.set_faults(unknown_outcomes));
        }
        12 | 13 => nemesis.hold(node_id, &[Hold::ALL[network.below(Hold::ALL.len() as u64) as usize]]),
        14 => nemesis.declare_down(node_id, nemesis.other_than(node_id)),
        15 => {
            process.terminate.cancel();
            switch_wal_store(nemesis);
        }
        _ => network.is_unreliable.store(true, Ordering::Relaxed),
    }
}

/// Applies to the brokers that start from now on.
fn switch_wal_store(nemesis: &mut Nemesis) {
    let url = &mut nemesis.world.config.wal_store;
    *url = url.is_none().then(|| WAL_STORE.to_owned());
}

/// A healthy broker is declared down, and keeps serving because it does not find out.
fn zombie(nemesis: &mut Nemesis) {
    for holds in [&[MetadataReads, WalReads, WalPuts][..], &[MetadataReads]] {
        let victim = nemesis.owner("events", nemesis.any_partition());
        nemesis.suspect = Some(victim);
        nemesis.world.isolate(victim);
        nemesis.hold(victim, holds);
        nemesis.declare_down(victim, nemesis.other_than(victim));
        nemesis.wait(1_500 + nemesis.below(1_000));
        nemesis.recover();
    }
}

/// The commit of a transfer takes longer than requests wait for it.
fn slow_transfer(nemesis: &mut Nemesis) {
    for (topic, hold) in [("events", MetadataPutResponses), ("v1", MetadataPuts)] {
        let index = nemesis.below(2) as i32;
        nemesis.stop_before(Step::End("v1"));
        let from = nemesis.owner(topic, index);
        let to = nemesis.other_than(from);
        nemesis.suspect = Some(from);
        nemesis.begin_transfer(topic, index, to);
        nemesis.hold(from, &[hold]);
        nemesis.history.resume();
        nemesis.wait(150);
        nemesis.read_log(to);
        nemesis.wait(1_100 + nemesis.below(500));
        nemesis.recover();
    }
    let to = nemesis.other_than(nemesis.owner("growing", 0));
    if nemesis.transfer("growing", 0, to) {
        nemesis.world.spawn(|client| workloads::produce_after_rejection(client, to));
    }
}

/// One side of a transfer is declared down just before the commit.
fn failed_transfer(nemesis: &mut Nemesis) {
    for receiver_fails in [true, false] {
        let index = nemesis.any_partition();
        let from = nemesis.owner("events", index);
        let to = nemesis.other_than(from);
        let victim = if receiver_fails { to } else { from };
        nemesis.suspect = Some(from);
        nemesis.begin_transfer("events", index, to);
        nemesis.hold(from, &[MetadataPuts]);
        nemesis.wait(60 + nemesis.below(100));
        nemesis.declare_down(victim, (1..=3).find(|node_id| ![from, to].contains(node_id)).unwrap());
        nemesis.recover();
    }
}

/// A new owner dies before its first upload, or just after it.
fn crash_after_transfer(nemesis: &mut Nemesis) {
    for uploads in [true, false] {
        let index = nemesis.any_partition();
        let to = nemesis.other_than(nemesis.owner("events", index));
        nemesis.transfer("events", index, to);
        (0..2).for_each(|_| nemesis.await_write(To::Leader("events", index)));
        if uploads {
            nemesis.upload(to);
            nemesis.wait(60 + nemesis.below(100));
        }
        nemesis.world.kill(to);
        nemesis.recover();
    }
}

/// Brokers cannot read the metadata log.
fn stale_metadata(nemesis: &mut Nemesis) {
    // Requests wait for a read, until heartbeats make the broker fresh again.
    let victim = nemesis.coordinator(To::Group("plain"));
    let peer = nemesis.other_than(victim);
    nemesis.suspect = Some(victim);
    nemesis.hold(victim, &[MetadataReads]);
    nemesis.world.network.cut.lock().insert((victim, peer));
    nemesis.wait(2_000);
    nemesis.world.network.cut.lock().clear();
    nemesis.wait(1_200);
    nemesis.heal();
    for _ in 0..10 {
        nemesis.probe(victim, To::Group("plain"));
        nemesis.wait(40);
    }

    // Another broker changes the metadata.
    nemesis.hold(victim, &[MetadataReads]);
    grow_through(nemesis, peer);
    nemesis.recover();

    // A broker that nobody has noticed changes the metadata.
    (1..=nemesis.brokers).for_each(|node_id| nemesis.hold(node_id, &[MetadataReads]));
    nemesis.brokers += 1;
    let newcomer = nemesis.brokers;
    nemesis.suspect = Some(victim);
    nemesis.world.start(newcomer);
    nemesis.world.network.refused.lock().insert(newcomer);
    nemesis.within(3_000, |nemesis| nemesis.world.network.hosts.lock().contains_key(&newcomer));
    // It may declare the others down, but its fences do not reach their WALs yet.
    nemesis.hold(newcomer, &[WalPuts]);
    if nemesis.below(4) > 0 {
        (1..newcomer).for_each(|node_id| nemesis.declare_down(node_id, newcomer));
    }
    grow_through(nemesis, newcomer);
}

fn grow_through(nemesis: &mut Nemesis, node_id: i32) {
    let (history, count) =
        (nemesis.history.clone(), nemesis.image.topic("growing").unwrap().partitions.len() as i32 + 1);
    nemesis
        .world
        .spawn(async move |mut client| workloads::grow_to(&mut client, &history, node_id, count).await);
    nemesis.wait(2_000);
}

/// A broker dies with a step of a transaction in its memory, but not in its WAL.
fn lost_writes(nemesis: &mut Nemesis) {
    for (step, is_coordinator) in
        [(Step::Commit("v1"), true), (Step::End("v1"), false), (Step::Begin("v2"), true)]
    {
        let (Step::Begin(id) | Step::End(id) | Step::Commit(id)) = step;
        let coordinator = nemesis.coordinator(To::Transaction(id));
        let participant = nemesis.other_than(coordinator);
        if nemesis.owner(id, 0) != participant {
            nemesis.transfer(id, 0, participant);
        }
        nemesis.stop_before(step);
        let victim = if is_coordinator { coordinator } else { participant };
        nemesis.wait(100);
        nemesis.hold(victim, &[WalPuts]);
        nemesis.history.resume();
        nemesis.wait(200 + nemesis.below(200));
        nemesis.upload(victim);
        nemesis.wait(200);
        nemesis.world.kill(victim);
        nemesis.recover();
    }
}

/// Clients retry slow requests, and copies of the requests between brokers arrive during a later transaction.
fn late_copies(nemesis: &mut Nemesis) {
    nemesis.hold(nemesis.owner("events", nemesis.any_partition()), &[WalPuts]);
    nemesis.wait(900);
    nemesis.heal();
    let coordinator = nemesis.coordinator(To::Transaction("v1"));
    for _ in 0..4 {
        nemesis.world.network.keep_copies();
        nemesis.await_write(To::Group("v1"));
        nemesis.stop_before(Step::End("v1"));
        let index = i32::from(nemesis.owner("v1", 0) == coordinator);
        let owner = nemesis.owner("v1", index);
        if nemesis.below(4) > 0 && nemesis.transfer("v1", index, nemesis.other_than(owner)) {
            nemesis.transfer("v1", index, owner);
        }
        nemesis.world.network.deliver_copies();
        nemesis.wait(50);
        nemesis.history.resume();
    }
}

/// A commit does not reach the brokers that batch commits, until long after its broker has appended it.
fn lost_batches(nemesis: &mut Nemesis) {
    let (victim, index) = (nemesis.brokers, nemesis.any_partition());
    nemesis.transfer("events", index, victim);
    nemesis.await_write(To::Leader("events", index));
    nemesis.world.network.keep_copies();
    nemesis.world.network.cut.lock().extend([(victim, 1), (victim, 2)]);
    nemesis.upload(victim);
    nemesis.wait(2_500);
    nemesis.heal();
    nemesis.upload(victim);
    nemesis.wait(700);
    nemesis.world.network.deliver_copies();
    (1..=nemesis.brokers).for_each(|node_id| nemesis.upload(node_id));
    nemesis.wait(nemesis.below(300));
    [1, victim].into_iter().for_each(|node_id| nemesis.world.kill(node_id));
}

/// A separate WAL store fails, is not mounted on the broker that takes over, and is removed from a crashed
/// broker's configuration.
fn wal_store_changes(nemesis: &mut Nemesis) {
    let victim = nemesis.owner("events", nemesis.any_partition());
    nemesis.suspect = Some(victim);
    nemesis.hold(victim, &[WalPuts]);
    if let Some(process) = nemesis.world.processes.get(&victim) {
        process.wal_store.set_faults(UNAVAILABLE);
    }
    let wal_id = nemesis.image.wal(victim).unwrap().wal_id;
    if nemesis.within(8_000, |nemesis| nemesis.image.wal(victim).unwrap().sealed_by.is_some()) {
        // The store returns without this WAL.
        nemesis
            .world
            .wal_objects
            .delete(&format!("wal-ids/{wal_id}").into())
            .now_or_never()
            .unwrap()
            .unwrap();
    }
    nemesis.recover();

    for is_unmounted in [true, false] {
        let index = nemesis.any_partition();
        nemesis.await_write(To::Leader("events", index));
        let victim = nemesis.owner("events", index);
        nemesis.world.kill(victim);
        if is_unmounted {
            let wal_id = nemesis.image.wal(victim).unwrap().wal_id;
            *nemesis.world.network.unmounted.lock() =
                vec![format!("wal/{victim}"), format!("wal-ids/{wal_id}")];
            nemesis.wait(800);
        } else {
            // The restart must come before a takeover.
            (1..=nemesis.brokers)
                .filter(|other| *other != victim)
                .for_each(|other| nemesis.world.pause(other, ms(1_000)));
            switch_wal_store(nemesis);
            nemesis.world.start(victim);
        }
        nemesis.recover();
    }
}
