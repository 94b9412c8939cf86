//! Limits the work that the armed moves between two clusters do at the same time. Thousands of them can become
//! ready together, and their moves would then slow each other down until they exceed `pause_max`.
//! For the same reason, fewer moves begin while the latest ones were slow.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use futures::future::BoxFuture;
use tokio::sync::{Mutex, Semaphore, SemaphorePermit};
use towpath_env::Env;

use super::waves::AT_ONCE_MAX;
use crate::moves::Load;
use crate::supervisor::overload::Overload;

/// The limit for each kind of work except moves.
const CHECKS_MAX: usize = 32;
/// Work that takes longer is waiting for something, such as a backlog or an unavailable cluster. It continues
/// without its slot, so that it does not block other families. During an overload it keeps the slot, because
/// more work would only make it slower.
const SLOT_TIMEOUT: Duration = Duration::from_secs(10);
/// During an overload, queued work takes this many slots, so that few applications are paused at a time.
const OVERLOAD_WEIGHT: u32 = 8;
/// Even if moves are slow for another reason than their number, four of them run at a time.
const WEIGHT_MAX: u32 = AT_ONCE_MAX as u32 / 4;

/// Each kind of work has its own queue, so that a group that is ready waits only for other such groups.
pub(super) struct Pacing {
    pub comparisons: Slots,
    /// The gates of groups that still wait for their members.
    pub previews: Slots,
    pub group_gates: Slots,
    pub group_moves: Slots,
    pub producer_gates: Slots,
    pub producer_moves: Slots,
}

impl Pacing {
    pub fn new(env: &Env, overload: &Arc<Overload>) -> Pacing {
        Pacing {
            comparisons: Slots::new(env, overload, CHECKS_MAX),
            previews: Slots::new(env, overload, CHECKS_MAX),
            group_gates: Slots::new(env, overload, CHECKS_MAX),
            group_moves: Slots::new(env, overload, AT_ONCE_MAX),
            producer_gates: Slots::new(env, overload, CHECKS_MAX),
            producer_moves: Slots::new(env, overload, AT_ONCE_MAX),
        }
    }
}

pub(super) struct Slots {
    env: Env,
    overload: Arc<Overload>,
    free: Semaphore,
    /// Locked by the head of the queue, so that its weight depends on the load at its turn.
    head: Mutex<()>,
    /// The slots that the next move takes, as of the latest pauses.
    weight: AtomicU32,
}

pub(super) struct Slot<'a> {
    slots: &'a Slots,
    weight: u32,
    permit: Option<SemaphorePermit<'a>>,
}

impl Slots {
    pub fn new(env: &Env, overload: &Arc<Overload>, count: usize) -> Slots {
        Slots {
            env: env.clone(),
            overload: overload.clone(),
            free: Semaphore::new(count),
            head: Mutex::new(()),
            weight: AtomicU32::new(1),
        }
    }

    /// For the moves that follow a few first ones, of which the slowest had this load.
    pub fn after_first_moves(env: &Env, load: Option<Load>) -> Slots {
        let weight = match load {
            Some(Load::Light) | None => 1,
            Some(Load::Moderate) => WEIGHT_MAX / 4,
            Some(Load::Heavy) => WEIGHT_MAX,
        };
        Slots { weight: AtomicU32::new(weight), ..Slots::new(env, &Arc::default(), AT_ONCE_MAX) }
    }

    pub async fn acquire(&self) -> Slot<'_> {
        let _head = self.head.lock().await;
        let least = if self.overload.is_active() { OVERLOAD_WEIGHT } else { 1 };
        let weight = self.weight.load(Ordering::Relaxed).max(least);
        // Only a closed semaphore returns an error.
        Slot { slots: self, weight, permit: self.free.acquire_many(weight).await.ok() }
    }

    /// For work that must not wait for other families. It occupies a slot only if one is free.
    pub fn skip_queue(&self) -> Slot<'_> {
        Slot { slots: self, weight: 1, permit: self.free.try_acquire().ok() }
    }

    pub fn try_acquire(&self) -> Option<Slot<'_>> {
        let permit = self.free.try_acquire().ok()?;
        Some(Slot { slots: self, weight: 1, permit: Some(permit) })
    }
}

