//! Shows that the simulation fails without each safeguard of the move protocol.

use towpath_linker_base::safeguard::Safeguard::{self, *};

use crate::agenda::FIRST_SEED;
use crate::cases::Case::{self, *};
use crate::estate::Target;
use crate::mishaps::Mishap;
use crate::restarts::Moment;
use crate::runner::Runner;
use crate::worker_cases::WorkerCase::{self, *};

const SEEDS_MAX: u64 = 40;
const CASE_SEEDS_MAX: u64 = 3;

/// The safeguards that need a directed case, with its estate and the violation that their absence causes.
#[rustfmt::skip]
const CAUGHT_BY_CASE: &[(Safeguard, Case, &str, &str)] = &[
    (MirrorPaused, SuccessorMovesProducers, "Kafka,Standby,Idempotent", "written twice"),
    (MirrorPaused, LoneServiceReplaced, "Kafka,Single,Idempotent", "written twice"),
    (MirrorPaused, IdleServiceReplaced, "Kafka,Single,Idempotent", "written twice"),
    (Drain, GroupAheadOfMirror, "Kafka,Single,Idempotent", "OffsetOutOfRange"),
    (EqualEnds, ProducersAheadOfMirror, "Bundled,Single,Idempotent", "OutOfOrderSequenceNumber"),
    (FenceConfirmed, FenceExpiresBeforeSwitch, "Bundled,ShortHolds,Idempotent", "committed twice"),
    (SlowMembersSpared, SlowMembers, "Bundled,Single,Idempotent", "removed a slow member"),
    (HigherOffsets, HoldExpiresAfterMove, "Kafka,ShortHolds,Transactional,Killed", "mirrored after the expiry"),
    (BrokerHeartbeats, BrokerKeepsHold, "Bundled,ShortHolds,Idempotent", "old instances have resumed"),
    (MapSavedFirst, CrashWithUnsavedMap, "Kafka,Single,Transactional", "of events"),
    (SourceOpened, RestartWithoutTarget, "Bundled,Single,Idempotent", "stays held"),
    (OwnDelayExcused, StarvedService, "Bundled,Single,Idempotent", "unreachable"),
];

/// The same for the safeguards of workers, with the target.
const CAUGHT_BY_WORKER_CASE: &[(Safeguard, WorkerCase, &str, &str)] = &[
    (WorkerLease, SuspendedWithGrant, "Kafka", "written twice"),
    (SilentWorkerRemoved, SilentWorker, "Bundled", "mirror lag exceeds"),
    (MoveBypassesWorker, SilentDuringDrain, "Kafka", "pause exceeds"),
    (FailingWorkerSuspended, FailingWorker, "Bundled", "mirror lag exceeds"),
    (LinkProducersRechecked, CopyDuringFetch, "Kafka", "written twice"),
];

/// The safeguards that only people who follow the advice need, with the estate and the violation.
#[rustfmt::skip]
const CAUGHT_BY_ADVICE: &[(Safeguard, &str, &str)] = &[
    (SourceWatched, "Obedient,Kafka,IdleFamily,QuickTeams,ThreeDays,ForgottenProducer", "is stranded"),
    (WriterMovesAlone, "Obedient,Kafka,DeadLetters,SlowReaders,NobodyForgotten", "cannot move alone"),
    (RollbackNeedsMembers, "Hasty,Kafka,SharedTopic,QuickTeams,PatientLead,NobodyForgotten", "has passed its gates, and stops"),
];

/// Each other safeguard with the choices that make it necessary; see [`crate::seed::ONLY`].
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
fn each_case_passes_only_with_its_safeguard() {
    for (safeguard, case, estate, expected) in CAUGHT_BY_CASE {
        assert_needed(*safeguard, &case.choices(estate), expected);
    }
}

#[test]
fn with_workers_each_case_passes_only_with_its_safeguard() {
    for (safeguard, case, target, expected) in CAUGHT_BY_WORKER_CASE {
        assert_needed(*safeguard, &case.choices(target), expected);
    }
}

#[test]
fn the_advice_is_right_only_with_each_safeguard() {
    for (safeguard, choices, expected) in CAUGHT_BY_ADVICE {
        assert_needed(*safeguard, choices, expected);
    }
}

fn assert_needed(safeguard: Safeguard, choices: &str, expected: &str) {
    let mut runner = Runner::new(choices, &format!("{safeguard:?}"));
    // With some seeds, the fault ends before a consumer's next heartbeat.
    let caught = (0..CASE_SEEDS_MAX).find_map(|seed| Some((seed, runner.run(seed).violation?)));
    let (seed, violation) = caught.unwrap_or_else(|| panic!("no seed of {choices} needs {safeguard:?}"));
    assert!(violation.contains(expected), "without {safeguard:?}, the violation is {violation:?}");
    runner.without.clear();
    runner.assert_pass(seed..seed + 1);
}

/// `mishaps.rs` has the same run with the safeguard.
#[test]
fn without_the_starvation_check_a_paused_mirror_fails() {
    let runner = Runner::new(
        &Mishap::PausedMirror.choices(Target::Kafka, Moment::NoRestart),
        &format!("{StarvationWatched:?}"),
    );
    let run = runner.run(0);
    let violation = run.violation.unwrap_or_default();
    assert!(violation.contains("no alarm names the starving group"), "{}", run.history);
}

/// `weeks.rs` has the same run with the safeguard.
#[test]
fn without_topic_ids_a_recreated_topic_fails() {
    let choices = "Kafka,Single,Idempotent,Held,Eager,Nothing,Uncompacted,Translated,WholeHistory,PlanOrder,\
                   SecondDeployment,RestartedConsumers,WithoutCompletion,OneFamily,Consumers,OneChange,\
                   RecreatedSource,GroupsMoved,WithRollback";
    let run = Runner::new(choices, &format!("{TopicIds:?}")).run(FIRST_SEED);
    assert!(run.violation.is_some(), "{}", run.history);
}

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
