//! The interface through which a test replaces the network, the stores and the threads of whole daemons.
//!
//! Only a test binary installs a [`Simulator`]: `clippy.toml` bans [`install`], and no option or variable
//! leads to it. Without a simulator, each of these functions costs one load.

use std::any::Any;
use std::io;
use std::iter::StepBy;
use std::pin::{Pin, pin};
use std::sync::OnceLock;
use std::task::{Context, Poll};

use tokio::io::{AsyncRead, AsyncWrite};
use tokio::runtime::Handle;
use tokio::task::JoinHandle;

/// One end of a simulated connection.
pub trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

/// Runs one simulated process at a time. Every call concerns the process that is running.
pub trait Simulator: Sync {
    fn connect(&self, address: &str) -> io::Result<Box<dyn Stream>>;

    fn poll_accept(&self, context: &mut Context<'_>) -> Poll<Box<dyn Stream>>;

    /// Storage that outlives the process: an object store by its URL, or `cache`.
    fn storage(&self, name: &str) -> Box<dyn Any>;

    /// Starts a thread that runs only while the process's runtime waits for it.
    fn spawn_thread(&self, work: Box<dyn FnOnce() + Send>);

    /// Blocks a thread of [`Simulator::spawn_thread`], and lets the runtime continue.
    fn block_on(&self, future: Pin<&mut dyn Future<Output = ()>>);

    /// The process has reached a failpoint.
    fn reach(&self, failpoint: &str);

    fn is_switched_off(&self, safeguard: &dyn Any) -> bool;
}

static SIMULATOR: OnceLock<&'static dyn Simulator> = OnceLock::new();

/// Simulates every daemon that this program starts from now on. Only the first call has an effect.
pub fn install(simulator: &'static dyn Simulator) {
    SIMULATOR.get_or_init(|| simulator);
}

pub fn simulator() -> Option<&'static dyn Simulator> {
    SIMULATOR.get().copied()
}

pub fn is_active() -> bool {
    simulator().is_some()
}

/// See [`Simulator::storage`].
pub fn storage<T: 'static>(name: &str) -> Option<T> {
    simulator()?.storage(name).downcast().ok().map(|storage| *storage)
}

/// The ID of this process, which is constant in a simulation.
pub fn process_id() -> u32 {
    if is_active() { 1 } else { std::process::id() }
}

/// Tokio's `spawn_blocking`. A simulation uses a task, because it cannot replay the timing of a thread.
pub fn spawn_blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> JoinHandle<T> {
    if is_active() { tokio::spawn(async move { work() }) } else { tokio::task::spawn_blocking(work) }
}

/// [`Handle::block_on`] for a thread that may be simulated.
pub fn block_on<T>(runtime: &Handle, future: impl Future<Output = T>) -> T {
    let Some(simulator) = simulator() else { return runtime.block_on(future) };
    let mut output = None;
    simulator.block_on(pin!(async { output = Some(future.await) }));
    // The simulator returns only when the future has completed.
    #[allow(clippy::expect_used)]
    output.expect("the future has completed")
}

/// The seeds that a test runs: all of them, or a sample if `TOWPATH_TEST_FEW_SEEDS` is set, as it is in the
/// fast tier and in CI.
pub fn sample<I: IntoIterator>(seeds: I) -> StepBy<I::IntoIter> {
    // Tests select their variants by small remainders of the seed, and a prime step reaches each of them.
    const STEP: usize = 7;
    let has_few_seeds = std::env::var_os("TOWPATH_TEST_FEW_SEEDS").is_some();
    seeds.into_iter().step_by(if has_few_seeds { STEP } else { 1 })
}
