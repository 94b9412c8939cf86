//! Carries out the journaled restarts and retirements of topics, before the link mirrors anything. Each effect is
//! safe to repeat, and the journal records the topic's new IDs last.
//!
//! After a crash or a failed attempt, a restart may run days after its command. It therefore checks that the topics
//! are still as the command has observed them.

use std::collections::BTreeMap;
use std::time::Duration;

use kafka_protocol::ResponseError;
use towpath_linker_base::cluster::offsets;
use towpath_linker_base::cluster::permissions::lacking_at;
use towpath_linker_base::cluster::removal::{alter_topic, remove_topic};
use towpath_linker_base::error::{LinkerError, Side};
use towpath_linker_base::evidence::Ledger;
use towpath_linker_base::state::journal::Journal;
use towpath_linker_base::state::{Entry, FamilyRecord};
use towpath_linker_mirror::SourceTopic;
use towpath_linker_mirror::maps::{Alignment, Both, OffsetMapping, incarnation};
use towpath_plans::evidence::Body;
use towpath_plans::gates::Resource;
use towpath_plans::removal::{Basis, Permit, Removal, authorize};
use towpath_plans::start::OmittedTopic;
use towpath_plans::topics::identity::{LinkedTopic, TopicPhase};
use towpath_plans::topics::restart::{Restart, TargetAction};
use towpath_wire::client::admin::{CommitAs, CommittedOffset, ConfigChange, OffsetSpec, offset_commit};
use towpath_wire::client::{ClientError, ClusterMetadata, TopicMetadata, TopicPartition};
use uuid::Uuid;

use super::fence::ONLY_MARKERS;
use super::write_back::first_mapped_batch;
use crate::link::context::{Selected, partitions};
use crate::link::topics::adopt::{Content, content};
use crate::link::topics::linked::MirrorOwner;
use crate::link::topics::sync::{MIRROR_SOURCE_TOPIC, MIRROR_STATE, TopicSync, WRITTEN_BACK};

/// With ZooKeeper a deletion takes a moment, and any broker's metadata may be outdated.
const REPLACED_WITHIN: Duration = Duration::from_secs(15);
/// A coordinator deletes a topic's offsets by name, when it learns of the deletion. That may be after another
/// broker has listed the new topic.
const OFFSETS_DELETED_WITHIN: Duration = Duration::from_secs(1);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

impl TopicSync {
    /// Loads the journal's record of the link's topics. A topic whose restart fails stays unmirrored with an
    /// alarm, because the family's groups and its other topics need the link.
    ///
    /// # Errors
    /// The store fails.
    pub(crate) async fn load_topics(
        &self,
        record: &FamilyRecord,
        journal: &Journal,
        ledger: &Ledger,
    ) -> Result<(), LinkerError> {
        let written_back = record.producers.as_ref().filter(|moved| moved.side() == Side::Target);
        for (name, topic) in &record.topics {
            let is_linked = record.linked.plan.mirrors(name)
                || written_back.is_some_and(|moved| moved.topics.contains(name));
            let mut topic = topic.clone();
            let mut failure = None;
            let evidence = match topic.phase.clone() {
                TopicPhase::Retiring => {
                    self.mirror.maps.remove_topic(name);
                    topic.phase = TopicPhase::Retired;
                    let sentence = format!("topic {name} is retired: both clusters have deleted it");
                    vec![Body::TopicEnded { topic: name.clone(), sentence }]
                }
                TopicPhase::Restarting(restart) if is_linked => {
                    let omitted = record.linked.omitted.topic(name);
                    let outcome = Box::pin(self.restart_topic(name, &topic, &restart, omitted)).await;
                    match outcome {
                        Ok((restarted, evidence)) => {
                            topic = restarted;
                            evidence
                        }
                        Err(error) => {
                            failure = Some(error.one_line());
                            Vec::new()
                        }
                    }
                }
                TopicPhase::Restarting(restart) => {
                    if let Err(error) = Box::pin(self.end_earlier_rejection(name, &restart)).await {
                        tracing::warn!(topic = name, %error, "the target's topic may still reject writes");
                    }
                    Vec::new()
                }
                TopicPhase::Mirrored | TopicPhase::SourceGone | TopicPhase::Retired => Vec::new(),
            };
            if !evidence.is_empty() {
                self.mirror.maps.save().await?;
                ledger.record_signed(None, evidence).await?;
                let topics = BTreeMap::from([(name.clone(), Some(topic.clone()))]);
                journal.append(Entry::Topics { family: self.mirror.link.clone(), topics }).await?;
            }
            if is_linked {
                self.linked.load(name, topic, failure);
            }
        }
        Ok(())
    }

