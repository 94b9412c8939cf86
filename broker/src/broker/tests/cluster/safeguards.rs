//! Shows that the simulation fails without any one of the protocol's safeguards.

use super::faults::Schedule::{self, *};
use super::replay::Simulator;
use crate::safeguard::Safeguard::{self, *};

/// Without any one safeguard, a seed below this number fails.
const SEEDS: u64 = 120;

/// To save time, only the seeds with this schedule are tried.
pub const CAUGHT_BY: &[(Safeguard, Schedule)] = &[
    (WalFence, Zombie),
    (LeaseWait, Zombie),
    (BrokerEpoch, FailedTransfer),
    (ReceiverUp, FailedTransfer),
    (FrozenRequests, SlowTransfer),
    (FrozenAppends, SlowTransfer),
    (NoThawInDoubt, SlowTransfer),
    (HandedProducers, CrashAfterTransfer),
    (HandedWalCount, CrashAfterTransfer),
    (HandoffAbsorbed, CrashAfterTransfer),
    (FirstBatch, SlowTransfer),
    (Deduplication, LateCopies),
    (Freshness, StaleMetadata),
    (WaitersFirst, StaleMetadata),
    (Propagation, StaleMetadata),
    (Introduction, StaleMetadata),
    (IntroductionAfterTakeovers, StaleMetadata),
    (BatchConfirmed, LostBatches),
    (VerificationDurable, LostWrites),
    (DecisionDurable, LostWrites),
    (MarkersDurable, LostWrites),
    (MarkerOrder, LateCopies),
    (MarkerTenure, LateCopies),
    (WalFound, WalStoreChanges),
    (UnsealedWalStays, WalStoreChanges),
    (SealedWalEnds, WalStoreChanges),
    (BackupPause, Random),
];

#[test]
fn every_safeguard_is_listed() {
    let (_, variants) = include_str!("../../../safeguard.rs").split_once("enum Safeguard {").unwrap();
    let variants = variants.lines().take_while(|line| *line != "}").filter(|line| !line.contains("///"));
    let declared: Vec<_> = variants.filter_map(|line| line.trim().strip_suffix(',')).collect();
    assert_eq!(declared, CAUGHT_BY.iter().map(|(safeguard, _)| format!("{safeguard:?}")).collect::<Vec<_>>());
}

#[test]
#[ignore = "takes a minute or two"]
#[allow(clippy::print_stderr)]
fn the_simulation_fails_without_any_one_safeguard() {
    let (simulator, mut missed, mut used) = (Simulator::new(), Vec::new(), std::collections::BTreeSet::new());
    for &(safeguard, schedule) in CAUGHT_BY {
        let mut seeds = (0..SEEDS).filter(|seed| Schedule::of(*seed) == schedule);
        match seeds.find_map(|seed| Some((seed, simulator.run(seed, Some(safeguard)).err()?))) {
            Some((seed, failure)) => {
                eprintln!("{safeguard:?}: seed {seed}: {failure}");
                used.insert(seed);
            }
            None => missed.push(safeguard),
        }
    }
    assert!(missed.is_empty(), "no seed fails without {missed:?}");
    for seed in used {
        assert_eq!(simulator.run(seed, None).err(), None, "seed {seed} also fails with all safeguards");
    }
}
