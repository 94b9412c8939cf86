//! The broker's background tasks. If one panics, the broker must stop: nothing would be uploaded any more, or
//! no timer would fire. What it acknowledged is safe in its WAL.

use std::time::Duration;

use futures::future::BoxFuture;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use towpath_env::Problem;
use towpath_env::panic::{FirstPanic, caught};

#[cfg(test)]
thread_local! {
    /// Set by a simulation, which could not replay the timing of other threads.
    pub(crate) static HAS_ONE_THREAD: std::cell::Cell<bool> = const { std::cell::Cell::new(false) };
}

/// Runs a long computation on a thread that may block.
pub(crate) fn compute<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> tokio::task::JoinHandle<T> {
    #[cfg(test)]
    if HAS_ONE_THREAD.get() {
        return tokio::spawn(async move { work() });
    }
    towpath_env::simulation::spawn_blocking(work)
}

/// A background task ended in a panic.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{}", self.problem())]
pub struct Panicked {
    /// Which task.
    pub task: &'static str,
    /// The panic's message.
    pub why: String,
}

impl Panicked {
    /// What failed, and what to do about it.
    pub fn problem(&self) -> Problem {
        let Panicked { task, why } = self;
        Problem::new(
            format!("bug: {task} panicked: {why}"),
            "restart the broker, and report this as a bug with its log",
        )
    }
}

/// Background tasks with one owner. Cheap to clone.
#[derive(Clone)]
pub struct Background {
    tasks: TaskTracker,
    panicked: FirstPanic<Panicked>,
}

impl Background {
    /// No task yet.
    pub fn new() -> Background {
        Background { tasks: TaskTracker::new(), panicked: FirstPanic::new() }
    }

    /// Runs a task; `name` is reported if it panics.
    pub fn spawn(&self, name: &'static str, task: impl Future<Output = ()> + Send + 'static) {
        // The compiler generates Tokio's task machinery for each type of future, so all tasks get the same
        // type.
        let task: BoxFuture<'static, ()> = Box::pin(task);
        self.supervise(name, task);
    }

    /// As [`Background::spawn`], but drops the task when `stop` is cancelled.
    pub fn spawn_until(&self, name: &'static str, stop: CancellationToken, task: BoxFuture<'static, ()>) {
        self.supervise(name, async move {
            stop.run_until_cancelled(task).await;
        });
    }

    fn supervise(&self, name: &'static str, task: impl Future<Output = ()> + Send + 'static) {
        let panicked = self.panicked.clone();
        self.tasks.spawn(async move {
            // Unwind safety: no task sees what it left half done, because the broker stops.
            if let Err(why) = caught(task).await {
                let panic = Panicked { task: name, why };
                tracing::error!("{panic}");
                panicked.report(panic);
            }
        });
    }

    /// Resolves when a task has panicked; never, while none has.
    pub async fn panicked(&self) -> Panicked {
        self.panicked.reported().await
    }

    /// Waits until every task has ended; stopping them is the caller's part.
    pub async fn ended(&self) {
        self.tasks.close();
        self.tasks.wait().await;
    }
}

/// As `tokio::time::timeout`, but a freeze of this process uses at most one step of the limit. An ordinary timeout
/// would expire at the end of a freeze, before `work` has had a chance to continue. `None`: the limit has passed.
pub async fn timeout_while_running<T>(limit: Duration, work: impl Future<Output = T>) -> Option<T> {
    const STEP: Duration = Duration::from_millis(250);
    let mut work = std::pin::pin!(work);
    let mut remaining = limit;
    loop {
        let step = remaining.min(STEP);
        if let Ok(output) = tokio::time::timeout(step, &mut work).await {
            return Some(output);
        }
        remaining -= step;
        if remaining.is_zero() {
            return None;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_first_panic_is_reported_and_the_other_tasks_go_on() {
        let background = Background::new();
        let (done, told) = tokio::sync::oneshot::channel();
        background.spawn("the uploader", async { panic!("{} bytes missing", 7) });
        assert_eq!(background.panicked().await.why, "7 bytes missing");
        background.spawn("another", async { panic!("too late") });
        background.spawn("a third", async move { done.send(()).unwrap() });
        told.await.unwrap();
        background.ended().await;
        let told = background.panicked().await.to_string();
        assert!(told.starts_with("bug: the uploader panicked: 7 bytes missing; fix: "), "{told}");
    }
}
