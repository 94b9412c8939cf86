//! Searches the source for the topics that an application writes, and names the possible outputs that the
//! search could not cover.

use std::collections::BTreeSet;

use kafka_protocol::ResponseError;
use towpath_linker_base::cluster::acls::Listing;
use towpath_linker_mirror::write::padding::describe_writers;
use towpath_plans::acls::Writable;
use towpath_wire::client::admin::list_transactions;
use towpath_wire::client::{Capability, ClientError};

use super::Observer;
use super::application::led_partitions;
use crate::link::access::permissions::principal;

/// On a larger cluster, only the mirrored topics are searched for the application's producers.
const SEARCHED_PARTITIONS_MAX: usize = 20_000;
/// The limit for a source without DescribeProducers, where the search has to fetch records.
const READ_PARTITIONS_MAX: usize = 200;

#[derive(Default)]
pub(super) struct Outputs {
    pub found: Vec<String>,
    /// See [`towpath_plans::gates::ApplicationObserved::unsearched`].
    pub unsearched: Vec<String>,
}

impl Observer<'_> {
    /// `writers` are the producer IDs in the application's internal topics. `committer` is the producer ID of
    /// its latest offset commit.
    pub(super) async fn search_outputs(
        &self,
        writers: BTreeSet<i64>,
        committer: Option<i64>,
    ) -> Result<Outputs, ClientError> {
        let (source, mut producer_ids) = (&self.link.source, writers);
        let listed = list_transactions(&source.client, &[]).await.unwrap_or_default();
        producer_ids.extend(
            listed
                .iter()
                .filter(|one| self.group.owns_transactional_id(&one.transactional_id))
                .map(|one| one.producer_id),
        );
        // The committer is only one of the instances.
        let knows_producers = !producer_ids.is_empty();
        producer_ids.extend(committer);
        let metadata = source.client.metadata_all_uncached().await?;
        let mut partitions = led_partitions(&metadata);
        let has_state = source.client.offers(Capability::ProducerState);
        if partitions.len() > if has_state { SEARCHED_PARTITIONS_MAX } else { READ_PARTITIONS_MAX } {
            partitions = self.topics.may_commit_in();
        }
        let (mut found, mut searched, mut denied) = (BTreeSet::new(), BTreeSet::new(), BTreeSet::new());
        for (id, described) in describe_writers(&source.client, &partitions).await? {
            match described {
                Ok(producers) if producers.iter().any(|one| producer_ids.contains(&one.producer_id)) => {
                    found.insert(id.topic)
                }
                Ok(_) => searched.insert((id.topic, id.partition)),
                Err(error) if self.topics.placed(&id).is_some() => return Err(error),
                Err(error) if error.code() == Some(ResponseError::TopicAuthorizationFailed) => {
                    denied.insert(id.topic)
                }
                Err(_) => continue,
            };
        }

        let listing = Listing::of(&source.client).await.unwrap_or(Listing::Hidden);
        let writable = Writable::by(self.group, listing.acls(), &principal(&source.config));
        let mut unsearched = writable.patterns();
        unsearched.retain(|name| !metadata.topics.contains_key(name));
        if !matches!(listing, Listing::Hidden) {
            self.retain_hidden(&mut unsearched).await;
        }
        // If nothing was found, the producer state has expired, so no topic counts as searched.
        for (name, topic) in
            metadata.topics.iter().filter(|(name, topic)| !topic.internal && !found.contains(*name))
        {
            let is_searched = knows_producers
                && has_state
                && !found.is_empty()
                && topic.partitions.iter().all(|one| searched.contains(&(name.clone(), one.index)));
            if !is_searched && writable.includes(name, !denied.contains(name)) {
                unsearched.insert(name.clone());
            }
        }
        Ok(Outputs { found: found.into_iter().collect(), unsearched: unsearched.into_iter().collect() })
    }

    /// Keeps the names and prefixes that the service may not describe. The source denies a Metadata request
    /// for such a name, whether or not the topic exists.
    async fn retain_hidden(&self, patterns: &mut BTreeSet<String>) {
        if patterns.is_empty() {
            return;
        }
        let probe = |pattern: &String| pattern.replace('*', "towpath-probe");
        let probes: Vec<String> = patterns.iter().map(probe).collect();
        let Ok(probed) = self.link.source.client.metadata(&probes).await else { return };
        patterns.retain(|pattern| {
            probed
                .topics
                .get(&probe(pattern))
                .is_some_and(|topic| topic.error == Some(ResponseError::TopicAuthorizationFailed))
        });
    }
}
