//! Synchronizes a joint move, in which the producers move while the family's applications are stopped.
//!
//! 1. The producers and all groups pass their gates.
//! 2. Each group stops, drains its input and output, and reports its final offsets.
//! 3. The producers move. Their journal entry contains those offsets.
//! 4. Each group records its offsets and resumes on the other side, or is undone if the producers did not
//!    move.
//!
//! Step 3 decides for all groups, also after a crash (`ProducersMove::decided`). So no application resumes on
//! a side that would reject its transactions, or whose changelogs the link still writes.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{Barrier, mpsc};
use tokio_util::sync::{CancellationToken, DropGuard};
use towpath_env::Env;
use towpath_linker_base::error::LinkerError;
use towpath_plans::transition::StoppedGroup;

/// The producers' end of a joint move. Dropping it lets the groups continue as the journal says.
pub struct Coordinator {
    groups: usize,
    gates: Arc<Barrier>,
    stopped: mpsc::Receiver<(StoppedGroup, Duration)>,
    group_left: CancellationToken,
    _ended: DropGuard,
}

/// One group's end of a joint move. Dropping it before the group has stopped cancels the move.
pub struct Participant {
    gates: Arc<Barrier>,
    stopped: mpsc::Sender<(StoppedGroup, Duration)>,
    ended: CancellationToken,
    _left: DropGuard,
}

/// The groups that wait for the producers to move.
#[derive(Default)]
pub(super) struct Stopped {
    pub groups: Vec<StoppedGroup>,
    /// When the first of them reaches its `pause_max`, on the monotonic clock.
    deadline: Option<Duration>,
}

impl Stopped {
    /// How much longer the groups may wait.
    pub fn remaining(&self, env: &Env) -> Option<Duration> {
        self.deadline.map(|deadline| deadline.saturating_sub(env.elapsed()))
    }
}

impl Coordinator {
    /// Both ends of a move with this many groups.
    pub fn new(groups: usize) -> (Coordinator, Vec<Participant>) {
        let gates = Arc::new(Barrier::new(groups + 1));
        let (report, stopped) = mpsc::channel(groups.max(1));
        let (ended, group_left) = (CancellationToken::new(), CancellationToken::new());
        let participant = |_| Participant {
            gates: gates.clone(),
            stopped: report.clone(),
            ended: ended.clone(),
            _left: group_left.clone().drop_guard(),
        };
        let participants = (0..groups).map(participant).collect();
        (Coordinator { groups, gates, stopped, group_left, _ended: ended.drop_guard() }, participants)
    }

    /// Lets the groups stop, and waits for all of them. `None` if one has failed, or has waited for its whole
    /// `pause_max`.
    pub(super) async fn stop_groups(&mut self, env: &Env) -> Option<Stopped> {
        let stopping = async {
            self.gates.wait().await;
            let mut all = Stopped::default();
            while all.groups.len() < self.groups {
                let (group, deadline) = match all.remaining(env) {
                    Some(remaining) => tokio::time::timeout(remaining, self.stopped.recv()).await.ok()??,
                    None => self.stopped.recv().await?,
                };
                all.groups.push(group);
                all.deadline = Some(all.deadline.map_or(deadline, |earlier| earlier.min(deadline)));
            }
            Some(all)
        };
        self.group_left.run_until_cancelled(stopping).await.flatten()
    }
}

impl Participant {
    /// Reports that the group's gates have passed, and waits for all other gates.
    ///
    /// # Errors
    /// Another part of the move is blocked.
    pub(crate) async fn ready(&self) -> Result<(), LinkerError> {
        self.ended.run_until_cancelled(self.gates.wait()).await.map(drop).ok_or_else(|| {
            LinkerError::refused(
                "the producers or another application of the family cannot move",
                "resolve the error in the earlier steps, then run the command again",
            )
        })
    }

    /// Reports the final offsets, and waits until the producers' move has ended, however it ends.
    pub(crate) async fn stopped(&self, group: StoppedGroup, deadline: Duration) {
        drop(self.stopped.send((group, deadline)).await);
        self.ended.cancelled().await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_producers_move_only_if_every_group_stops_before_the_first_deadline() {
        // The second group stops after this many seconds, or fails.
        for (delay_s, expected) in [(Some(4), Some(2)), (Some(6), None), (None, None)] {
            let env = &Env::seeded(1, 0);
            let (mut coordinator, mut groups) = Coordinator::new(2);
            let group = async |joint: Participant, delay_s: Option<u64>| {
                joint.ready().await.ok()?;
                env.sleep(Duration::from_secs(delay_s?)).await;
                let stopped = StoppedGroup { group: "g".into(), attempt: 1, finals: Vec::new() };
                joint.stopped(stopped, env.elapsed() + Duration::from_secs(5)).await;
                Some(())
            };
            let producers = async move { coordinator.stop_groups(env).await.map(|all| all.groups.len()) };
            let (stopped, ..) =
                tokio::join!(producers, group(groups.remove(0), Some(0)), group(groups.remove(0), delay_s));
            assert_eq!(stopped, expected);
        }
    }
}
