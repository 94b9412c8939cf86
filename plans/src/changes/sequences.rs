//! Runs every short sequence of changes, moves and restarts against a model of one partition on two clusters. The
//! link must never remove a record that its owner has not given up on the cluster that was active at that time.

use std::collections::{BTreeMap, HashSet};

use super::*;
use crate::Side::{Source, Target};

const KEY: &str = "retention.ms";
/// The age of each record, by offset, in the unit of the model's retention.
const AGES: [i64; 3] = [20, 3, 0];
const DEFAULT_RETENTION: i64 = 7;
const STEPS: usize = 4;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Event {
    SetRetention(Side, i64),
    RemoveOverride(Side),
    DeleteRecords(Side, i64),
    /// A producer cutover, or its rollback.
    Move,
    Restart,
    /// The link is cancelled and created again, or its stored state is deleted.
    LoseState,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Timing {
    ThenCompared,
    /// The next event comes before the link's next comparison.
    Unobserved,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Rules {
    TableAlone,
    WithPermits,
}

#[derive(Clone, Debug)]
struct Cluster {
    retention_override: Option<i64>,
    log_start: i64,
}

impl Cluster {
    fn retention(&self) -> i64 {
        self.retention_override.unwrap_or(DEFAULT_RETENTION)
    }

    fn retained_from(&self) -> i64 {
        self.log_start.max(AGES.iter().filter(|age| **age > self.retention()).count() as i64)
    }
}

#[derive(Clone, Debug)]
struct World {
    rules: Rules,
    clusters: [Cluster; 2],
    moves: u64,
    /// The owner has given up the records before this offset. The link cannot read this ledger.
    given_up_before: i64,
    /// The longer retention that the target's owner has chosen. It is part of that ledger.
    extension: Option<i64>,
    /// Whether the link has compared the clusters since the last event.
    is_compared: bool,
    agreed: Option<Agreed>,
    intent: RetentionIntent,
}

impl World {
    fn linked(rules: Rules) -> World {
        let cluster = Cluster { retention_override: Some(30), log_start: 0 };
        let clusters = [cluster.clone(), cluster];
        let mut world = World {
            rules,
            clusters,
            moves: 0,
            given_up_before: 0,
            extension: None,
            is_compared: false,
            agreed: None,
            intent: RetentionIntent::default(),
        };
        world.compare();
        world
    }

    fn on(&mut self, side: Side) -> &mut Cluster {
        &mut self.clusters[side as usize]
    }

    fn active(&self) -> Side {
        if self.moves.is_multiple_of(2) { Source } else { Target }
    }

    fn expire(&mut self) {
        for cluster in &mut self.clusters {
            cluster.log_start = cluster.retained_from();
        }
    }

    /// Returns whether every record that the link had to keep is still there.
    fn step(&mut self, event: Event, timing: Timing) -> bool {
        match event {
            Event::SetRetention(side, retention) => {
                // No cluster shows a change that is undone, or followed by a move, before the next comparison.
                let is_seen = timing == Timing::ThenCompared && self.on(side).retention() != retention;
                let is_longer = retention > self.on(Source).retention();
                if side == Target && is_seen && is_longer && self.active() == Source && self.is_compared {
                    self.extension = Some(retention);
                } else if side == Target {
                    self.extension = None;
                }
                self.set_retention(side, Some(retention));
            }
            // A topic operator's removal is no decision about records. The link must undo it in time.
            Event::RemoveOverride(Target) => self.on(Target).retention_override = None,
            Event::RemoveOverride(Source) => self.set_retention(Source, None),
            Event::DeleteRecords(side, before) => self.delete(side, before),
            Event::Move => self.moves += 1,
            Event::Restart => {
                let stored = serde_json::to_string(&(&self.agreed, &self.intent)).unwrap();
                (self.agreed, self.intent) = serde_json::from_str(&stored).unwrap();
            }
            Event::LoseState => {
                self.agreed = None;
                self.intent = RetentionIntent::default();
                self.moves %= 2;
                let on_source = self.on(Source).retention();
                self.extension =
                    self.extension.filter(|retention| self.is_compared && *retention > on_source);
            }
        }
        self.is_compared = false;
        // A service compares the clusters when it starts.
        if timing == Timing::Unobserved && !matches!(event, Event::Restart | Event::LoseState) {
            self.expire();
            return true;
        }
        let mut limits = self.clusters.each_ref().map(|cluster| cluster.log_start.max(self.given_up_before));
        let on_source = self.on(Source).retention();
        if self.extension.is_some_and(|retention| retention > on_source) {
            let extended = Cluster { retention_override: self.extension, ..*self.on(Target) };
            limits[Target as usize] = extended.retained_from();
        }
        for _ in 0..2 {
            self.compare();
            self.expire();
        }
        self.clusters.iter().zip(limits).all(|(cluster, limit)| cluster.log_start <= limit)
    }

    fn set_retention(&mut self, side: Side, retention_override: Option<i64>) {
        self.on(side).retention_override = retention_override;
        self.delete(side, Cluster { retention_override, log_start: 0 }.retained_from());
    }

    fn delete(&mut self, side: Side, before: i64) {
        self.on(side).log_start = self.on(side).log_start.max(before);
        if side == self.active() {
            self.given_up_before = self.given_up_before.max(before);
        }
    }

    /// One comparison of the link.
    fn compare(&mut self) {
        self.is_compared = true;
        let [source, target] = self.clusters.clone();
        let [on_source, on_target] = [&source, &target].map(|cluster| cluster.retention().to_string());
        let is_overridden_on_target = target.retention_override.is_some();
        let source_leads = self.moves == 0;
        let phase = if self.active() == Source { Phase::Linked } else { Phase::BothWays };
        let mut only_on_target_before = BTreeMap::new();
        if target.log_start < source.log_start {
            only_on_target_before.insert(0, source.log_start);
        }
        self.intent.forget_gone(|_| target.log_start);
        self.intent.observe(RetentionObserved {
            period: (self.active() == Source).then_some(SourcePeriod(self.moves)),
            phase,
            is_new_copy: false,
            configs: vec![RetentionConfig {
                key: KEY,
                source: &on_source,
                target: &on_target,
                is_overridden_on_target,
            }],
            only_on_target_before,
        });

        let values = Values { source: Some(on_source), target: Some(on_target) };
        let first = if source_leads { Agreed::on(values.clone()) } else { Agreed::default() };
        let agreed = self.agreed.get_or_insert(first);
        let intended = self.intent.intended(KEY);
        let compared = ComparedConfig {
            topic: "views",
            key: KEY,
            values: &values,
            is_overridden_on_target,
            source_leads,
            phase,
            intended,
            is_extended: self.intent.is_extended(KEY),
        };
        let change_on = |side| match side {
            Target if !is_overridden_on_target => Change::ConfigRemoved,
            Target if target.retention() < source.retention() => Change::RetentionShortened,
            Source if source.retention() < target.retention() => Change::RetentionShortened,
            Source | Target => Change::RetentionExtended,
        };
        let write = match self.rules {
            Rules::TableAlone => {
                compared.propose(agreed, change_on).writes_to().map(|to| (to, values.on(to.other()).clone()))
            }
            Rules::WithPermits => {
                let decision = compared.decide(agreed, change_on);
                decision.step.writes_to().map(|to| (to, decision.written().map(str::to_owned)))
            }
        };
        if let Some((to, value)) = write {
            agreed.acknowledge_write();
            self.on(to).retention_override = value.map(|value| value.parse().unwrap());
        }

        if respond(Change::RecordsDeleted, Source, phase) == Response::Follow {
            let retention_override = self.intent.for_expiry(KEY).map(|value| value.parse().unwrap());
            let retained_from = Cluster { retention_override, ..target }.retained_from();
            let before = match self.rules {
                Rules::TableAlone => source.log_start,
                Rules::WithPermits => {
                    let permit = self.intent.follow_deletion("views", 0, source.log_start, retained_from);
                    permit.and_then(|permit| permit.records()).map_or(0, |(_, before)| before)
                }
            };
            self.on(Target).log_start = target.log_start.max(before);
        }
    }
}

fn events() -> Vec<Event> {
    let mut events = vec![Event::Move, Event::Restart, Event::LoseState];
    for side in [Source, Target] {
        events.extend([1, DEFAULT_RETENTION, 30, 90].map(|retention| Event::SetRetention(side, retention)));
        events.extend([
            Event::RemoveOverride(side),
            Event::DeleteRecords(side, 1),
            Event::DeleteRecords(side, 3),
        ]);
    }
    events
}

/// The sequences whose last step removes records. Sequences that reach the same state are continued only once.
fn violations(start: World, steps: usize) -> Vec<Vec<(Event, Timing)>> {
    let mut seen = HashSet::new();
    let mut worlds = vec![(start, Vec::new())];
    let mut violations = Vec::new();
    for remaining in (0..steps).rev() {
        for (world, history) in std::mem::take(&mut worlds) {
            for event in events() {
                for timing in [Timing::ThenCompared, Timing::Unobserved] {
                    let mut next = world.clone();
                    let history = [history.as_slice(), &[(event, timing)]].concat();
                    if !next.step(event, timing) {
                        violations.push(history);
                    } else if remaining > 0 && seen.insert(format!("{next:?}")) {
                        worlds.push((next, history));
                    }
                }
            }
        }
    }
    violations
}

#[test]
fn no_sequence_from_a_new_link_removes_a_record_that_its_owner_keeps() {
    assert_eq!(violations(World::linked(Rules::WithPermits), STEPS).first(), None);
}

#[test]
fn no_sequence_after_the_cutover_removes_a_record_that_its_owner_keeps() {
    let mut world = World::linked(Rules::WithPermits);
    assert!(world.step(Event::Move, Timing::ThenCompared));
    assert_eq!(violations(world, STEPS).first(), None);
}

#[test]
fn the_search_finds_the_losses_of_a_link_that_only_applies_the_table() {
    let found = violations(World::linked(Rules::TableAlone), 3);
    for sequence in [
        [Event::Move, Event::DeleteRecords(Source, 3), Event::Move],
        [Event::Move, Event::SetRetention(Source, 1), Event::Move],
        [Event::Move, Event::SetRetention(Source, 1), Event::RemoveOverride(Target)],
    ] {
        assert!(found.contains(&sequence.map(|event| (event, Timing::ThenCompared)).into()), "{sequence:?}");
    }
}

#[test]
fn the_target_follows_the_active_source_also_after_a_rollback() {
    for moves in [0, 2] {
        for (event, log_start) in [(Event::SetRetention(Source, 1), 2), (Event::DeleteRecords(Source, 3), 3)]
        {
            let mut world = World::linked(Rules::WithPermits);
            for event in std::iter::repeat_n(Event::Move, moves).chain([Event::Restart, event]) {
                assert!(world.step(event, Timing::ThenCompared));
            }
            let [source, target] = &world.clusters;
            assert_eq!(
                (target.log_start, target.retention()),
                (log_start, source.retention()),
                "{moves} {event:?}"
            );
        }
    }
}
