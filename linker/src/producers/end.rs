//! The completion of a migration: the mirror topics become ordinary topics of the target, and records are no
//! longer written back to the source.

use std::collections::BTreeMap;
use std::time::Duration;

use towpath_api::Request;
use towpath_linker_base::cluster::TargetFeatures;
use towpath_linker_base::cluster::denied::StopCheck;
use towpath_linker_base::error::{LinkerError, Side};
use towpath_linker_base::state::Entry;
use towpath_linker_groups::positions::ends;
use towpath_linker_mirror::strays::handover::SourceTail;
use towpath_plans::gates::{QUIET_MS_MIN, Risk, TopicQuietPeriod, shell_word};
use towpath_plans::migration::Until;
use towpath_plans::model::{format_count, format_rounded};
use towpath_plans::source_watch::{WatchChange, WatchedPartition, WatchedTopic, WatchedTopics};
use towpath_plans::transition::{ProducersEvent, ProducersMove, ProducersState};
use towpath_wire::client::{Client, TopicPartition};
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
        self.link.check_not_suspended()?;
        let family = self.link.family();
        let record = self.record();
        if self.has_topics() && record.state != ProducersState::AtTarget {
            let is_migrating = self.link.journal.with(|recorded| {
                let options = recorded.migration_of(family).and_then(|armed| armed.migration.as_ref());
                options.is_some_and(|it| it.until == Until::Producers && it.paused.is_none())
                    && recorded.rolled_back_in(family).is_empty()
            });
            let fix = if is_migrating {
                format!(
                    "`migrate` cuts them over; `towpath status {}` shows what it waits for",
                    shell_word(family)
                )
            } else {
                format!("towpath cutover {family} --producers")
            };
            return Err(LinkerError::refused(
                format!(
                    "the producers of {family} are {}: after completion their records would not be mirrored",
                    record.state
                ),
                fix,
            ));
        }
        Ok(())
    }

    /// Describes what prevents writes to the source, for the evidence.
    pub async fn describe_deny_acls(&self) -> String {
        if !self.has_topics() {
            return "none is needed, because the family has no topics".to_owned();
        }
        self.deny_acls().await.unwrap_or_else(|| "none; the service keeps watching the source".to_owned())
    }

    /// # Errors
    /// The producers have not moved; or the source has direct writes, and the request does not accept that.
    pub async fn check_direct_writes(&self, request: &Request) -> Result<(), LinkerError> {
        self.check_moved()?;
        if !request.allows(Risk::Diff) {
            Box::pin(self.check_late_topics()).await?;
        }
        self.check_ordinary_tails_copied(request)?;
        if !self.has_topics() || request.allows(Risk::Strays) {
            return Ok(());
        }
        let family = self.link.family();
        let source = &self.link.source;
        let left = self.only_at_source().await?;
        Box::pin(self.check_source_unwritten()).await?;
        if !left.is_empty() {
            return Err(LinkerError::overridable(
                Risk::Strays,
                format!(
                    "{} has direct writes that were not copied to the target: {}",
                    source.name,
                    left.join(", ")
                ),
                format!(
                    "copy them with `towpath strays copy {family}`, or complete without waiting for them: `towpath complete \
                     {family} --accept strays`"
                ),
            ));
        }
        self.await_order_checks().await
    }

    /// The target has no record of such a topic, which is more than `--accept strays` accepts.
    async fn check_late_topics(&self) -> Result<(), LinkerError> {
        let topic_sync = &self.link.topic_sync;
        let Some(alarm) = topic_sync.late_topics_alarm() else { return Ok(()) };
        let (late, mut ids) = (topic_sync.late_topics(), topic_sync.selected().await?);
        ids.retain(|id| late.contains(&id.topic));
        if ends(&self.link.source.client, Side::Source, &ids).await?.values().all(|end| *end == 0) {
            return Ok(());
        }
        let fix = format!("{}; or pass --accept diff to leave its records on the source", alarm.fix);
        Err(LinkerError::overridable(Risk::Diff, alarm.cause, fix))
    }

    /// By topic, the last write of a producer on the source, unless one has been seen on the target since.
    pub fn unmoved_writes(&self) -> BTreeMap<String, i64> {
        let unmoved = self
            .topic_writes()
            .into_iter()
            .filter(|topic| topic.last_source_write_ms > topic.last_target_write_ms);
        unmoved.filter_map(|topic| Some((topic.name, topic.last_source_write_ms?))).collect()
    }

    fn copies_direct_writes(&self) -> bool {
        self.copies_continuously() || self.copies_late_writes()
    }

    /// Blocks while a producer is observed. A rarer one is left to the watch that follows the completion. With deny ACLs,
    /// only a super user can still write, so a shorter silence is enough.
    async fn check_source_unwritten(&self) -> Result<(), LinkerError> {
        let link = &self.link;
        let mut written = self.last_source_writes();
        written.retain(|_, last_ms| link.env.now_ms() - *last_ms < QUIET_MS_MIN);
        let Some(last_ms) = written.values().max().copied() else { return Ok(()) };
        if !self.copies_direct_writes()
            || (self.deny_acls().await.is_some() && !self.is_source_written().await)
        {
            return Ok(());
        }
        let (family, source, target) = (shell_word(link.family()), &link.source.name, &link.target.name);
        let topics = Vec::from_iter(written.into_keys()).join(", ");
        let ago = format_rounded(u64::try_from(link.env.now_ms() - last_ms).unwrap_or(0));
        Err(LinkerError::overridable(
            Risk::Strays,
            format!(
                "a producer may still write to {source}: the last direct write to {topics} was {ago} ago"
            ),
            format!(
                "redeploy that producer with the bootstrap.servers of {target}; `towpath complete {family} --when-ready` waits \
                 for one minute without a direct write"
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
        let ends =
            ends(&self.link.source.client, Side::Source, &self.link.topic_sync.selected().await?).await?;
        let (mut ends, unmirrored): (Ends, Ends) =
            ends.into_iter().partition(|(id, _)| mirror.partition(id).is_some());
        ends.retain(|id, _| mirror.lost_at_return(id).is_none());
        let late_topics = self.link.topic_sync.late_topics();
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
            if mirror.lost_at_return(&TopicPartition::new(strays.topic.as_str(), strays.partition)).is_some()
            {
                continue;
            }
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
    async fn deny_acls(&self) -> Option<String> {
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
        Some(check.run(&record.topics, &record.topics).await?.how)
    }

    /// The principal with which the bundled broker logs in to the source, if the broker reports it.
    pub async fn forwarder(&self) -> Option<String> {
        if !self.link.mirror.features.forwards_producers {
            return None;
        }
        let topic = self.link.mirror.topics().pop_first()?;
        described(&self.link, vec![topic]).await.ok()?.topics.pop()?.forwards_as
    }

    /// By partition, the number of direct writes that `--accept strays` may give up. Offsets that cannot be read count as
    /// records.
    pub async fn count_uncopied(&self, request: &Request) -> BTreeMap<TopicPartition, u64> {
        let mirror = &self.link.mirror;
        if !request.allows(Risk::Strays) {
            return BTreeMap::new();
        }
        let listed = mirror.strays().await;
        let waiting = mirror.strays_waiting().into_iter().filter(|(_, side, _)| *side == Side::Source);
        let Ok(listed) = listed else {
            return waiting.map(|(id, _, offsets)| (id, offsets.end.abs_diff(offsets.start))).collect();
        };
        let on_source =
            listed.into_iter().filter(|strays| strays.side == Side::Source && strays.records > strays.copied);
        on_source
            .map(|strays| {
                (TopicPartition::new(strays.topic, strays.partition), strays.records - strays.copied)
            })
            .collect()
    }

    /// Where the watch of the source begins. It continues the copies that the link makes without a command. Other direct
    /// writes in `given_up` stay on the source, and count as lost.
    ///
    /// # Errors
    /// A copy has an unknown outcome, so the watch could repeat it.
    pub fn watched_topics(
        &self,
        periods: &BTreeMap<String, TopicQuietPeriod>,
        tails: Vec<SourceTail>,
        given_up: &BTreeMap<TopicPartition, u64>,
    ) -> Result<WatchedTopics, LinkerError> {
        let (link, cutover_ms) = (&self.link, self.record().since_ms);
        let linked = link.journal.with(|recorded| Some(recorded.families.get(link.family())?.topics.clone()));
        let mut topics = WatchedTopics::new();
        for (name, period) in periods {
            let source_id = linked.as_ref().and_then(|linked| linked.get(name)).map(|topic| topic.source_id);
            let topic = WatchedTopic {
                source_id: source_id.unwrap_or_default(),
                ..WatchedTopic::new(*period, cutover_ms)
            };
            topics.insert(name.clone(), topic);
        }
        for (name, at_ms) in self.unmoved_writes() {
            topics.entry(name).and_modify(|topic| topic.unmoved_write_ms = Some(at_ms));
        }
        let of_failover = BTreeMap::from_iter(link.uncopied_tails().into_iter().map(|it| (it.id, it.tail)));
        for mut tail in tails {
            let Some(topic) = topics.get_mut(&tail.id.topic) else { continue };
            let mut given_up = given_up.get(&tail.id).copied();
            // The watch must not copy the tail of a failover, which has its own count in the evidence.
            if let (Some(uncopied), Some(failover_tail)) = (&mut tail.uncopied, of_failover.get(&tail.id)) {
                uncopied.start = failover_tail.end;
                given_up = given_up.map(|records| records.saturating_sub(failover_tail.uncopied));
            }
            // All records from there on are new, although the offset map has their offsets.
            if let Some(lost_from) = link.mirror.lost_at_return(&tail.id)
                && link.mirror.recomputed_tail_end(&tail.id).is_none()
            {
                tail.uncopied = None;
                tail.end = lost_from;
            }
            let start = match (tail.uncopied, given_up) {
                (None, _) => tail.end,
                (Some(_), Some(records)) if tail.has_unknown_copy || !self.copies_direct_writes() => {
                    topic.lost += records;
                    tail.end
                }
                (Some(_), _) if tail.has_unknown_copy => {
                    return Err(LinkerError::refused(
                        format!("a copy of the direct writes of {} has an unknown outcome", tail.id),
                        format!(
                            "run `towpath strays copy {}`, then repeat the command",
                            shell_word(link.family())
                        ),
                    ));
                }
                (Some(uncopied), _) => uncopied.start,
            };
            let index = tail.id.partition.unsigned_abs() as usize;
            if topic.partitions.len() <= index {
                topic.partitions.resize(index + 1, WatchedPartition::at(0));
            }
            topic.partitions[index] = WatchedPartition::at(start);
            topic.link_producers.extend(tail.link_producers);
        }
        Ok(topics)
    }

    /// Journals the completion, and the start of the watch. [`forget`] is then retried until the target responds.
    ///
    /// # Errors
    /// Another service has taken over.
    pub async fn end(&self, request: &Request, watched: WatchedTopics) -> Result<ProducersMove, LinkerError> {
        let event = ProducersEvent::End { actor: request.actor.name.clone(), reason: request.reason.clone() };
        let mut record = self.record();
        if !self.has_topics() {
            record.state = ProducersState::AtTarget;
        }
        let ended = self.next_record(&record, &event)?;
        let watch = Entry::SourceWatch { family: ended.family.clone(), change: WatchChange::Begun(watched) };
        self.append_until_confirmed(Entry::Together(vec![Entry::Producers(Box::new(ended.clone())), watch]))
            .await?;
        Ok(ended)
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
