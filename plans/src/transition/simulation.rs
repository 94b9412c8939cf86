//! A model of a move: two coordinators, consumers that consume wherever they can, an executor that can crash
//! at any point, and a target that can be lost. After each random script, every partition must be active on
//! exactly one side, and no record may be lost.

use proptest::prelude::*;

use super::*;
use crate::PlanHash;

/// The target offset of source offset 0. It is large, so that mixing up the sides fails a check.
const SHIFT: i64 = 1_000_000;

/// The group's partitions. A partial cutover moves only the first.
const PARTITIONS: [i32; 2] = [0, 1];

/// One number for each partition.
type Each<T> = [T; PARTITIONS.len()];

/// Each choice consumes one byte. After the last byte, there are no more failures or crashes.
struct Script<'a>(std::slice::Iter<'a, u8>);

impl Script<'_> {
    fn one_in(&mut self, n: u8) -> bool {
        self.0.next().is_some_and(|byte| byte % n == 0)
    }

    fn up_to(&mut self, n: u8) -> i64 {
        self.0.next().map_or(0, |byte| i64::from(byte % (n + 1)))
    }
}

struct Clusters {
    // The source's coordinator.
    fence: Option<i32>,
    /// The first partition that the holder assigns to the members.
    dealt: Option<i32>,
    generation: i32,
    source_position: Each<i64>,
    // The target's coordinator.
    route: Option<Route>,
    share: Option<i32>,
    attempt: u64,
    target_position: Each<i64>,
    // The consumers have processed all records before this source offset.
    frontier: Each<i64>,
    /// Whether the fence has expired or the target was lost. Redelivery is then allowed, but loss is not.
    lapsed: bool,
    /// Whether members committed on the source during a fence expiry that is not detected yet.
    moved_on_at_source: Each<bool>,
    /// The offsets that Towpath last committed on the source.
    committed_by_towpath: Each<i64>,
    /// The fence generation in the target-lost marker on the source.
    noted: Option<i32>,
    /// An operator has stopped the target, and restarts its consumers once the route is `source`.
    target_is_stopped: bool,
}

impl Clusters {
    fn source_open(&self, partition: i32) -> bool {
        self.fence.is_none() || self.dealt.is_some_and(|from| partition >= from)
    }

    fn target_open(&self, partition: i32) -> bool {
        let is_there = self.share.is_none_or(|share| partition < share);
        !self.target_is_stopped && is_there && matches!(self.route, Some(Route::Target) | None)
    }

    fn consume_on_source(&mut self, records: i64) {
        for partition in PARTITIONS.into_iter().filter(|_| records > 0) {
            if self.source_open(partition) {
                let at = partition as usize;
                self.deliver(at, self.source_position[at], records);
                self.source_position[at] += records;
                self.moved_on_at_source[at] = self.lapsed;
            }
        }
    }

    fn consume_on_target(&mut self, records: i64) {
        for partition in PARTITIONS.into_iter().filter(|_| records > 0) {
            if self.target_open(partition) {
                let at = partition as usize;
                self.deliver(at, self.target_position[at] - SHIFT, records);
                self.target_position[at] += records;
            }
        }
    }

    fn deliver(&mut self, at: usize, from: i64, records: i64) {
        let frontier = &mut self.frontier[at];
        assert!(from <= *frontier, "records {frontier}..{from} of partition {at} are lost");
        assert!(
            from == *frontier || self.lapsed,
            "records {from}..{frontier} of partition {at} are repeated"
        );
        *frontier = (*frontier).max(from + records);
    }

    fn check(&self) {
        for partition in PARTITIONS {
            let both = self.source_open(partition) && self.target_open(partition);
            assert!(!both || self.lapsed, "both sides read partition {partition}");
        }
    }
}

/// The linker. `journal` and the clusters survive a crash, the rest is memory.
struct Linker<'a> {
    script: Script<'a>,
    clusters: Clusters,
    journal: Vec<GroupMove>,
    /// Whether the target's store, which contains the journal, is unavailable.
    store_is_away: bool,
    /// The number of journal entries that are only on the service's local disk.
    local: usize,
    crashes: u32,
}

