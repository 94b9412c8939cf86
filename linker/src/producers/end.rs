//! The completion of a migration: the mirror topics become ordinary topics of the target, and records are no
//! longer written back to the source.

use std::time::Duration;

use towpath_api::Request;
use towpath_linker_base::cluster::TargetFeatures;
use towpath_linker_base::cluster::denied::{NotStopped, StopCheck};
use towpath_linker_base::error::{LinkerError, Side};
use towpath_linker_groups::positions::ends;
use towpath_plans::gates::Risk;
use towpath_plans::model::format_count;
use towpath_plans::transition::{ProducersEvent, ProducersMove, ProducersState};
use towpath_wire::client::Client;
use towpath_wire::private::{TopicsOp, code};

use super::route::{Ends, answered, ask, described};
use super::{POLL_BACKOFF, Producers};

/// The timeout for extending the offset maps to the source's end offsets.
const SEEN_WITHIN: Duration = Duration::from_secs(10);

impl Producers {
    /// The plan of a shared group has no topics, and therefore no producer cutover.
    fn has_topics(&self) -> bool {
        !self.link.plan.topics.is_empty() || !self.record().topics.is_empty()
    }

    /// # Errors
    /// The producers do not write to the target, or the family's moves are halted.
    pub fn check_moved(&self) -> Result<(), LinkerError> {
        self.link.halt.check_not_halted()?;
        let family = self.link.family();
        let record = self.record();
        if self.has_topics() && record.state != ProducersState::AtTarget {
            return Err(LinkerError::refused(
                format!(
                    "the producers of {family} are {}: after completion their records would not be mirrored",
                    record.state
                ),
                format!("towpath cutover {family} --producers"),
            ));
        }
        Ok(())
    }

    /// Describes what permanently prevents writes to the source.
    ///
    /// # Errors
    /// The producers have not moved; or nothing prevents such writes, and the request does not accept that.
    pub async fn check_deny_acls(&self, request: &Request) -> Result<String, LinkerError> {
        self.check_moved()?;
        if !self.has_topics() {
            return Ok("none is needed, because the family has no topics".to_owned());
        }
        match self.deny_acls().await {
            Ok(how) => Ok(how),
            Err(_) if request.allows(Risk::NoStop) => Ok("none, as accepted".to_owned()),
            Err(open) => Err(LinkerError::overridable(
                Risk::NoStop,
                format!(
                    "no deny ACL permanently stops remaining producers on {}: {}",
                    self.link.source.name, open.cause
                ),
                Box::pin(self.stop_fix(&open.fix)).await,
            )),
        }
    }

    /// # Errors
    /// The producers have not moved; or the source has direct writes, and the request does not accept that.
    pub async fn check_direct_writes(&self, request: &Request) -> Result<(), LinkerError> {
        self.check_moved()?;
        if !request.allows(Risk::Diff) {
            Box::pin(self.check_late_topics()).await?;
        }
        if !self.has_topics() || request.allows(Risk::Strays) {
            return Ok(());
        }
        let family = self.link.family();
        let source = &self.link.source;
        let is_denied = self.deny_acls().await.is_ok();
        Box::pin(self.check_source_unwritten(is_denied)).await?;
        let left = self.only_at_source().await?;
        if !left.is_empty() {
            return Err(LinkerError::overridable(
                Risk::Strays,
                format!(
                    "{} has direct writes that were not copied to the target: {}",
                    source.name,
                    left.join(", ")
                ),
                format!(
                    "copy them with `towpath strays copy {family}`, or pass --accept strays to leave them on the \
                     source"
                ),
            ));
        }
        self.await_order_checks().await
    }

    /// The target has no record of such a topic, which is more than `--accept strays` accepts.
    async fn check_late_topics(&self) -> Result<(), LinkerError> {
        let follow = &self.link.follow;
        let Some(alarm) = follow.late_topics_alarm() else { return Ok(()) };
        let (late, mut ids) = (follow.late_topics(), follow.selected().await?);
        ids.retain(|id| late.contains(&id.topic));
        if ends(&self.link.source.client, Side::Source, &ids).await?.values().all(|end| *end == 0) {
            return Ok(());
        }
        let fix = format!("{}; or pass --accept diff to leave its records on the source", alarm.fix);
        Err(LinkerError::overridable(Risk::Diff, alarm.cause, fix))
    }

    /// A super user can write in spite of deny ACLs. Without them, only the quiet period shows that a slow
    /// producer has moved.
    async fn check_source_unwritten(&self, is_denied: bool) -> Result<(), LinkerError> {
        let link = &self.link;
        let Some(writes) = self.source_writes().filter(|writes| writes.last_write_ms.is_some()) else {
            return Ok(());
        };
        if !link.mirrors_both_ways() || (is_denied && !self.is_source_written().await) {
            return Ok(());
        }
        Err(LinkerError::overridable(
            Risk::Strays,
            format!(
                "a producer may still write to {}, and its records would no longer be copied ({})",
                link.source.name,
                writes.summary(link.env.now_ms())
            ),
            format!(
                "redeploy it with the bootstrap.servers of {} and add --when-ready, or pass --accept strays to leave its records on the source",
                link.target.name
            ),
        ))
    }