impl Slot<'_> {
    pub async fn run<T>(&mut self, mut work: BoxFuture<'_, T>) -> T {
        loop {
            tokio::select! {
                biased;
                result = &mut work => return result,
                () = self.slots.env.sleep(SLOT_TIMEOUT) => {}
            }
            if !self.slots.overload.is_active() {
                break;
            }
        }
        self.permit = None;
        work.await
    }

    /// Halves the number of concurrent moves after a slow one, and doubles it after a fast one. Each change starts
    /// from the weight of this move, so the moves that began together cause only one.
    pub fn release(self, load: Option<Load>) {
        let weight = &self.slots.weight;
        match load {
            Some(Load::Heavy) => drop(weight.fetch_max(WEIGHT_MAX.min(2 * self.weight), Ordering::Relaxed)),
            Some(Load::Light) if self.weight >= weight.load(Ordering::Relaxed) => {
                weight.fetch_min(self.weight.div_ceil(2), Ordering::Relaxed);
            }
            Some(Load::Light | Load::Moderate) | None => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;
    use futures::future::join_all;

    use super::*;

    /// The seconds at which three jobs end, if they share `slots`.
    async fn end_times(job_s: u64, slots: usize, overload: Overload) -> Vec<u64> {
        let env = Env::seeded(1, 0);
        let slots = Slots::new(&env, &Arc::new(overload), slots);
        let job = || async {
            slots.acquire().await.run(Box::pin(env.sleep(Duration::from_secs(job_s)))).await;
            env.elapsed().as_secs()
        };
        join_all([job(), job(), job()]).await
    }

    #[tokio::test(start_paused = true)]
    async fn work_waits_for_a_slot_and_slow_work_continues_without_one() {
        assert_eq!(end_times(1, 2, Overload::default()).await, [1, 1, 2]);
        assert_eq!(end_times(100, 2, Overload::default()).await, [100, 100, 110]);
    }

    #[tokio::test(start_paused = true)]
    async fn an_overloaded_service_starts_less_work_and_waits_for_slow_work() {
        assert_eq!(end_times(100, 16, Overload::active()).await, [100, 100, 200]);
    }

    #[tokio::test(start_paused = true)]
    async fn slow_moves_halve_the_next_wave_and_fast_moves_double_it() {
        use Load::{Heavy, Light, Moderate};
        let slots = Slots::new(&Env::seeded(1, 0), &Arc::default(), AT_ONCE_MAX);
        let mut sizes = Vec::new();
        for load in [Heavy, Heavy, Moderate, Heavy, Heavy, Heavy, Light, Light, Moderate] {
            let wave = Vec::from_iter(std::iter::from_fn(|| {
                tokio::task::unconstrained(slots.acquire()).now_or_never()
            }));
            sizes.push(wave.len());
            wave.into_iter().for_each(|slot| slot.release(Some(load)));
        }
        assert_eq!(sizes, [64, 32, 16, 16, 8, 4, 4, 8, 16]);
    }

    #[tokio::test(start_paused = true)]
    async fn the_load_of_the_first_moves_limits_the_next_ones() {
        for (load, size) in [(Load::Light, 64), (Load::Moderate, 16), (Load::Heavy, 4)] {
            let slots = Slots::after_first_moves(&Env::seeded(1, 0), Some(load));
            let next = || tokio::task::unconstrained(slots.acquire()).now_or_never();
            assert_eq!(Vec::from_iter(std::iter::from_fn(next)).len(), size);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_fast_move_during_an_overload_does_not_limit_later_moves() {
        let slots = Slots::new(&Env::seeded(1, 0), &Arc::new(Overload::active()), AT_ONCE_MAX);
        slots.acquire().await.release(Some(Load::Light));
        assert_eq!(slots.weight.load(Ordering::Relaxed), 1);
    }

    #[tokio::test(start_paused = true)]
    async fn an_overload_also_paces_the_work_that_is_already_queued() {
        let env = Env::seeded(1, 0);
        let overload = Arc::new(Overload::default());
        let slots = Slots::new(&env, &overload, 8);
        let job = || async {
            slots.acquire().await.run(Box::pin(env.sleep(Duration::from_secs(1)))).await;
            overload.activate();
            env.elapsed().as_secs()
        };
        let end_times = join_all((0..12).map(|_| job())).await;
        assert_eq!(end_times[8..], [2, 3, 4, 5]);
    }
}
