//! Process signals.

use tokio::signal::unix::{SignalKind, signal};

/// Resolves when the process is asked to stop (SIGTERM or SIGINT). From this call on, not from the first
/// poll, neither signal kills it.
pub fn shutdown() -> impl Future<Output = std::io::Result<()>> {
    let (terminate, interrupt) = (signal(SignalKind::terminate()), signal(SignalKind::interrupt()));
    async {
        let (mut terminate, mut interrupt) = (terminate?, interrupt?);
        tokio::select! {
            _ = terminate.recv() => {}
            _ = interrupt.recv() => {}
        }
        Ok(())
    }
}

/// Stops this process until it gets SIGCONT.
pub fn suspend() {
    // A process may always signal itself.
    let _ = rustix::process::kill_process(rustix::process::getpid(), rustix::process::Signal::STOP);
}

#[cfg(test)]
mod tests {
    use rustix::process::{Signal, getpid, kill_process};

    #[tokio::test]
    async fn a_signal_before_the_first_poll_does_not_kill() {
        let asked = super::shutdown();
        kill_process(getpid(), Signal::TERM).unwrap();
        asked.await.unwrap();
    }
}