    /// Returns the topic's new record, and the evidence.
    async fn restart_topic(
        &self,
        name: &str,
        linked: &LinkedTopic,
        restart: &Restart,
        omitted: Option<&OmittedTopic>,
    ) -> Result<(LinkedTopic, Vec<Body>), LinkerError> {
        let mirror = &self.mirror;
        Box::pin(self.end_earlier_rejection(name, restart)).await?;
        let source = self.existing_topic(Side::Source, name).await?;
        let unexpected = if restart.is_source_recreated { SourceTopic::Same } else { SourceTopic::Recreated };
        if SourceTopic::of(linked.source_id, Some(&source)) == unexpected {
            return Err(changed_since_command(Side::Source, name));
        }
        let mut source_starts =
            offsets(&mirror.source, Side::Source, &partitions(name, &source), OffsetSpec::Earliest).await?;
        for (id, start) in &mut source_starts {
            *start = (*start).max(omitted.map_or(0, |omitted| omitted.start_of(id.partition)));
        }
        let (target, target_starts) = match &restart.target {
            TargetAction::Replace { deleted_id, ends } => {
                // The bundled broker forwards the writes to a mirror topic, so its deletion loses none.
                let is_writable = !mirror.features.has_mirror_topics || *deleted_id != Some(linked.target_id);
                Box::pin(self.delete_on_target(name, *deleted_id, ends, is_writable)).await?;
                let old_ids = [deleted_id.unwrap_or(linked.target_id), linked.target_id];
                (Box::pin(self.create_on_target(name, &source, old_ids)).await?, Vec::new())
            }
            TargetAction::Keep { kept_id, starts } => {
                (Box::pin(self.keep_on_target(name, &source, *kept_id)).await?, starts.clone())
            }
        };
        // The target's empty log will begin where the source's does, if it keeps the offsets.
        let begins_at_source_start = mirror.origin() == Side::Source
            && (mirror.features.keeps_offsets || mirror.keeps_offsets_of(name));
        let ids = incarnation(source.topic_id, target.topic_id);
        let (mut group_offsets, mut mappings) = (BTreeMap::new(), Vec::new());
        for id in partitions(name, &target) {
            let start = Both {
                source: source_starts.get(&id).copied().unwrap_or(0),
                target: target_starts.get(id.partition as usize).copied().unwrap_or(0),
            };
            let offset = if begins_at_source_start { start.source } else { start.target };
            group_offsets.insert(id.clone(), CommittedOffset { offset, leader_epoch: -1, metadata: None });
            let mut continued = None;
            let earlier = mirror.maps.get(&id).map(|earlier| earlier.lock().clone());
            if let Some(earlier) = earlier
                && mirror.origin() == Side::Target
                && restart.is_source_recreated
                && !linked.source_id.is_nil()
            {
                let first = Box::pin(first_mapped_batch(&mirror.source, &id, start.source, &earlier)).await;
                let first = first.map_err(LinkerError::cluster(Side::Source, format!("read {id}")))?;
                continued = OffsetMapping::continuing_write_back(&earlier, ids, start, first.as_ref());
            }
            let mut mapping = continued.unwrap_or_else(|| OffsetMapping::new(ids, start));
            let start = mapping.start();
            if mirror.keeps_offsets_of(name) && !begins_at_source_start && start.source != start.target {
                mapping.set_alignment(Alignment::Translated);
            }
            mappings.push((id, mapping));
        }
        if !restart.groups.is_empty() {
            mirror.env.sleep(OFFSETS_DELETED_WITHIN).await;
        }
        for group in &restart.groups {
            self.commit_start(group, &group_offsets).await?;
        }
        mirror.maps.remove_topic(name);
        if mirror.produces() {
            for (id, mapping) in mappings {
                mirror.maps.insert(&id, mapping);
            }
        }
        let mut evidence =
            vec![Body::TopicEnded { topic: name.to_owned(), sentence: restart.summary.clone() }];
        evidence.extend(restart.losses.iter().map(|loss| Body::Lost {
            topic: name.to_owned(),
            partition: loss.partition,
            from: loss.offsets.start,
            to: loss.offsets.end,
            reason: format!("these offsets of the target's earlier topic {}", loss.reason),
        }));
        evidence.push(Body::TopicLinked {
            topic: name.to_owned(),
            source_topic_id: source.topic_id.to_string(),
            target_topic_id: target.topic_id.to_string(),
            partitions: target.partitions.len() as i32,
            config_differences: Vec::new(),
        });
        evidence.extend(omitted.cloned().map(Body::HistoryOmitted));
        let (source_id, target_id) = (source.topic_id, target.topic_id);
        Ok((LinkedTopic { source_id, target_id, phase: TopicPhase::Mirrored }, evidence))
    }

