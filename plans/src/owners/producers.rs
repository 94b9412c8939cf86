//! The answer for the owners of a topic's producers. Kafka does not list producers, so only their writes show them.

use super::{Decision, Family, NO_PRODUCER_SEEN, Phase};
use crate::Side;
use crate::gates::QUIET_MS_MIN;
use crate::model::format_rounded;
use crate::transition::MoveKind;

/// The state of a family's producer cutover.
#[derive(Clone, Copy, Debug)]
pub struct Producers {
    /// The cluster that stores new records first.
    pub side: Side,
    pub is_moving: bool,
    pub is_rolled_back: bool,
    /// A move that a person has armed, other than a migration.
    pub armed: Option<MoveKind>,
}

impl Producers {
    pub fn on(side: Side) -> Producers {
        Producers { side, is_moving: false, is_rolled_back: false, armed: None }
    }
}

/// The writes of applications to a topic, by the cluster that they connect to.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Topic {
    pub name: String,
    /// Whether the topic has been watched for the last minute.
    pub is_observed: bool,
    /// A write to the target would end the filling, so that the offsets differ.
    pub is_filling: bool,
    /// Whether the gate `direct-writers` has found a direct write, which may precede the observation.
    pub has_direct_writes: bool,
    pub last_source_write_ms: Option<i64>,
    pub last_target_write_ms: Option<i64>,
}

impl Topic {
    pub(super) fn decide(&self, family: &Family) -> Decision {
        let (source, target) = (&family.plan.source, &family.plan.target);
        let producers = family.producers;
        if producers.is_moving {
            return Decision::wait(producers.side, "the producers are moving right now");
        }
        if producers.side == Side::Target {
            if producers.armed == Some(MoveKind::Rollback) {
                return Decision::wait(
                    Side::Target,
                    "a rollback of the producers is armed, and they are redeployed after it",
                );
            }
            if let Some(obstacle) = &family.target_obstacle {
                return Decision::wait(Side::Target, format!("producers may be unable to write: {obstacle}"));
            }
            if family.is_source_unreachable {
                return Decision::redeploy(
                    Side::Target,
                    format!("any producer on {source} has stopped, because that cluster cannot be reached"),
                );
            }
            // The consumers on the source would not receive the records of a redeployed producer.
            if let Some(obstacle) = &family.link_obstacle {
                return Decision::wait(Side::Target, obstacle);
            }
            if self.is_filling {
                return Decision::wait(
                    Side::Target,
                    format!(
                        "the topic is being filled on {target}, and a write would make its offsets differ"
                    ),
                );
            }
            return self.progress(family, Side::Target);
        }
        if producers.is_rolled_back && producers.armed != Some(MoveKind::Cutover) {
            if self.last_target_write_ms > self.last_source_write_ms
                || self.is_written_on(Side::Target, family)
            {
                let reason = format!("the producers were rolled back, and one has written to {target}");
                return Decision::redeploy(Side::Source, reason);
            }
            let reason = format!(
                "the producers were rolled back, and stay on {source} until the migration lead repeats their cutover"
            );
            return Decision::wait(Side::Source, reason);
        }
        if !family.forwards_producers {
            let early = self.is_written_on(Side::Target, family).then(|| {
                format!("a producer already writes to {target}, and the consumers on {source} lack its records until then")
            });
            return Decision::wait(Side::Source, "producers are redeployed after the producer cutover")
                .noting(early);
        }
        if let Some(obstacle) = &family.target_obstacle
            && self.last_target_write_ms.is_some()
        {
            let reason = format!(
                "the producers on {target} may be unable to write: {obstacle}; to resume at once, use bootstrap.servers={}",
                family.source_bootstrap
            );
            return Decision::wait(Side::Source, reason);
        }
        match family.obstacle() {
            Some(obstacle) => Decision::wait(Side::Source, obstacle),
            None => self.progress(family, Side::Source),
        }
    }

    fn is_written_on(&self, side: Side, family: &Family) -> bool {
        let last_ms =
            if side == Side::Source { self.last_source_write_ms } else { self.last_target_write_ms };
        last_ms.is_some_and(|at_ms| family.now_ms - at_ms < QUIET_MS_MIN)
    }

    /// The producers may use the target. `origin` is the cluster that stores new records first.
    fn progress(&self, family: &Family, origin: Side) -> Decision {
        let (source, target) = (&family.plan.source, &family.plan.target);
        let redeploy =
            |reason: String| Decision::redeploy(Side::Target, reason).noting(family.caution.as_ref());
        if self.is_written_on(Side::Source, family) {
            let has_arrived = self.last_target_write_ms > self.last_source_write_ms;
            let arrived = has_arrived
                .then(|| format!("one writes to {target} now, so this may end without a further redeploy"));
            return redeploy(format!("a producer has written to {source} in the last minute"))
                .noting(arrived);
        }
        let is_completed = matches!(family.phase, Phase::Completed { .. });
        let age = |at_ms: i64| format_rounded((family.now_ms - at_ms).max(0).unsigned_abs());
        match (self.last_source_write_ms, self.last_target_write_ms) {
            (Some(at_ms), _) if is_completed => {
                redeploy(format!("a producer wrote to {source} {} ago", age(at_ms)))
            }
            (Some(at_ms), on_target) if on_target < Some(at_ms) => redeploy(format!(
                "a producer wrote to {source} {} ago, and none has been seen on {target} since",
                age(at_ms)
            )),
            (_, on_target) if !self.is_observed => {
                let arrived = on_target.map(|_| format!("a producer writes to {target}"));
                Decision::wait(origin, "the topic has not been observed for a minute yet").noting(arrived)
            }
            (Some(at_ms), _) => Decision::done(
                Side::Target,
                format!(
                    "a producer writes to {target}, and the last write to {source} was {} ago",
                    age(at_ms)
                ),
            ),
            (None, None) if self.has_direct_writes => redeploy(format!(
                "a producer wrote to {source} earlier, and none has been seen on {target} since"
            )),
            (None, Some(_)) if self.has_direct_writes => Decision::done(
                Side::Target,
                format!(
                    "a producer writes to {target}; one that wrote to {source} earlier has not written there again"
                ),
            ),
            (None, Some(_)) => Decision::done(
                Side::Target,
                format!("a producer writes to {target}, and none has been seen on {source}"),
            ),
            (None, None) if is_completed => {
                Decision::done(Side::Target, format!("no producer is known to write to {source}"))
            }
            (None, None) => Decision::done(Side::Target, NO_PRODUCER_SEEN),
        }
    }
}
