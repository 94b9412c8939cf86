//! Metadata: brokers, topics, partitions and their leaders.

use kafka_protocol::ResponseError;
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::metadata_response::{
    MetadataResponseBroker, MetadataResponsePartition, MetadataResponseTopic,
};
use kafka_protocol::messages::{MetadataRequest, MetadataResponse, TopicName};
use kafka_protocol::protocol::StrBytes;

use crate::acl::{Operation, Resource};
use crate::api::admin::{create_topics, partition_limits};
use crate::api::repeats::retain_first;
use crate::api::replication_factor;
use crate::api::routing::{Node, Routing};
use crate::api::topics::{OPERATIONS_NOT_REQUESTED, topic_name};
use crate::authorizer::Access;
use crate::client::ClientContext;
use crate::metadata::{Image, TopicImage};
use crate::state::BrokerState;

/// Answers one Metadata request. An unknown topic is created when client and configuration both allow it. Of
/// a topic that the client may not describe, the answer does not even tell whether it exists.
pub async fn handle(
    broker: &BrokerState,
    ctx: &ClientContext,
    version: i16,
    request: MetadataRequest,
) -> MetadataResponse {
    let access = broker.authorizer.access(ctx, "Metadata");
    let image = broker.metadata.image();
    let view = View {
        broker,
        routing: Routing::new(broker, ctx, &image),
        ctx,
        access: &access,
        version,
        // Before version 4 every request allows creation.
        create: broker.config.auto_create_topics && (version < 4 || request.allow_auto_topic_creation),
        shows_operations: request.include_topic_authorized_operations,
    };

    let all = match &request.topics {
        None => true,
        Some(topics) => version == 0 && topics.is_empty(),
    };
    let topics = if all {
        let topics = image.topics_by_name.values();
        let shown = topics.filter(|topic| access.allows(Operation::Describe, Resource::topic(&topic.name)));
        shown.map(|topic| view.known(topic)).collect()
    } else {
        view.named(&image, request.topics.unwrap_or_default()).await
    };
    let routing = &view.routing;
    MetadataResponse::default()
        .with_brokers(routing.nodes().map(described).collect())
        .with_cluster_id(Some(StrBytes::from_string(image.cluster_id.clone())))
        .with_controller_id(routing.controller())
        .with_topics(topics)
        .with_cluster_authorized_operations(if request.include_cluster_authorized_operations {
            cluster_operations(&access)
        } else {
            OPERATIONS_NOT_REQUESTED
        })
}

/// The operations that the client may do on the cluster; none if it may not describe it.
pub fn cluster_operations(access: &Access) -> i32 {
    match access.check(Operation::Describe, Resource::CLUSTER) {
        Ok(()) => access.operations(Resource::CLUSTER),
        Err(_) => 0,
    }
}

fn described(node: Node) -> MetadataResponseBroker {
    MetadataResponseBroker::default()
        .with_node_id(node.id)
        .with_host(node.host)
        .with_port(node.port)
        .with_rack(node.rack)
}

struct View<'a> {
    broker: &'a BrokerState,
    routing: Routing<'a>,
    ctx: &'a ClientContext,
    access: &'a Access<'a>,
    version: i16,
    create: bool,
    /// Whether the client asked for its operations on each topic.
    shows_operations: bool,
}

