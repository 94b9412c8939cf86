//! Tasks that can be stopped: they are signalled first, and dropped at their next await when the grace period
//! ends. Dropping a task has the effect of a crash there: its work resumes from the journal. A panic is
//! reported, because the service must then stop as if it had crashed.

use std::time::Duration;

use futures::future::BoxFuture;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use towpath_env::Env;
use towpath_env::panic::{FirstPanic, caught};

/// How long tasks may take to end by themselves. What they wait for may be a cluster that does not answer.
pub const GRACE_PERIOD: Duration = Duration::from_secs(5);

/// The tasks of a service, or of one family of it.
#[derive(Clone)]
pub struct Tasks {
    stop: CancellationToken,
    cut: CancellationToken,
    tracker: TaskTracker,
    panicked: FirstPanic<String>,
}

impl Tasks {
    /// No task yet.
    pub fn new() -> Tasks {
        Tasks {
            stop: CancellationToken::new(),
            cut: CancellationToken::new(),
            tracker: TaskTracker::new(),
            panicked: FirstPanic::new(),
        }
    }

    /// Tasks that can be ended alone, and end with these at the latest.
    pub fn child(&self) -> Tasks {
        Tasks {
            stop: self.stop.child_token(),
            cut: self.cut.child_token(),
            tracker: TaskTracker::new(),
            panicked: self.panicked.clone(),
        }
    }

    /// Cancelled when they are asked to end.
    pub fn stop(&self) -> &CancellationToken {
        &self.stop
    }

    /// Adds a task.
    pub fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        self.spawn_or(task, || ());
    }

    /// Resolves when one of these tasks, or of their children, has panicked, with the panic's message.
    pub async fn panicked(&self) -> String {
        self.panicked.reported().await
    }

    /// Adds a task; when it is dropped half-way, or panics, `cut_short` follows.
    pub fn spawn_or(
        &self,
        task: impl Future<Output = ()> + Send + 'static,
        cut_short: impl FnOnce() + Send + 'static,
    ) {
        self.supervise(Box::pin(task), Box::new(cut_short));
    }

    /// The compiler generates Tokio's task machinery for each type of future, so all tasks get the same type.
    fn supervise(&self, task: BoxFuture<'static, ()>, cut_short: Box<dyn FnOnce() + Send>) {
        let (cut, panicked) = (self.cut.clone(), self.panicked.clone());
        self.tracker.spawn(async move {
            tokio::select! {
                biased;
                () = cut.cancelled() => cut_short(),
                ended = caught(task) => if let Err(why) = ended {
                    tracing::error!(why, "a task of the linking service panicked");
                    panicked.report(why);
                    cut_short();
                }
            }
        });
    }

    /// Asks all to end, and drops those that still run after `grace_period`.
    pub async fn end(&self, env: &Env, grace_period: Duration) {
        self.stop.cancel();
        self.tracker.close();
        tokio::select! {
            biased;
            () = self.tracker.wait() => return,
            () = env.sleep(grace_period) => {}
        }
        self.cut.cancel();
        self.tracker.wait().await;
    }

    /// Drops all at once.
    pub fn cut(&self) {
        self.stop.cancel();
        self.cut.cancel();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_task_that_does_not_end_when_asked_is_dropped_after_the_grace_period() {
        let env = Env::seeded(1, 0);
        let service = Tasks::new();
        let family = service.child();
        let (sender, mut receiver) = tokio::sync::mpsc::unbounded_channel();
        let stop = family.stop().clone();
        let willing = sender.clone();
        family.spawn_or(
            async move {
                stop.cancelled().await;
                willing.send("ended by itself").unwrap();
            },
            || panic!("it was not dropped"),
        );
        family.spawn_or(std::future::pending(), move || sender.send("dropped").unwrap());
        family.end(&env, GRACE_PERIOD).await;
        assert_eq!(
            (receiver.recv().await, receiver.recv().await),
            (Some("ended by itself"), Some("dropped"))
        );
        assert_eq!(env.elapsed(), GRACE_PERIOD);
        // The other families' tasks continue.
        assert!(!service.stop().is_cancelled());
    }

    #[tokio::test(start_paused = true)]
    async fn a_panic_of_any_familys_task_is_reported_to_the_service() {
        let service = Tasks::new();
        let family = service.child();
        let (sender, receiver) = tokio::sync::oneshot::channel();
        family.spawn_or(async { panic!("on purpose") }, move || sender.send(()).unwrap());
        assert_eq!(service.panicked().await, "on purpose");
        receiver.await.unwrap();
    }

    #[tokio::test(start_paused = true)]
    async fn cutting_drops_the_tasks_of_every_family_at_once() {
        let env = Env::seeded(1, 0);
        let service = Tasks::new();
        let family = service.child();
        family.spawn(std::future::pending());
        service.cut();
        family.end(&env, GRACE_PERIOD).await;
        assert_eq!(env.elapsed(), Duration::ZERO);
    }
}
