//! Interrupts a step on an abort, or when the pause reaches `pause_max`. Steps after the record step are
//! never interrupted.

use std::time::Duration;

use towpath_linker_base::error::LinkerError;
use towpath_plans::transition::{Event, GroupState};

use super::Run;

/// Why a move no longer waits for a step.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Interrupt {
    /// A client aborted the operation, with this reason.
    Aborted(String),
    /// The pause has reached the group's `pause_max`.
    PauseTooLong(Duration),
}

/// Why a step returned no result.
#[derive(Debug)]
pub enum StepError {
    Interrupted(Interrupt),
    Failed(LinkerError),
}

impl From<LinkerError> for StepError {
    fn from(error: LinkerError) -> StepError {
        StepError::Failed(error)
    }
}

impl From<Interrupt> for StepError {
    fn from(interrupt: Interrupt) -> StepError {
        StepError::Interrupted(interrupt)
    }
}

impl Interrupt {
    pub fn event(&self) -> Event {
        match self {
            Interrupt::Aborted(reason) => Event::Abort { reason: reason.clone() },
            Interrupt::PauseTooLong(limit) => Event::StepFailed {
                reason: format!("the pause would have exceeded pause_max ({} ms)", limit.as_millis()),
            },
        }
    }
}

impl Run {
    /// The reason for which a client aborted the operation.
    pub fn aborted(&self) -> Option<String> {
        self.abort.as_ref()?.borrow().clone()
    }

    /// The current reason to interrupt a step in `state`, if there is one.
    pub fn interrupt(&self, state: GroupState) -> Option<Interrupt> {
        if !state.is_before_record() {
            return None;
        }
        let is_too_long = self.pause.deadline().is_some_and(|deadline| self.env.elapsed() >= deadline);
        let too_long = is_too_long.then_some(Interrupt::PauseTooLong(self.pause.max()));
        self.aborted().map(Interrupt::Aborted).or(too_long)
    }

    /// Resolves when [`Run::interrupt`] has a reason. The future does not borrow the run, so the step can.
    pub fn interrupted(&self, state: GroupState) -> impl Future<Output = Interrupt> + Send + use<> {
        let before_record = state.is_before_record();
        let (env, abort, pause_max) = (self.env.clone(), self.abort.clone(), self.pause.max());
        let deadline = if before_record { self.pause.deadline() } else { None };
        async move {
            let aborted = async {
                if before_record && let Some(mut abort) = abort {
                    let reason = abort.wait_for(Option::is_some).await.map(|reason| reason.clone());
                    if let Ok(reason) = reason {
                        return reason.unwrap_or_default();
                    }
                }
                std::future::pending().await
            };
            let over = async {
                match deadline {
                    Some(deadline) => env.sleep(deadline.saturating_sub(env.elapsed())).await,
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                reason = aborted => Interrupt::Aborted(reason),
                () = over => Interrupt::PauseTooLong(pause_max),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use towpath_env::Env;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_pause_counts_from_the_first_eviction_and_only_before_the_record_step() {
        let env = Env::seeded(1, 0);
        let mut run = Run::new(&env, "ranker", Duration::from_secs(5));
        assert_eq!(run.interrupt(GroupState::Draining), None);
        run.pause.begin();
        env.sleep(Duration::from_secs(3)).await;
        run.pause.begin();
        let waiting = run.interrupted(GroupState::Draining);
        assert_eq!(run.interrupt(GroupState::Draining), None);
        assert_eq!(waiting.await, Interrupt::PauseTooLong(Duration::from_secs(5)));
        assert_eq!(env.elapsed(), Duration::from_secs(5));
        assert!(run.interrupt(GroupState::Draining).is_some());
        assert_eq!(run.interrupt(GroupState::Recorded), None);
        run.pause.opened();
        assert_eq!((run.pause.possible_ms(), run.pause.delivered_ms()), (Some(5_000), None));
    }
}
