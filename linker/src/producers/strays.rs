//! Reports direct writes, and copies them on request, or continuously while producers change clusters.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::FutureExt;
use towpath_api::Request;
use towpath_api::outcome::StraysCopyOutcome;
use towpath_linker_base::error::LinkerError;
use towpath_linker_base::operation::CommandResult;
use towpath_linker_base::safeguard::Safeguard;
use towpath_plans::evidence::{Actor, Body, TopicKeyOrder};
use towpath_plans::model::format_count;

use super::Producers;

/// The interval between checks for direct writes.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// The interval at which continuous copies are recorded in the evidence.
const EVIDENCE_EVERY: Duration = Duration::from_secs(60);
/// Nothing undoes a reordering, so its alarm ends after this time. The status and the evidence keep the
/// count.
const REORDER_ALARM_MS: i64 = 600_000;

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
        let waiting = self.copyable_strays().boxed().await?;
        let copied =
            if request.dry_run { 0 } else { self.copy_direct_writes(Some(request.actor.clone())).await? };
        Ok(CommandResult::done(StraysCopyOutcome {
            family: self.link.family().to_owned(),
            dry_run: request.dry_run,
            found: waiting,
            copied,
        }))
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

    /// An alarm for each partition whose direct writes need an operator, with a key that is stable while the
    /// alarm lasts.
    pub fn alarms(&self) -> Vec<(String, String)> {
        let (family, mirror) = (self.link.family(), &self.link.mirror);
        let mut alarms = Vec::new();
        for ((id, side), offsets) in mirror.strays_lost.lock().iter() {
            let (from, to) = (offsets.start, offsets.end - 1);
            let sentence = format!(
                "{id}: the {side} deleted offsets {from} to {to} before these direct writes were copied"
            );
            alarms.push((sentence.clone(), sentence + "; fix: produce these records again"));
        }
        for (id, side, offsets) in mirror.strays_waiting() {
            let fix = if self.link.mirrors_both_ways() {
                let paused = self.check_link().err().map(|error| error.one_line());
                let Some(problem) = paused.or_else(|| mirror.copy_problem(&id, side)) else { continue };
                format!("they cannot be copied: {problem}")
            } else {
                format!("fix: move or stop that producer, then run `towpath strays copy {family}`")
            };
            let (from, to) = (offsets.start, offsets.end - 1);
            alarms.push((
                id.to_string(),
                format!("{id}: direct writes on the {side}, from offset {from} to {to}; {fix}"),
            ));
        }
        alarms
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

    /// The alarms about keys that were reordered recently.
    pub fn reorder_alarms(&self) -> Vec<String> {
        let (mirror, mut alarms) = (&self.link.mirror, Vec::new());
        for (topic, order) in mirror.key_order() {
            if order.last_alarm_ms <= Some(self.link.env.now_ms() - REORDER_ALARM_MS) {
                continue;
            }
            if order.uncertain > 0 {
                alarms.push(format!(
                    "{topic}: {} may end with an older value, because producers wrote to both clusters; fix: finish the producers' \
                     redeploy, and have the owner check the keys at the offsets that the service has logged",
                    format_count(order.uncertain, "key")
                ));
            }
            if order.reordered > 0 {
                alarms.push(format!(
                    "{topic}: the clusters have the records of {} in different orders, because producers wrote to both; fix: finish \
                     the producers' redeploy, and inform the owners of consumers that depend on the order",
                    format_count(order.reordered, "key")
                ));
            }
        }
        alarms
    }

    /// [`Producers::reorder_alarms`], and an alarm for each key order check that fails.
    pub fn order_alarms(&self) -> Vec<String> {
        let mirror = &self.link.mirror;
        let mut alarms = self.reorder_alarms();
        for (id, side) in mirror.unchecked_copies() {
            let problem = mirror.order_problem(&id, side);
            alarms.extend(
                problem.map(|problem| {
                    format!("{id}: copies of direct writes may have reordered keys: {problem}")
                }),
            );
        }
        alarms
    }

    fn may_write(&self) -> bool {
        let link = &self.link;
        !link.is_paused() && link.journal.check_ownership().is_ok() && !link.mirror.maps.may_have_rival()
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
            self.watch_remaining_writes().boxed(),
            self.keep_recording_copies(),
            self.keep_recording_order(),
            self.keep_reporting(),
            self.keep_recording_moves().boxed(),
            self.watch_redeploy(),
            self.watch_transactions(),
            Box::pin(self.forwarded.keep_saved())
        );
    }

    async fn keep_recording_copies(&self) {
        let (env, mirror) = (&self.link.env, &self.link.mirror);
        let mut recorded = 0;
        loop {
            env.sleep(CHECK_INTERVAL).await;
            let copied = mirror.continuously_copied();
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
            link.env.sleep(CHECK_INTERVAL).await;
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
        let (link, mut reported) = (&self.link, BTreeSet::new());
        loop {
            link.env.sleep(CHECK_INTERVAL).await;
            let alarms = self.alarms();
            link.mirror.metrics.stray_partitions.set(alarms.len() as i64);
            link.mirror.metrics.key_order_alarms.set(self.order_alarms().len() as i64);
            let mut bodies = Vec::new();
            for (_, sentence) in alarms.iter().filter(|(id, _)| !reported.contains(id)) {
                tracing::warn!(family = link.family(), "{sentence}");
                bodies.push(Body::Noted { sentence: sentence.clone() });
            }
            if bodies.is_empty() || link.ledger.record_signed(None, bodies).await.is_ok() {
                reported = alarms.into_iter().map(|(id, _)| id).collect();
            }
            if self.record().has_stale_denials()
                && let Ok(_held) = self.hold()
            {
                self.lift_denials().await;
            }
        }
    }
}