    /// # Errors
    /// The target's topic belongs to another link, or the target does not respond.
    pub(crate) async fn check_no_other_link(
        &self,
        name: &str,
        topic: &TopicMetadata,
    ) -> Result<(), LinkerError> {
        let has_other_link = if self.mirror.features.has_mirror_topics {
            Box::pin(self.mirror_owner(name)).await? == MirrorOwner::OtherLink
        } else {
            let topics = BTreeMap::from([(name.to_owned(), topic.clone())]);
            let target = ClusterMetadata { topics, ..ClusterMetadata::default() };
            let mut selected: Selected<'_> = target.topics.iter().collect();
            Box::pin(self.skip_topics_of_others(&mut selected, &target)).await?;
            selected.is_empty()
        };
        if has_other_link {
            return Err(LinkerError::refused(
                format!("the target's topic {name} now belongs to another link"),
                "remove the topic from one of the two plans",
            ));
        }
        Ok(())
    }

    async fn keep_on_target(
        &self,
        name: &str,
        source: &TopicMetadata,
        kept_id: Option<Uuid>,
    ) -> Result<TopicMetadata, LinkerError> {
        let kept = self.existing_topic(Side::Target, name).await?;
        if Some(kept.topic_id) != kept_id {
            return Err(changed_since_command(Side::Target, name));
        }
        self.check_no_other_link(name, &kept).await?;
        if self.mirror.features.has_mirror_topics {
            let id = ConfigChange::Set(MIRROR_SOURCE_TOPIC.to_owned(), source.topic_id.to_string());
            alter_topic(&self.mirror.target, name, &[id], &[]).await.map_err(LinkerError::cluster(
                Side::Target,
                format!("record the source topic id on {name}"),
            ))?;
        }
        Ok(kept)
    }

    /// A topic with another ID than `deleted_id` is that of an earlier attempt, or a client has created it.
    async fn delete_on_target(
        &self,
        name: &str,
        deleted_id: Option<Uuid>,
        ends: &[i64],
        is_writable: bool,
    ) -> Result<(), LinkerError> {
        let found = self.find_topic(Side::Target, name).await?;
        let Some(old) = found.filter(|old| Some(old.topic_id) == deleted_id) else { return Ok(()) };
        self.check_no_other_link(name, &old).await?;
        let ids = partitions(name, &old);
        if !is_writable {
            return self.send_deletion(&self.permit_unless_grown(name, &ids, ends).await?).await;
        }
        // The first check spares running producers the rejections.
        self.permit_unless_grown(name, &ids, ends).await?;
        let admit_writes = self.change_that_admits_writes(name).await?;
        let deletion = async {
            self.reject_writes(name).await?;
            self.send_deletion(&self.permit_unless_grown(name, &ids, ends).await?).await
        };
        let Err(error) = deletion.await else { return Ok(()) };
        if self.change_target_config(name, admit_writes).await.is_ok() {
            return Err(error);
        }
        let (problem, fix) = error.message_and_fix();
        Err(LinkerError::refused(
            format!(
                "{problem}; until the next attempt, max.message.bytes may be {ONLY_MARKERS}, which rejects writes"
            ),
            fix,
        ))
    }

    async fn permit_unless_grown(
        &self,
        name: &str,
        ids: &[TopicPartition],
        counted_ends: &[i64],
    ) -> Result<Permit, LinkerError> {
        let ends = offsets(&self.mirror.target, Side::Target, ids, OffsetSpec::Latest).await?;
        let removal = Removal::Topic { ends: ends.into_values().collect() };
        authorize(name, removal, Basis::AcceptedReplacement { counted_ends }).ok_or_else(|| {
            LinkerError::refused(
                format!("{name} has received records on the target since the command, so the link has not deleted the topic"),
                "stop the producers that write to it on the target",
            )
        })
    }

