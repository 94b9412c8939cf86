//! Notices that another service has taken over the journal, and stops everything then.

use std::time::Duration;

use towpath_linker_base::config::ServiceConfig;
use towpath_linker_base::error::LinkerError;

use crate::service::Service;

/// How often the journal is read when nothing is written: the longest time for which two services act. Each read is
/// one request.
const LOOK_EVERY: Duration = Duration::from_secs(2);

impl Service {
    /// Resolves when another service has taken over and this one has stopped everything; the error names the other.
    pub async fn superseded(&self) -> LinkerError {
        self.superseded.cancelled().await;
        match self.journal.check_ownership() {
            Err(error) => error,
            Ok(()) => LinkerError::Bug("all tasks were stopped, but no other service took over".into()),
        }
    }

    /// Resolves when one of the service's tasks has panicked. Nothing else does that task's work, so the service must
    /// stop; it resumes from the journal at its next start.
    pub async fn failed(&self) -> LinkerError {
        let why = self.tasks.panicked().await;
        LinkerError::Bug(format!("a task of the linking service panicked: {why}"))
    }

    /// Reads the journal until the service stops or is superseded.
    pub(crate) async fn watch_journal(&self) {
        let ownership = self.journal.ownership();
        loop {
            tokio::select! {
                () = self.tasks.stop().cancelled() => return,
                () = ownership.lost() => return self.stop_everything(),
                () = ownership.suspected() => {}
                () = self.env.sleep(LOOK_EVERY) => {}
            }
            if let Err(error) = self.journal.check_superseded().await
                && !matches!(error, LinkerError::Superseded { .. })
            {
                tracing::info!(%error, "cannot read the journal; retrying");
            }
        }
    }

    /// Stops all work on clusters: the other service does it from here on.
    fn stop_everything(&self) {
        if let Err(error) = self.journal.check_ownership() {
            tracing::error!("{}", error.one_line());
        }
        for running in self.families() {
            running.link.mirror.stop();
        }
        self.superseded.cancel();
        // This task included.
        self.tasks.cut();
        self.measuring.stop_measuring();
    }
}

/// The name that a superseded service reports for this one.
pub(crate) fn own_name(config: &ServiceConfig) -> String {
    // Linux has the host name here; elsewhere the name goes without it.
    let host = std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default();
    let host = match host.trim() {
        "" => String::new(),
        host => format!("host {host}, "),
    };
    format!("linking service {} ({host}process {}, http {})", config.name, std::process::id(), config.http)
}
