//! Workers: stateless processes that move record bytes between the clusters on behalf of the service.
//!
//! The service keeps every decision. Its fetchers and writers run as they do without workers, but a worker
//! sends their requests. The worker retains the fetched batches, and the service refers to them by ID.
//!
//! In the service, [`pool`] has the connected workers, [`assignment`] divides a family among them, and [`call`]
//! awaits one job. In a worker, [`runner`] runs each [`job`] while the [`lease`] is valid. The mirror's jobs are
//! beside the code that sends them, in `read` and `write`.

pub(crate) mod assignment;
pub(crate) mod call;
pub(crate) mod job;
pub(crate) mod lease;
pub(crate) mod outline;
mod pool;
pub(crate) mod protocol;
pub(crate) mod runner;

pub use assignment::{FamilyWorkers, WorkerShare};
pub use job::{ClusterRef, Failure};
pub use pool::{Worker, WorkerId, WorkerLoad, Workers};
pub use runner::{SessionEnd, WorkerSpec};
