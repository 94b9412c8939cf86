//! A thread pool of lower priority for bulk work: uploads, merging, compaction, and consumers that lag far
//! behind. The operating system schedules its threads after those that serve clients, so that copying
//! megabytes does not delay an acknowledgement.

use std::future::poll_fn;
use std::panic::resume_unwind;
use std::pin::pin;
use std::sync::Arc;
use std::{io, thread};

use rustix::process::{getpriority_process, setpriority_process};
use rustix::thread::gettid;
use tokio::runtime::{Builder, Handle, Runtime};
use tokio::task::JoinError;
use tokio_util::task::AbortOnDropHandle;

use crate::simulation::spawn_blocking;

/// Nice value of the pool's threads. Next to a thread that serves clients, each still gets a tenth of a busy
/// processor.
const NICE: i32 = 10;

/// The pool for bulk work. Cheap to clone; its threads end when the last clone is dropped, including clones
/// that its own tasks hold.
#[derive(Clone, Default)]
pub struct Bulk {
    /// `None`: bulk work runs on the caller's runtime.
    threads: Option<Arc<Threads>>,
}

struct Threads {
    runtime: Option<Runtime>,
    handle: Handle,
}

impl Bulk {
    /// Starts one worker thread per processor, and more on demand for blocking work.
    pub(crate) fn start() -> io::Result<Bulk> {
        let runtime = Builder::new_multi_thread()
            .worker_threads(thread::available_parallelism()?.get())
            .thread_name("towpath-bulk")
            .on_thread_start(lower_priority)
            .enable_all()
            .build()?;
        let handle = runtime.handle().clone();
        Ok(Bulk { threads: Some(Arc::new(Threads { runtime: Some(runtime), handle })) })
    }

    /// Runs blocking work; dropping the future does not stop it.
    ///
    /// # Errors
    /// The work panicked, or the pool is shutting down.
    pub async fn run_blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, JoinError> {
        match &self.threads {
            Some(threads) => threads.handle.spawn_blocking(work).await,
            None => spawn_blocking(work).await,
        }
    }

    /// Polls `work` on the caller's thread, within the pool's runtime context: what a library passes to
    /// `spawn_blocking` then runs in the pool.
    pub async fn enter<T>(&self, work: impl Future<Output = T>) -> T {
        let mut work = pin!(work);
        poll_fn(|context| {
            let _entered = self.threads.as_ref().map(|threads| threads.handle.enter());
            work.as_mut().poll(context)
        })
        .await
    }

    /// Polls `work` in the pool, within the caller's runtime context: its computation runs at the pool's
    /// priority, while the tasks and sockets that it creates, such as pooled HTTP connections, belong to the
    /// caller's runtime.
    pub async fn offload<T: Send + 'static>(&self, work: impl Future<Output = T> + Send + 'static) -> T {
        let (caller, mut work) = (Handle::current(), Box::pin(work));
        self.run(poll_fn(move |context| {
            let _entered = caller.enter();
            work.as_mut().poll(context)
        }))
        .await
    }

    /// Runs `work` in the pool; dropping the future cancels it. A panic resumes in the caller.
    pub async fn run<T: Send + 'static>(&self, work: impl Future<Output = T> + Send + 'static) -> T {
        let Some(threads) = &self.threads else { return work.await };
        match AbortOnDropHandle::new(threads.handle.spawn(work)).await {
            Ok(done) => done,
            Err(ended) => match ended.try_into_panic() {
                Ok(panic) => resume_unwind(panic),
                // Cancelled: the pool is shutting down, and its callers with it.
                Err(_) => std::future::pending().await,
            },
        }
    }
}

impl Drop for Threads {
    fn drop(&mut self) {
        // Does not wait for the threads: this may run on one of them.
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}

/// Linux has a nice value per thread. Where it cannot be set, bulk work competes with everything else.
fn lower_priority() {
    let lowered = getpriority_process(Some(gettid()))
        .and_then(|own| if own < NICE { setpriority_process(Some(gettid()), NICE) } else { Ok(()) });
    if let Err(error) = lowered {
        tracing::debug!(%error, "cannot lower the priority of threads for bulk work");
    }
}

#[cfg(test)]
mod tests {
    use tokio::sync::oneshot;

    use super::*;

    async fn priority(bulk: &Bulk) -> i32 {
        bulk.run(async { getpriority_process(Some(gettid())).unwrap() }).await
    }

    #[tokio::test]
    async fn bulk_work_has_a_lower_priority_than_its_caller_and_so_has_blocking_work() {
        let (here, bulk) = (Bulk::default(), Bulk::start().unwrap());
        let usual = priority(&here).await;
        assert_eq!(priority(&bulk).await, usual.max(NICE));
        let of_this_thread = || getpriority_process(Some(gettid())).unwrap();
        assert_eq!(bulk.run_blocking(of_this_thread).await.unwrap(), usual.max(NICE));
        let entered = bulk.enter(async { (of_this_thread(), spawn_blocking(of_this_thread).await.unwrap()) });
        assert_eq!(entered.await, (usual, usual.max(NICE)));
        assert_eq!(priority(&here).await, usual, "the caller's thread keeps its priority");
    }

    #[tokio::test]
    async fn offloaded_work_runs_in_the_pool_and_spawns_its_tasks_on_the_callers_runtime() {
        let (caller, bulk) = (thread::current().id(), Bulk::start().unwrap());
        let work = async { (thread::current().id(), tokio::spawn(async { thread::current().id() }).await) };
        let (polled_on, spawned_on) = bulk.offload(work).await;
        assert_ne!(polled_on, caller);
        assert_eq!(spawned_on.unwrap(), caller);
    }

    #[tokio::test]
    async fn dropping_the_future_cancels_the_work_and_a_panic_reaches_the_caller() {
        let bulk = Bulk::start().unwrap();
        let (alive, dropped) = oneshot::channel::<()>();
        let (begun, running) = oneshot::channel();
        let work = bulk.run(async move {
            begun.send(()).unwrap();
            std::future::pending::<()>().await;
            drop(alive);
        });
        tokio::select! {
            () = work => unreachable!("it never ends"),
            begun = running => begun.unwrap(),
        }
        assert!(dropped.await.is_err(), "the work is dropped with all that it held");
        let panicked = crate::panic::caught(bulk.run(async { panic!("{} bytes missing", 7) })).await;
        assert_eq!(panicked, Err::<(), _>("7 bytes missing".to_owned()));
    }
}