    /// Waits until the key order of all copied direct writes is checked, because no key is repaired after the
    /// completion.
    async fn await_order_checks(&self) -> Result<(), LinkerError> {
        let env = &self.link.env;
        let until = env.elapsed() + SEEN_WITHIN;
        while let Some((id, _)) = self.link.mirror.unchecked_copies().pop() {
            if env.elapsed() >= until {
                return Err(LinkerError::overridable(
                    Risk::Strays,
                    format!("{id} has copies of direct writes whose order has not been checked"),
                    format!(
                        "wait for its open transactions, and run `towpath strays copy {}`; or pass --accept strays",
                        self.link.family()
                    ),
                ));
            }
            env.sleep(POLL_BACKOFF).await;
        }
        Ok(())
    }

    /// Describes the records that exist, or may exist, only on the source.
    async fn only_at_source(&self) -> Result<Vec<String>, LinkerError> {
        let mirror = &self.link.mirror;
        let ends = ends(&self.link.source.client, Side::Source, &self.link.follow.selected().await?).await?;
        let (ends, unmirrored): (Ends, Ends) =
            ends.into_iter().partition(|(id, _)| mirror.partition(id).is_some());
        let late_topics = self.link.follow.late_topics();
        let mut left: Vec<String> = unmirrored
            .iter()
            .filter(|(id, end)| **end > 0 && !late_topics.contains(&id.topic))
            .map(|(id, _)| format!("{id} (added later, not mirrored)"))
            .collect();
        match tokio::time::timeout(SEEN_WITHIN, mirror.reached(Side::Source, &ends)).await {
            Ok(reached) => reached?,
            Err(_) => left.extend(
                mirror.behind(Side::Source, &ends)?.map(|id| format!("{id} (cannot read its end offset)")),
            ),
        }
        for strays in mirror.strays().await?.into_iter().filter(|strays| strays.side == Side::Source) {
            let (id, records) = (
                format!("{}-{}", strays.topic, strays.partition),
                format_count(strays.records - strays.copied, "record"),
            );
            left.extend(
                strays.offsets.first().map(|first| format!("{id} ({records} from offset {})", first.start)),
            );
            left.extend(
                strays.undecided_from.map(|from| format!("{id} (a transaction is open at offset {from})")),
            );
        }
        Ok(left)
    }

    /// Describes the ACLs that deny writes to the source.
    async fn deny_acls(&self) -> Result<String, NotStopped> {
        let record = self.record();
        let link = &self.link;
        let reported = link.mirror.worker_pool().reported_principals(&link.source.id);
        let mut check = StopCheck::of_topics(&link.source).with_workers(reported).await;
        if link.mirror.features.forwards_producers {
            // The request fails if a topic has been deleted, which must not prevent the completion.
            let state =
                described(link, record.topics.clone()).await.ok().and_then(|mut all| all.topics.pop());
            if state.as_ref().is_none_or(|state| state.forwards) {
                check = check.with_login(state.and_then(|state| state.forwards_as));
            }
        }
        Ok(check.run(&record.topics, &record.topics).await?.how)
    }

    /// `change` denies the applications, which makes the sends of any remaining producer fail.
    async fn stop_fix(&self, change: &str) -> String {
        let link = &self.link;
        if link.mirror.check_tails().await.is_ok() && self.remaining_quiet_ms().await == Some(0) {
            return format!("{change}; to complete without this check, pass --accept no-stop");
        }
        let seen = self.source_writes().map(|writes| format!(" ({})", writes.summary(link.env.now_ms())));
        format!(
            "do not deny access yet, because producers may still write to {}{}; have them redeployed, then run `towpath plan \
             permissions PLAN --deny --apply`, which is blocked until the source is quiet; to complete without this check, pass \
             --accept no-stop",
            link.source.name,
            seen.unwrap_or_default()
        )
    }

    /// The principal with which the bundled broker logs in to the source, if the broker reports it.
    pub async fn forwarder(&self) -> Option<String> {
        if !self.link.mirror.features.forwards_producers {
            return None;
        }
        let topic = self.link.mirror.topics().pop_first()?;
        described(&self.link, vec![topic]).await.ok()?.topics.pop()?.forwards_as
    }

    /// Journals the completion. [`forget`] is then retried until the target responds.
    ///
    /// # Errors
    /// The journal fails; nothing has changed.
    pub async fn end(&self, request: &Request) -> Result<ProducersMove, LinkerError> {
        let event = ProducersEvent::End { actor: request.actor.name.clone(), reason: request.reason.clone() };
        let mut record = self.record();
        if !self.has_topics() {
            record.state = ProducersState::AtTarget;
        }
        self.decide(&record, &event).await
    }
}

/// Turns the mirror topics into ordinary topics of the target.
///
/// # Errors
/// The target does not respond.
pub async fn forget(target: &Client, ended: &ProducersMove) -> Result<(), LinkerError> {
    if !TargetFeatures::of(target).await?.has_mirror_topics {
        return Ok(());
    }
    if ended.topics.is_empty() || forget_all(target, ended).await? {
        return Ok(());
    }
    for topic in &ended.topics {
        forget_all(target, &ProducersMove { topics: vec![topic.clone()], ..ended.clone() }).await?;
    }
    Ok(())
}

/// Returns false, and changes nothing, if one of the topics has been deleted or is already an ordinary topic.
async fn forget_all(target: &Client, ended: &ProducersMove) -> Result<bool, LinkerError> {
    let response = ask(target, ended, TopicsOp::Forget).await?;
    match &response.error {
        Some(error) if error.code == code::NOT_MIRROR_TOPIC => Ok(false),
        _ => answered(response).map(|_| true),
    }
}
