//! Direct writes after a producer cutover to the bundled broker. That cutover waits for only one quiet minute, so a
//! job may still write to the source. The link copies its records without a command, and raises an alarm.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use towpath_linker_base::error::{LinkerError, Side};
use towpath_linker_base::safeguard::Safeguard;
use towpath_linker_base::schedule::PollKind;
use towpath_plans::alarms::{Alarm, AlarmKind};
use towpath_plans::source_watch::COPYING_MS_MIN;
use towpath_plans::transition::ProducersState;

use super::Producers;

const CHECK_INTERVAL: Duration = Duration::from_millis(500);
const RETRY_BACKOFF: Duration = Duration::from_secs(5);

#[derive(Default)]
pub(super) struct LateWrites {
    /// Locked during a copy and during a move. The broker would buffer a copy with the producers' requests, and a
    /// rollback would then forward it to the source.
    pub copying: tokio::sync::Mutex<()>,
    /// The records that were copied since the family started.
    pub copied: AtomicU64,
    has_failed: AtomicBool,
}

impl Producers {
    /// A person who has overridden the gate `direct-writers` also decides about the copies.
    fn is_cutover_ordinary(&self) -> bool {
        self.recorded()
            .is_some_and(|moved| moved.state == ProducersState::AtTarget && moved.quiet_periods.is_some())
    }

    fn may_copy_late_writes(&self) -> bool {
        self.is_cutover_ordinary()
            && self.may_write()
            && self.dual_writes.lock().is_empty()
            && Safeguard::DirectWritesCopied.is_on()
    }

    pub(super) fn copies_late_writes(&self) -> bool {
        self.may_copy_late_writes() && !self.late_writes.has_failed.load(Ordering::Relaxed)
    }

    pub(super) async fn keep_copying_late_writes(&self) {
        let link = &self.link;
        if !link.mirror.features.forwards_producers {
            return;
        }
        loop {
            link.schedule.next(PollKind::Memory, CHECK_INTERVAL).await;
            let copied = Box::pin(self.copy_late_writes()).await;
            self.late_writes.has_failed.store(copied.is_err(), Ordering::Relaxed);
            if let Err(error) = copied {
                tracing::info!(
                    family = link.family(),
                    error = error.one_line(),
                    "cannot copy the direct writes yet"
                );
                link.env.sleep(RETRY_BACKOFF).await;
            }
        }
    }

    async fn copy_late_writes(&self) -> Result<(), LinkerError> {
        let mirror = &self.link.mirror;
        if mirror.strays_waiting().iter().all(|(_, side, _)| *side != Side::Source) {
            return Ok(());
        }
        let _copying = self.late_writes.copying.lock().await;
        if self.may_copy_late_writes() {
            self.check_no_dual_writes().await?;
            let copied = mirror.copy_strays().await?;
            self.late_writes.copied.fetch_add(copied, Ordering::Relaxed);
        }
        Ok(())
    }

    /// Like the alarm after the completion, each lasts for its topic's quiet period.
    pub(super) fn late_write_alarms(&self) -> Vec<Alarm> {
        if !self.copies_late_writes() {
            return Vec::new();
        }
        let (source, target) = (&self.link.source.name, &self.link.target.name);
        let periods = self.record().quiet_periods.unwrap_or_default();
        let mut alarms = Vec::new();
        for (topic, last_ms) in self.last_source_writes() {
            let quiet_ms = periods.get(&topic).map_or(0, |period| period.length_ms).max(COPYING_MS_MIN);
            if self.link.env.now_ms() < last_ms + quiet_ms {
                let cause = format!(
                    "a producer still writes {topic} on {source}; the link copies its records to {target}"
                );
                let fix = format!("redeploy the producer of {topic} with the bootstrap.servers of {target}");
                alarms.push(Alarm::new(AlarmKind::LateWrites, cause, fix).of_cluster(source).of_topic(topic));
            }
        }
        alarms
    }
}
