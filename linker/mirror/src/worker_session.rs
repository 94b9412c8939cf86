//! The entry point of a worker, with every kind of job that it runs.

use tokio::io::{AsyncRead, AsyncWrite};

use crate::diff::{CompareJob, PairJob};
use crate::read::worker_fetch;
use crate::workers::job::Handler;
use crate::workers::{SessionEnd, WorkerSpec, assignment, runner};
use crate::write::{worker_append, worker_produce};

/// Works for the service at the other end of `stream`, which that service has passed to
/// [`crate::workers::Workers::serve`].
pub async fn run(spec: &WorkerSpec, stream: impl AsyncRead + AsyncWrite) -> SessionEnd {
    let mirror = vec![
        Handler::of::<assignment::ProbeJob>(),
        Handler::of::<worker_fetch::FetchJob>(),
        Handler::of::<worker_append::AppendJob>(),
        Handler::of::<worker_produce::ProduceJob>(),
    ];
    let diff = vec![Handler::of::<CompareJob>(), Handler::of::<PairJob>()];
    let handlers = [mirror, diff, crate::strays::handlers()].concat();
    runner::run(spec, &handlers, stream).await
}
