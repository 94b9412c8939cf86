//! Reports direct writes, and copies them on request, or continuously while producers change clusters.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::FutureExt;
use towpath_api::Request;
use towpath_api::outcome::StraysCopyOutcome;
use towpath_linker_base::error::LinkerError;
use towpath_linker_base::operation::CommandResult;
use towpath_linker_base::safeguard::Safeguard;
use towpath_linker_base::schedule::PollKind;
use towpath_plans::alarms::{Alarm, AlarmKey};
use towpath_plans::evidence::{Actor, Body, TopicKeyOrder};
use towpath_plans::model::format_count;
use towpath_wire::client::Urgency;

use super::Producers;

/// The interval between checks for direct writes.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// The interval at which continuous copies are recorded in the evidence.
const EVIDENCE_EVERY: Duration = Duration::from_secs(60);

impl Producers {
    /// Appends the direct writes to the other side. No record is copied twice.
    ///
    /// # Errors
    /// A cluster fails. A retry continues after the last copied batch.
    pub async fn copy_strays(
        &self,
        request: &Request,
    ) -> Result<CommandResult<StraysCopyOutcome>, LinkerError> {
        let _held = self.hold()?;
        self.link.check_not_suspended()?;
        let waiting = self.copyable_strays(&self.withheld_tails(request)).boxed().await?;
        if let Err(error) = Box::pin(self.check_dual_writes(request)).await {
            return Ok(CommandResult::blocked(&error));
        }
        let mut copied = 0;
        if !request.dry_run {
            copied = Box::pin(self.copy_tails(request)).await?;
            copied += self.copy_direct_writes(Some(request.actor.clone())).await?;
        }
        let family = self.link.family().to_owned();
        let mut result = CommandResult::done(StraysCopyOutcome {
            family,
            dry_run: request.dry_run,
            found: waiting,
            copied,
        });
        if let Some(id) = self.link.shortened_partitions().first() {
            let error = LinkerError::refused(
                format!(
                    "the source has lost mirrored records of {id}, so its new records are copied only after the completion"
                ),
                self.link.mirror.fix_in_status().text,
            );
            result = CommandResult { outcome: result.outcome, ..CommandResult::blocked(&error) };
        }
        Ok(result)
    }

    pub(super) async fn copy_direct_writes(&self, actor: Option<Actor>) -> Result<u64, LinkerError> {
        self.link.mirror.check_tails().await?;
        let copied = self.link.mirror.copy_strays().await?;
        // The repairs come first, because consumers have outdated values until then.
        let checked = self.link.mirror.check_order().await;
        self.record_copied(actor, copied).await?;
        checked.map(|()| copied)
    }

    async fn record_copied(&self, actor: Option<Actor>, records: u64) -> Result<(), LinkerError> {
        if records == 0 {
            return Ok(());
        }
        let sentence =
            format!("direct writes were copied to the other cluster: {}", format_count(records, "record"));
        self.link.ledger.record_signed(actor, vec![Body::Noted { sentence }]).await
    }

    pub fn key_order(&self) -> Vec<TopicKeyOrder> {
        let topics = self.link.mirror.key_order().into_iter();
        topics
            .map(|(topic, order)| TopicKeyOrder {
                topic,
                reordered_keys: order.reordered,
                repaired_keys: order.repaired,
                uncertain_keys: order.uncertain,
            })
            .collect()
    }

    pub(super) fn may_write(&self) -> bool {
        let link = &self.link;
        !link.is_paused()
            && !link.mirror.is_suspended()
            && link.journal.check_ownership().is_ok()
            && !link.mirror.maps.may_have_rival()
    }

    pub(super) fn copies_continuously(&self) -> bool {
        self.link.mirrors_both_ways() && self.may_write() && Safeguard::DirectWritesCopied.is_on()
    }

    /// Handles direct writes, and removes deny ACLs that a crash has left behind, until the future is
    /// dropped.
    pub async fn watch(&self) {
        let may_write = || self.may_write();
        let copies_continuously = || self.copies_continuously();
        tokio::join!(
            self.link.mirror.keep_copying(&copies_continuously).boxed(),
            self.link.mirror.keep_checking_order(&may_write).boxed(),
            self.keep_copying_late_writes().boxed(),
            self.watch_remaining_writes().boxed(),
            self.keep_recording_copies(),
            self.keep_recording_order(),
            self.keep_reporting(),
            self.keep_recording_moves().boxed(),
            self.watch_redeploy(),
            self.watch_moved_producers().boxed(),
            Urgency::Periodic.scope(self.watch_dual_writes()).boxed(),
            Urgency::Periodic.scope(self.watch_transactions()),
            Urgency::Periodic.scope(self.watch_durability()),
            Box::pin(self.forwarded.keep_saved())
        );
    }

    async fn keep_recording_copies(&self) {
        let (env, mirror) = (&self.link.env, &self.link.mirror);
        let mut recorded = 0;
        loop {
            mirror.schedule.next(PollKind::Memory, CHECK_INTERVAL).await;
            let copied = mirror.continuously_copied() + self.late_writes.copied.load(Ordering::Relaxed);
            // The offset maps are saved first, because a restart would count unsaved copies again.
            if copied > recorded
                && mirror.maps.save().await.is_ok()
                && self.record_copied(None, copied - recorded).await.is_ok()
            {
                recorded = copied;
                env.sleep(EVIDENCE_EVERY).await;
            }
        }
    }

    /// Each entry has a topic's totals.
    async fn keep_recording_order(&self) {
        let (link, mut recorded) = (&self.link, BTreeSet::new());
        loop {
            link.schedule.next(PollKind::Memory, CHECK_INTERVAL).await;
            let totals = BTreeSet::from_iter(self.key_order());
            let mut bodies = Vec::new();
            for order in totals.difference(&recorded) {
                tracing::info!(family = link.family(), "{}", order.summary());
                bodies.push(Body::KeysReordered(order.clone()));
            }
            if !bodies.is_empty() {
                if link.ledger.record_signed(None, bodies).await.is_ok() {
                    recorded = totals;
                }
                link.env.sleep(EVIDENCE_EVERY).await;
            }
        }
    }

    async fn keep_reporting(&self) {
        let link = &self.link;
        let mut reported: BTreeSet<AlarmKey> = BTreeSet::new();
        loop {
            link.schedule.next(PollKind::Memory, CHECK_INTERVAL).await;
            let alarms = self.direct_write_alarms();
            link.mirror.metrics.stray_partitions.set(alarms.len() as i64);
            let order_alarms = self.reorder_alarms().len() + self.unchecked_order_alarms().len();
            link.mirror.metrics.key_order_alarms.set(order_alarms as i64);
            let mut bodies = Vec::new();
            for alarm in alarms.iter().filter(|alarm| !reported.contains(&alarm.key())) {
                tracing::warn!(family = link.family(), "{alarm}");
                bodies.push(Body::Noted { sentence: alarm.to_string() });
            }
            if bodies.is_empty() || link.ledger.record_signed(None, bodies).await.is_ok() {
                reported = alarms.iter().map(Alarm::key).collect();
            }
            if self.record().has_stale_denials()
                && let Ok(_held) = self.hold()
            {
                self.lift_denials().await;
            }
        }
    }
}
