//! Shows that the simulation fails without each safeguard of the move protocol.

use towpath_linker_base::safeguard::Safeguard::{self, *};

use crate::runner::Runner;

const SEEDS_MAX: u64 = 40;

/// Each safeguard with the choices that make it necessary; see [`crate::seed::ONLY`].
///
/// No schedule is known for `Drain`, `EqualEnds`, `FenceConfirmed`, `MapSavedFirst` and `SourceOpened`.
#[rustfmt::skip]
const CAUGHT_BY: &[(Safeguard, &str)] = &[
    (UndoAfterCrash, "Bundled,Held,Eager,MoveGroup,CrashService,cutover:after:await_drain"),
    (UndoAfterCrash, "Bundled,Fenced,Standby,MoveGroup,CrashService,cutover:after:await_drain"),
    (UndoAfterCrash, "Bundled,Forwarded,Eager,MoveGroup,CrashService,cutover:after:await_drain"),
    (UndoAfterCrash, "Kafka,Held,Kip848,MoveGroup,CrashService,cutover:after:await_drain"),
    (FinishAfterCrash, "Bundled,Held,Kip848,MoveGroup,CrashService,cutover:before:switch"),
    (FinishAfterCrash, "Kafka,Held,Cooperative,MoveGroup,CrashService,rollback:after:journal:committed"),
    (RecordDurable, "Kafka,Held,MoveGroup,CrashService,Long,cutover:after:switch"),
    (JointOutcome, "Bundled,ExactlyOnce,CrashService,producers:cutover:ended"),
    (Takeover, "Standby,MoveGroup,CrashService,cutover:before:switch"),
    (RetryAfterRecord, "Held,MoveGroup,LoseResponses,CrashBroker,Target,VeryLong,cutover:before:switch"),
    (ProducerOutcome, "Bundled,Held,MoveProducers,CrashService,producers:cutover:turned"),
    (ShareKept, "Bundled,Held,Commands,MoveShare,CrashService,Medium,Failpoint"),
    (FinalsOnSource, "Held,MoveGroup,Nothing"),
    (FinalsOnTarget, "Held,MoveGroup,Nothing"),
    (OrderlyStop, "Held,Eager,MoveGroup,Nothing"),
    (Translation, "Kafka,Transactional,Held,MoveGroup,Nothing"),
    (ArmedResumed, "Kafka,Held,Standby,Migrate,CrashService,cutover:after:await_drain"),
    (JournalOwnership, "Kafka,Held,Standby,MoveGroup,PauseService,Long,cutover:after:await_drain"),
    (CommitBack, "Held,MoveGroup,Nothing"),
    (SwitchDetected, "Kafka,Held,MoveGroup,CrashService,Long,cutover:after:switch"),
    (RedeliveryCounted, "Fenced,MoveGroup,Nothing"),
    (OwnBatches, "Kafka,Held,CrashService,request:Produce"),
    (DirectWritesCopied, "Kafka,Held,MoveProducers,Nothing"),
];

#[test]
#[ignore = "takes minutes"]
fn without_any_one_safeguard_a_seed_fails() {
    for (safeguard, choices) in CAUGHT_BY {
        let mut runner = Runner::new(choices, &format!("{safeguard:?}"));
        let caught = (0..SEEDS_MAX).find_map(|seed| Some((seed, runner.run(seed).violation?)));
        let (seed, violation) = caught.unwrap_or_else(|| panic!("no seed needs {safeguard:?}"));
        println!("without {safeguard:?}, seed {seed} fails: {violation}");
        runner.without.clear();
        assert_eq!(
            runner.run(seed).violation,
            None,
            "seed {seed} of {choices} also fails with {safeguard:?}"
        );
    }
}
