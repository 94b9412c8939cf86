//! Recognises a Kafka Streams application on the source, running or stopped, and finds its internal topics.

use kafka_protocol::ResponseError;
use towpath_linker_base::error::{LinkerError, Side};
use towpath_linker_groups::positions::{committed, to_positions};
use towpath_plans::commit_metadata;
use towpath_plans::gates::{StreamsObserved, is_changelog_topic, is_internal_topic};
use towpath_plans::transition::Position;
use towpath_wire::client::admin::list_groups;
use towpath_wire::client::{ClientError, ClusterMetadata};
use towpath_wire::consumer::STREAMS;

use super::{Observer, Seen};

impl Observer<'_> {
    /// `None` if the group is not a Kafka Streams application.
    pub(super) async fn streams(&self, group: &Seen) -> Result<Option<StreamsObserved>, LinkerError> {
        // An empty or rebalancing group has no assignor.
        if group.assignor.as_deref().is_some_and(|assignor| assignor != STREAMS) {
            return Ok(None);
        }
        let listed = self.link.other_topics.source_topics(self.link).await?;
        let what = format!("describe the application of group {}", self.group.name);
        self.streams_among(&listed.metadata, group).await.map_err(LinkerError::cluster(Side::Source, what))
    }

    async fn streams_among(
        &self,
        all: &ClusterMetadata,
        group: &Seen,
    ) -> Result<Option<StreamsObserved>, ClientError> {
        let (client, name) = (&self.link.source.client, &self.group.name);
        // Faust names its changelogs as Kafka Streams does, and an empty group shows no assignor.
        let is_faust = all.topics.contains_key(&format!("{name}-__assignor-__leader"));
        let mut internal_topics: Vec<String> =
            all.topics.keys().filter(|topic| !is_faust && is_internal_topic(name, topic)).cloned().collect();
        if !internal_topics.is_empty() {
            let mut groups = Vec::new();
            for other in list_groups(client).await?.into_iter().map(|listed| listed.group) {
                let may_own = other.len() > name.len()
                    && internal_topics.iter().any(|topic| is_internal_topic(&other, topic));
                // A plain group `orders-daily` does not own `orders-daily-counts-changelog`. A group that
                // cannot be read may.
                if may_own
                    && committed(client, &other)
                        .await
                        .map_or(true, |offsets| to_positions(&offsets).iter().any(has_stream_time))
                {
                    groups.push(other);
                }
            }
            internal_topics.retain(|topic| is_own(name, topic, &groups, &group.members.topics));
        }
        let recognised_by = if group.assignor.is_some() {
            "its assignor"
        } else if group.committed.iter().any(has_stream_time) {
            "the metadata of its committed offsets"
        } else if !internal_topics.is_empty() {
            "the names of its internal topics"
        } else if self.group.streams.is_some() {
            "the plan"
        } else {
            return Ok(None);
        };
        // A Metadata response for all topics omits those that the service may not describe. A request by name
        // is denied, whether the topic exists or not. The request does not create the topic.
        let probe = format!("{name}-towpath-changelog");
        let probed = client.metadata(&[&probe]).await?.topics.remove(&probe).and_then(|topic| topic.error);
        Ok(Some(StreamsObserved {
            recognised_by: recognised_by.to_owned(),
            internal_topics,
            may_have_hidden_topics: probed == Some(ResponseError::TopicAuthorizationFailed),
        }))
    }
}

/// Whether a topic that is named like an internal topic of `application_id` is one. An application consumes
/// its repartition topics and never commits offsets of its changelogs. The topics of an application
/// `orders-eu` also begin with `orders-`.
pub(crate) fn is_own(
    application_id: &str,
    topic: &String,
    applications: &[String],
    consumed: &[String],
) -> bool {
    if consumed.contains(topic) {
        return !is_changelog_topic(application_id, topic);
    }
    !applications.iter().any(|other| other.len() > application_id.len() && is_internal_topic(other, topic))
}

pub(crate) fn has_stream_time(at: &Position) -> bool {
    at.metadata.as_deref().is_some_and(commit_metadata::has_stream_time)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_similar_name_does_not_make_a_topic_the_applications_own() {
        let groups = ["orders", "orders-eu"].map(String::from);
        let consumed = ["orders-db-changelog", "orders-eu-by-key-repartition"].map(String::from);
        let own = |topic: &str| is_own("orders", &topic.to_owned(), &groups, &consumed);
        assert!(own("orders-counts-changelog") && own("orders-eu-by-key-repartition"));
        assert!(!own("orders-eu-counts-changelog") && !own("orders-db-changelog"));
    }
}
