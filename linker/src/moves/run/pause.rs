//! Measures for how long a move keeps a group from consuming.

use std::time::Duration;

use towpath_env::Env;

use crate::groups::holder::ReadOn;

/// When delivery stopped on one side and began on the other, on the monotonic clock.
pub struct Pause {
    env: Env,
    /// The group's `pause_max`.
    max: Duration,
    /// From this time on, nothing could be committed on the side that the group leaves.
    left: Option<Duration>,
    /// From this time on, the other side may deliver.
    opened: Option<Duration>,
    /// The first sign of life on the other side.
    delivered: Option<Duration>,
    /// The longest pause of this run that ended on the side where it began. It counts if the last pause is shorter.
    earlier_ms: u64,
}

impl Pause {
    pub(super) fn new(env: &Env, max: Duration) -> Pause {
        Pause { env: env.clone(), max, left: None, opened: None, delivered: None, earlier_ms: 0 }
    }

    /// From now on no member commits on the side that the group leaves.
    pub fn begin(&mut self) {
        self.left.get_or_insert(self.env.elapsed());
    }

    /// For a move that resumes after a crash: the pause began at `began_ms` since the epoch, unless this run saw it begin.
    pub fn began_at(&mut self, began_ms: i64) {
        let ago = Duration::from_millis(u64::try_from(self.env.now_ms() - began_ms).unwrap_or(0));
        self.left = self.left.or(self.env.elapsed().checked_sub(ago));
    }

    /// The group is still consuming on the side that it was to leave.
    pub fn discard(&mut self) {
        self.left = None;
    }

    /// Excludes the time in which the members consumed again. Returns the length of the pause that this ended, if any.
    pub(super) fn restart(&mut self, ReadOn { from, until }: ReadOn) -> Option<u64> {
        let left = self.left?;
        self.left = Some(left.max(until));
        let paused_ms = (left < from).then(|| (from - left).as_millis() as u64)?;
        self.earlier_ms = self.earlier_ms.max(paused_ms);
        Some(paused_ms)
    }

    /// From now on the other side may deliver.
    pub fn opened(&mut self) {
        self.opened.get_or_insert(self.env.elapsed());
    }

    /// The other side shows a first sign of life.
    pub fn delivered(&mut self) {
        self.delivered.get_or_insert(self.env.elapsed());
    }

    pub(super) fn max(&self) -> Duration {
        self.max
    }

    /// When the pause becomes too long, on the monotonic clock.
    pub(super) fn deadline(&self) -> Option<Duration> {
        self.left?.checked_add(self.max)
    }

    /// From the last possible delivery on one side to the first possible delivery on the other.
    pub fn possible_ms(&self) -> Option<u64> {
        between(self.left?, self.opened?).max(Some(self.earlier_ms))
    }

    /// From the last possible delivery on one side to the first sign of life on the other.
    pub fn delivered_ms(&self) -> Option<u64> {
        between(self.left?, self.delivered?).max(Some(self.earlier_ms))
    }
}

fn between(from: Duration, to: Duration) -> Option<u64> {
    u64::try_from(to.saturating_sub(from).as_millis()).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_pause_starts_again_when_members_consumed_during_it() {
        let (env, seconds) = (Env::seeded(1, 0), Duration::from_secs);
        let mut pause = Pause::new(&env, seconds(5));
        env.sleep(seconds(10)).await;
        pause.begin();
        assert_eq!(pause.restart(ReadOn { from: seconds(2), until: seconds(3) }), None);
        assert_eq!(pause.deadline(), Some(seconds(15)));
        assert_eq!(pause.restart(ReadOn { from: seconds(13), until: seconds(13) }), Some(3_000));
        assert_eq!(pause.deadline(), Some(seconds(18)));
        pause.restart(ReadOn { from: seconds(13), until: seconds(17) });
        assert_eq!(pause.deadline(), Some(seconds(22)));
        env.sleep(seconds(8)).await;
        pause.opened();
        assert_eq!(pause.possible_ms(), Some(3_000), "the longer of both");
    }
}