impl View<'_> {
    async fn named(&self, image: &Image, mut asked: Vec<MetadataRequestTopic>) -> Vec<MetadataResponseTopic> {
        // The Java client sends an empty name with a topic ID.
        for topic in asked.iter_mut().filter(|topic| !topic.topic_id.is_nil()) {
            topic.name.take_if(|name| name.is_empty());
        }
        retain_first(&mut asked, |topic| topic.name.clone().ok_or(topic.topic_id));
        let mut created_partitions = 0;
        let mut topics = Vec::with_capacity(asked.len());
        for topic in asked {
            topics.push(match &topic.name {
                Some(name) => self.by_name(image, name, &mut created_partitions).await,
                None => self.by_id(image, &topic),
            });
        }
        topics
    }

    fn by_id(&self, image: &Image, asked: &MetadataRequestTopic) -> MetadataResponseTopic {
        let found = image.visible_topic(asked.topic_id).ok_or(ResponseError::UnknownTopicId);
        // Whoever knows an id may know that it exists, but not its name.
        let shown = found.and_then(|topic| {
            self.access.check(Operation::Describe, Resource::topic(&topic.name))?;
            Ok(self.known(topic))
        });
        shown.unwrap_or_else(|error| self.unknown(None, error).with_topic_id(asked.topic_id))
    }

    async fn by_name(
        &self,
        image: &Image,
        name: &TopicName,
        created_partitions: &mut usize,
    ) -> MetadataResponseTopic {
        self.broker.topic_uses.requested(image, self.ctx, name);
        if let Err(error) = self.access.check(Operation::Describe, Resource::topic(name)) {
            self.broker.topic_uses.denied_lookup(self.ctx, name);
            return self.unknown(Some(name), error);
        }
        if let Some(topic) = image.topic(name) {
            return self.known(topic);
        }
        if let Err(error) = crate::metadata::validate_topic_name(name) {
            tracing::debug!(%error, "metadata of an invalid topic name");
            return self.missing(name, ResponseError::InvalidTopicException);
        }
        if !self.create || self.broker.topic_uses.is_reserved(image, name) {
            return self.missing(name, ResponseError::UnknownTopicOrPartition);
        }
        if !self.access.allows(Operation::Create, Resource::CLUSTER)
            && let Err(error) = self.access.check(Operation::Create, Resource::topic(name))
        {
            return self.unknown(Some(name), error);
        }
        *created_partitions += self.broker.config.partitions_default as usize;
        if partition_limits::check_request(*created_partitions).is_err() {
            // The client retries, and its next request creates further topics.
            return self.missing(name, ResponseError::LeaderNotAvailable);
        }
        match create_topics::auto_create(self.broker, self.ctx, name).await {
            Ok(topic) => self.known(&topic),
            Err(refused) => self.missing(name, refused.error),
        }
    }

    fn known(&self, topic: &TopicImage) -> MetadataResponseTopic {
        let factor = replication_factor::for_metadata(topic, self.ctx);
        let partitions = topic.partitions.iter().enumerate().map(|(index, partition)| {
            let replicas = self.routing.listed_replicas(partition, factor);
            MetadataResponsePartition::default()
                .with_error_code(replicas.error_code)
                .with_partition_index(index as i32)
                .with_leader_id(replicas.leader)
                .with_leader_epoch(if self.version >= 7 { partition.leader_epoch } else { -1 })
                .with_replica_nodes(replicas.all)
                .with_isr_nodes(replicas.in_sync)
                .with_offline_replicas(replicas.offline)
        });
        MetadataResponseTopic::default()
            .with_name(Some(topic_name(&topic.name)))
            .with_topic_id(topic.id)
            .with_is_internal(topic.internal)
            .with_partitions(partitions.collect())
            .with_topic_authorized_operations(self.operations(&topic.name))
    }

    /// A topic that does not exist, for a client that may know this. As in Kafka, it is told what it could
    /// do.
    fn missing(&self, name: &TopicName, error: ResponseError) -> MetadataResponseTopic {
        self.unknown(Some(name), error).with_topic_authorized_operations(self.operations(name))
    }

    fn operations(&self, topic: &str) -> i32 {
        if self.shows_operations {
            self.access.operations(Resource::topic(topic))
        } else {
            OPERATIONS_NOT_REQUESTED
        }
    }

    fn unknown(&self, name: Option<&TopicName>, error: ResponseError) -> MetadataResponseTopic {
        // Null names exist from version 12 on.
        let name = name.cloned().or_else(|| (self.version < 12).then(TopicName::default));
        MetadataResponseTopic::default()
            .with_error_code(error.code())
            .with_name(name)
            .with_topic_authorized_operations(OPERATIONS_NOT_REQUESTED)
    }
}