/// The process was killed.
struct Killed;

fn hold(generation: i32) -> FenceHold {
    FenceHold {
        member_id: format!("m-{generation}"),
        instance_id: "towpath".into(),
        generation,
        since_ms: 0,
        session_timeout_ms: None,
        assignors: Vec::new(),
    }
}

impl Linker<'_> {
    fn record(&self) -> GroupMove {
        self.journal.last().unwrap().clone()
    }

    fn maybe_killed(&mut self) -> Result<(), Killed> {
        self.clusters.check();
        let records = self.script.up_to(3);
        self.clusters.consume_on_source(records);
        self.clusters.consume_on_target(records);
        if self.crashes < 12 && self.script.one_in(7) {
            self.crashes += 1;
            return Err(Killed);
        }
        Ok(())
    }

    /// Journals the record, performs the effects, and applies the event. May crash between any two steps.
    fn carry_out(&mut self, mut next: Next) -> Result<(), Killed> {
        loop {
            self.maybe_killed()?;
            assert_eq!(check_change(&self.record(), &next.record), Ok(()), "{:?}", next.record);
            self.journal.push(next.record.clone());
            self.local += usize::from(self.store_is_away);
            let mut event = None;
            for effect in &next.effects {
                self.maybe_killed()?;
                event = self.perform(*effect);
                if event.is_some() {
                    break;
                }
            }
            self.maybe_killed()?;
            self.sync();
            let event = match event {
                // `AdoptFence` reports its own event, and the remaining effects still have to run.
                Some(event @ (Event::FenceAdopted { .. } | Event::FenceLapsed { .. })) => {
                    let rest: Vec<Effect> =
                        next.effects.iter().copied().filter(|effect| *effect != Effect::AdoptFence).collect();
                    let mut adopted = transition(&self.record(), &event, 0).unwrap();
                    if adopted.effects.iter().all(|effect| *effect == Effect::AlarmLapse) {
                        adopted.effects = rest;
                    }
                    next = adopted;
                    continue;
                }
                Some(event) => event,
                None => match self.done() {
                    Some(event) => event,
                    None => return Ok(()),
                },
            };
            let before = self.record();
            let abort = self.script.one_in(23) && before.state.is_before_record();
            let event = if abort { Event::Abort { reason: "changed my mind".into() } } else { event };
            next = transition(&before, &event, 0).unwrap_or_else(|refused| panic!("{refused}"));
        }
    }

    /// The event of a state whose effects are done.
    fn done(&mut self) -> Option<Event> {
        let record = self.record();
        let cutover = record.verb == Some(MoveKind::Cutover);
        Some(match record.state {
            GroupState::Preflight if self.script.one_in(11) => Event::GatesRefused { reason: "lag".into() },
            GroupState::Preflight => Event::GatesPassed { before: Vec::new() },
            GroupState::Fencing => Event::Fenced { hold: cutover.then(|| hold(self.clusters.generation)) },
            GroupState::Draining => Event::Drained,
            GroupState::FinalOffsets => {
                Event::FinalsRead { finals: self.finals(&record, record.verb.unwrap()) }
            }
            GroupState::Recorded if cutover => Event::Switched,
            GroupState::Recorded => Event::PositionsCommitted,
            GroupState::Committed | GroupState::SourceOnly | GroupState::Completing => Event::Released,
            GroupState::Verifying => Event::Verified { alarms: Vec::new() },
            GroupState::Undoing => Event::Undone,
            GroupState::Cancelling => Event::Forgotten,
            GroupState::OnSource | GroupState::OnTarget | GroupState::Completed | GroupState::Cancelled => {
                return None;
            }
        })
    }

    /// The final offsets of the partitions that move.
    fn finals(&self, record: &GroupMove, verb: MoveKind) -> Vec<FinalPosition> {
        let position = |partition: i32| {
            let source_offset = match verb {
                MoveKind::Cutover => self.clusters.source_position[partition as usize],
                MoveKind::Rollback => self.clusters.target_position[partition as usize] - SHIFT,
            };
            FinalPosition {
                topic: "views".into(),
                partition,
                source_offset,
                target_offset: source_offset + SHIFT,
                origin: Origin::Committed,
                metadata: None,
                repeated_offsets: None,
                metadata_only_on: None,
            }
        };
        PARTITIONS.into_iter().filter(|partition| record.moves(*partition)).map(position).collect()
    }

    /// Applies one effect to the model. Returns the effect's own event, if it has one.
    fn perform(&mut self, effect: Effect) -> Option<Event> {
        let record = self.record();
        let fails = self.script.one_in(13);
        let failed = Event::StepFailed { reason: "the cluster said no".into() };
        let clusters = &mut self.clusters;
        match effect {
            Effect::EvaluateGates | Effect::QuietTarget | Effect::RestoreSource | Effect::AlarmLapse => {}
            Effect::AwaitDrain | Effect::ReadFinalOffsets | Effect::Verify if fails => return Some(failed),
            Effect::AwaitDrain | Effect::ReadFinalOffsets | Effect::Verify => {}
            Effect::FenceSource if fails => return Some(failed),
            Effect::FenceSource => {
                clusters.generation += 1;
                (clusters.fence, clusters.dealt) = (Some(clusters.generation), record.left_at_source());
            }
            Effect::ShareSource => clusters.dealt = record.left_at_source(),
            Effect::SetRoute { from, to } => {
                assert!(
                    clusters.route == Some(from) || clusters.route == Some(to),
                    "{:?} {effect:?}",
                    clusters.route
                );
                clusters.route = Some(to);
                clusters.share = record.share.filter(|_| to == Route::Target);
                if to == Route::Source {
                    clusters.moved_on_at_source = [false; 2];
                }
            }
            Effect::Switch => {
                // The coordinator acknowledges a repeated attempt without applying it again.
                if clusters.attempt == record.attempt && clusters.route == Some(Route::Target) {
                    return None;
                }
                let from = if record.share_before.is_some() { Route::Target } else { Route::Draining };
                assert_eq!((clusters.route, clusters.share), (Some(from), record.share_before));
                assert!(record.attempt > clusters.attempt);
                for at in record.finals.iter().filter(|at| record.moves(at.partition)) {
                    clusters.target_position[at.partition as usize] = at.target_offset;
                }
                (clusters.route, clusters.share) = (Some(Route::Target), record.share);
                clusters.attempt = record.attempt;
                clusters.moved_on_at_source = [false; 2];
            }
            Effect::CommitAtSource => {
                if clusters.fence.is_none() {
                    return Some(self.adopt(&record));
                }
                for given in &record.finals {
                    let at = given.partition as usize;
                    assert!(!clusters.moved_on_at_source[at], "a group that moved on is set back");
                    clusters.source_position[at] = given.source_offset;
                    clusters.committed_by_towpath[at] = given.source_offset;
                }
            }
            Effect::ReleaseFence => clusters.fence = None,
            Effect::OpenSource => {
                let journaled = record.fence.as_ref().map(|hold| hold.generation);
                if clusters.fence.is_some() && clusters.fence == journaled {
                    for at in &record.finals {
                        clusters.source_position[at.partition as usize] = at.source_offset;
                    }
                    clusters.noted = journaled;
                }
                clusters.fence = None;
            }
            Effect::ReclaimRoute if fails => return Some(failed),
            Effect::ReclaimRoute => {
                assert!(record.attempt > clusters.attempt);
                (clusters.route, clusters.share) = (Some(Route::Source), None);
                clusters.moved_on_at_source = [false; 2];
                // The store is available again too, and receives the local entries.
                (self.store_is_away, self.local) = (false, 0);
            }
            Effect::AdoptFence => return Some(self.adopt(&record)),
            Effect::ForgetRoute => clusters.route = None,
        }
        None
    }

    /// Adopts only the journaled membership. A fence that was restored just before a crash has another
    /// generation, so the time before it is checked again.
    fn adopt(&mut self, record: &GroupMove) -> Event {
        let journaled = record.fence.as_ref().map(|hold| hold.generation);
        if journaled.is_some() && self.clusters.noted == journaled {
            let (actor, reason) = Default::default();
            return Event::TargetLost { actor, reason, repeated: Vec::new() };
        }
        if self.clusters.fence.is_some() && self.clusters.fence == journaled {
            return Event::FenceAdopted { hold: hold(self.clusters.generation) };
        }
        if self.clusters.fence.is_none() {
            self.clusters.generation += 1;
            self.clusters.fence = Some(self.clusters.generation);
            self.clusters.dealt = record.left_at_source();
        }
        let clusters = &mut self.clusters;
        let moved = |partition: &i32| {
            let at = *partition as usize;
            record.is_withheld(*partition)
                && clusters.moved_on_at_source[at]
                && clusters.source_position[at] != clusters.committed_by_towpath[at]
        };
        let moved = PARTITIONS.iter().any(moved);
        let hold = hold(clusters.generation);
        if (record.state, record.verb) != (GroupState::Recorded, Some(MoveKind::Rollback)) {
            // The commits are only reported. The offsets on the target remain authoritative.
            clusters.moved_on_at_source = [false; 2];
        }
        let stay = record.finals.iter().filter(|at| !record.moves(at.partition)).cloned();
        let moved = moved.then(|| stay.chain(self.finals(record, MoveKind::Cutover)).collect());
        Event::FenceLapsed { hold, moved }
    }

    fn sync(&mut self) {
        let record = self.record();
        if record.fence_duty() != FenceDuty::CommitTargetPositions || self.clusters.fence.is_none() {
            return;
        }
        for partition in PARTITIONS.into_iter().filter(|partition| record.is_of_target(*partition)) {
            let at = partition as usize;
            self.clusters.source_position[at] = self.clusters.target_position[at] - SHIFT;
            self.clusters.committed_by_towpath[at] = self.clusters.source_position[at];
            self.clusters.moved_on_at_source[at] = false;
        }
        self.clusters.dealt = record.left_at_source();
    }

    /// Simulates downtime of the service, which may exceed the fence's session timeout.
    fn down(&mut self) {
        if self.clusters.fence.is_some() && self.script.one_in(5) {
            self.clusters.fence = None;
            self.clusters.lapsed = true;
            let records = self.script.up_to(2);
            self.clusters.consume_on_source(records);
        }
        let records = self.script.up_to(3);
        self.clusters.consume_on_target(records);
    }

    /// An operator declares the target lost, which abandons any move in progress.
    fn lose_target(&mut self) -> Option<Next> {
        let (actor, reason) = Default::default();
        let lost = Event::TargetLost { actor, reason, repeated: Vec::new() };
        let next = transition(&self.record(), &lost, 0).ok()?;
        self.clusters.target_is_stopped = true;
        self.store_is_away = true;
        self.clusters.lapsed = true;
        Some(next)
    }

    /// Recovers from a crash, either as the same service or as another that has only the store.
    fn successor(&mut self) -> Next {
        // A decision that was not persisted is void, and no other is made until the store is available.
        let is_kept = self.record().state == GroupState::SourceOnly;
        if self.store_is_away && (!is_kept || self.script.one_in(2)) {
            self.journal.truncate(self.journal.len() - self.local);
            (self.store_is_away, self.local) = (false, 0);
        }
        resume(&self.record(), 0).1
    }

    /// Runs `next`, and recovers from every crash, until the group is at rest.
    fn settle(&mut self, next: Next) {
        let mut outcome = self.carry_out(next);
        while outcome.is_err() {
            self.down();
            let lost = if self.script.one_in(5) { self.lose_target() } else { None };
            let next = lost.unwrap_or_else(|| self.successor());
            outcome = self.carry_out(next);
        }
        let record = self.record();
        let (clusters, state) = (&self.clusters, record.state);
        assert!(state.is_at_rest(), "{state:?}");
        let (fenced, route) = (clusters.fence.is_some(), clusters.route);
        match state {
            GroupState::OnSource => assert_eq!((fenced, route), (false, Some(Route::Source))),
            GroupState::OnTarget => assert_eq!((fenced, route), (true, Some(Route::Target))),
            other => panic!("no verb of the script leads to {other:?}"),
        }
        self.clusters.target_is_stopped = false;
        let clusters = &self.clusters;
        assert_eq!(Some(record.route()), route);
        assert_eq!((record.fence.is_some(), record.share), (fenced, clusters.share));
        // Exactly one side now consumes each partition, and no record is skipped.
        for partition in PARTITIONS {
            let at = partition as usize;
            let on_source = clusters.source_open(partition);
            assert_ne!(on_source, clusters.target_open(partition), "partition {partition}");
            let position =
                if on_source { clusters.source_position[at] } else { clusters.target_position[at] - SHIFT };
            assert!(position <= clusters.frontier[at], "lost");
            assert!(clusters.lapsed || position == clusters.frontier[at]);
        }
    }
}