    async fn send_deletion(&self, permit: &Permit) -> Result<(), LinkerError> {
        let name = permit.topic();
        let request = |client| async move { remove_topic(&client, permit).await };
        let deleted = self.creator.mutations.send(&self.mirror.target, request).await;
        deleted.map_err(|error| {
            self.target_error(
                error,
                Resource::Topic(name.to_owned()),
                "Delete",
                format!("delete topic {name}"),
            )
        })?;
        Ok(())
    }

    /// Brokers may list a topic with one of `old_ids` for a while after its deletion.
    async fn create_on_target(
        &self,
        name: &str,
        source: &TopicMetadata,
        old_ids: [Uuid; 2],
    ) -> Result<TopicMetadata, LinkerError> {
        let (mirror, target) = (&self.mirror, &self.mirror.target);
        let mut wanted = self.new_topic(name, source).await?;
        if mirror.features.has_mirror_topics && mirror.origin() == Side::Target {
            wanted.topic = wanted.topic.with_config(MIRROR_STATE, WRITTEN_BACK);
        }
        let until = mirror.env.elapsed() + REPLACED_WITHIN;
        let mut has_created = false;
        while mirror.env.elapsed() < until {
            if !has_created {
                match self.creator.create(target, &wanted).await {
                    Ok(()) => has_created = true,
                    Err(error) if error.code() == Some(ResponseError::TopicAlreadyExists) => {}
                    Err(error) => return Err(error),
                }
            }
            if let Some(new) = self.find_topic(Side::Target, name).await?
                && (!old_ids.contains(&new.topic_id) || (has_created && new.topic_id.is_nil()))
            {
                // After the producer cutover, producers may write to the new topic at once.
                let is_usable = new.partitions.len() == source.partitions.len()
                    && (mirror.origin() == Side::Target
                        || content(target, name, &new).await? == Content::Unused);
                if is_usable {
                    if !has_created {
                        self.check_no_other_link(name, &new).await?;
                    }
                    return Ok(new);
                }
            }
            mirror.env.sleep(POLL_INTERVAL).await;
        }
        Err(LinkerError::Answer {
            side: Side::Target,
            problem: format!("topic {name} is not deleted yet, or a client has created it again"),
            fix: "stop the clients that use the topic on the target".into(),
        })
    }

    async fn commit_start(
        &self,
        group: &str,
        offsets: &BTreeMap<TopicPartition, CommittedOffset>,
    ) -> Result<(), LinkerError> {
        let results = offset_commit(&self.mirror.target, group, &CommitAs::NonMember, offsets).await;
        let committed = results.and_then(|results| results.into_values().collect::<Result<(), _>>());
        let what = format!("commit the first offsets of group {group}");
        committed.map_err(|error| self.target_error(error, Resource::Group(group.to_owned()), "Read", what))
    }

    /// If the target has denied `operation` on `resource`, the fix is the command that grants it.
    fn target_error(
        &self,
        error: ClientError,
        resource: Resource,
        operation: &str,
        what: String,
    ) -> LinkerError {
        let denial = if matches!(resource, Resource::Group(_)) {
            ResponseError::GroupAuthorizationFailed
        } else {
            ResponseError::TopicAuthorizationFailed
        };
        if error.code() == Some(denial) {
            return lacking_at(Side::Target, self.mirror.target.config(), resource, operation, &what);
        }
        LinkerError::cluster(Side::Target, what)(error)
    }

    /// `None` if the cluster reports an error for the topic.
    ///
    /// # Errors
    /// The cluster does not respond.
    pub(crate) async fn find_topic(
        &self,
        side: Side,
        name: &str,
    ) -> Result<Option<TopicMetadata>, LinkerError> {
        let found = self.mirror.client(side).metadata(&[name]).await;
        let mut found = found.map_err(LinkerError::cluster(side, format!("look up topic {name}")))?;
        Ok(found.topics.remove(name).filter(|topic| topic.error.is_none()))
    }

    async fn existing_topic(&self, side: Side, name: &str) -> Result<TopicMetadata, LinkerError> {
        self.find_topic(side, name).await?.ok_or_else(|| LinkerError::Answer {
            side,
            problem: format!("the cluster does not list topic {name}"),
            fix: "check that the topic exists".into(),
        })
    }
}

fn changed_since_command(side: Side, name: &str) -> LinkerError {
    LinkerError::Answer {
        side,
        problem: format!("topic {name} is not the one that the command has observed"),
        fix: "repeat the command".into(),
    }
}