/// An operator's command.
#[derive(Clone, Copy, Debug)]
enum Ask {
    Move(MoveKind),
    /// A partial cutover of the first partition.
    MoveShare,
    LoseTarget,
}

fn run(script: &[u8], asked: &[Ask]) -> u32 {
    let clusters = Clusters {
        fence: None,
        dealt: None,
        generation: 0,
        source_position: [10; 2],
        route: Some(Route::Source),
        share: None,
        attempt: 0,
        target_position: [SHIFT; 2],
        frontier: [10; 2],
        lapsed: false,
        moved_on_at_source: [false; 2],
        committed_by_towpath: [-1; 2],
        noted: None,
        target_is_stopped: false,
    };
    let journal = vec![GroupMove::new("views", "ranker", 0)];
    let mut linker = Linker {
        script: Script(script.iter()),
        clusters,
        journal,
        store_is_away: false,
        local: 0,
        crashes: 0,
    };
    for ask in asked {
        let (verb, share) = match *ask {
            Ask::Move(verb) => (verb, None),
            Ask::MoveShare => (MoveKind::Cutover, Some(1)),
            Ask::LoseTarget => {
                if let Some(next) = linker.lose_target() {
                    linker.settle(next);
                }
                continue;
            }
        };
        let begin = Event::Begin {
            verb,
            actor: "lead".into(),
            reason: "because".into(),
            plan_hash: PlanHash([0; 32]),
            share,
        };
        match transition(&linker.record(), &begin, 0) {
            Ok(next) => linker.settle(next),
            Err(refused) => assert_ne!(refused.state, verb.origin_state()),
        }
        linker.clusters.consume_on_source(2);
        linker.clusters.consume_on_target(2);
    }
    linker.crashes
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 3_000, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn a_move_that_is_killed_anywhere_ends_on_exactly_one_side_with_nothing_lost(
        script in prop::collection::vec(any::<u8>(), 0..220),
        asked in prop::collection::vec(
            prop_oneof![
                3 => Just(Ask::Move(MoveKind::Cutover)),
                2 => Just(Ask::MoveShare),
                2 => Just(Ask::Move(MoveKind::Rollback)),
                1 => Just(Ask::LoseTarget),
            ],
            1..6,
        ),
    ) {
        run(&script, &asked);
    }
}

/// Injects one crash at each point of several sequences of moves, with and without a fence expiry during the
/// downtime.
#[test]
fn one_crash_at_each_instruction_is_survived() {
    // The byte 1 injects no fault. A multiple of 7 is a crash, of 5 an expiry, and of 13 a failed step.
    let both_ways = [MoveKind::Cutover, MoveKind::Rollback, MoveKind::Cutover].map(Ask::Move);
    let target_lost = [Ask::Move(MoveKind::Cutover), Ask::LoseTarget, Ask::Move(MoveKind::Cutover)];
    let in_shares = [Ask::MoveShare, Ask::Move(MoveKind::Cutover), Ask::Move(MoveKind::Rollback)];
    let share_goes_back = [Ask::MoveShare, Ask::Move(MoveKind::Rollback), Ask::MoveShare];
    let all = [both_ways, target_lost, in_shares, share_goes_back];
    for (position, asked) in (0..160).flat_map(|position| all.iter().map(move |asked| (position, asked))) {
        for byte in [7, 35, 5, 13, 77, 91] {
            let mut script = vec![1u8; 160];
            script[position] = byte;
            run(&script, asked);
            if position + 2 < script.len() {
                script[position + 1] = 5;
                run(&script, asked);
            }
        }
    }
}
