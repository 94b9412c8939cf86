//! What a cluster allows this client. None of these requests changes anything.

use std::collections::BTreeMap;

use futures::FutureExt;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::describe_acls_response::DescribeAclsResource;
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::{
    ApiKey, DescribeAclsRequest, DescribeAclsResponse, DescribeClusterRequest, EndTxnRequest,
    MetadataRequest, ProducerId, TransactionalId,
};
use towpath_acl::{ANY, Operation, ResourceType};

use super::{Each, name, only, text};
use crate::client::{Capability, Client, ClientError, To};

/// The value of `authorized_operations` when a cluster does not report them. Its bits allow nothing.
pub const OPERATIONS_NOT_REPORTED: i32 = i32::MIN;
/// A version of the protocol before KIP-890 part 2.
const END_TXN_VERSION: i16 = 1;

/// What the client may do with a topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TopicOperations {
    /// One bit for each operation code (KIP-430), or [`OPERATIONS_NOT_REPORTED`]; 0 without Describe.
    pub allowed: i32,
    /// `false` also if the client may not describe the topic.
    pub exists: bool,
}

/// The authorized operations on topics. Kafka also reports them for a topic that does not exist.
///
/// # Errors
/// The cluster does not respond.
pub async fn topic_operations(
    client: &Client,
    topics: impl IntoIterator<Item = String>,
) -> Result<BTreeMap<String, TopicOperations>, ClientError> {
    let topics = Vec::from_iter(topics);
    let found = client.batched(
        |all| &all.topic_operations,
        topics,
        |client, topics| on_topics(client, topics).boxed(),
    );
    found.await?.into_iter().map(|(topic, outcome)| Ok((topic, outcome?))).collect()
}

async fn on_topics(
    client: &Client,
    topics: Vec<String>,
) -> Result<Each<String, TopicOperations>, ClientError> {
    let topics = topics.into_iter().map(|topic| MetadataRequestTopic::default().with_name(Some(name(topic))));
    let topics: Vec<_> = topics.collect();
    if topics.is_empty() {
        return Ok(BTreeMap::new());
    }
    let request = MetadataRequest::default()
        .with_topics(Some(topics))
        .with_allow_auto_topic_creation(false)
        .with_include_topic_authorized_operations(true);
    let response = client.send(To::Any, request).await?;
    let each = response.topics.iter().filter_map(|topic| {
        let allowed =
            match (ResponseError::try_from_code(topic.error_code), topic.topic_authorized_operations) {
                (Some(ResponseError::TopicAuthorizationFailed), _) => 0,
                // Describe is allowed, so the cluster has left the field empty.
                (_, 0) => OPERATIONS_NOT_REPORTED,
                (_, allowed) => allowed,
            };
        Some((
            topic.name.as_ref()?.to_string(),
            Ok(TopicOperations { allowed, exists: topic.error_code == 0 }),
        ))
    });
    Ok(each.collect())
}

/// The operations that the client has on the cluster itself, as a bit field (KIP-430).
///
/// # Errors
/// The cluster does not respond.
pub async fn cluster_operations(client: &Client) -> Result<i32, ClientError> {
    let found = client.batched(
        |all| &all.cluster_operations,
        vec![()],
        |client, _| async move { Ok([((), Ok(on_cluster(client).await?))].into()) }.boxed(),
    );
    only(found.await?)
}

async fn on_cluster(client: &Client) -> Result<i32, ClientError> {
    let request = DescribeClusterRequest::default().with_include_cluster_authorized_operations(true);
    match client.send(To::Any, request).await {
        Ok(response) => Ok(response.cluster_authorized_operations),
        Err(error) if error.is_unsupported() => {
            /// Later versions of Metadata leave these operations to DescribeCluster (KIP-700).
            const METADATA_MAX: i16 = 10;
            let request = MetadataRequest::default()
                .with_topics(Some(Vec::new()))
                .with_include_cluster_authorized_operations(true);
            let response = client.send_up_to(To::Any, request, METADATA_MAX).boxed().await?;
            Ok(response.cluster_authorized_operations)
        }
        Err(error) => Err(error),
    }
}

/// Whether the cluster restricts what a principal may do.
///
/// # Errors
/// The cluster does not respond.
pub async fn has_authorizer(client: &Client) -> Result<bool, ClientError> {
    if is_denied_describe(client).await {
        return Ok(true);
    }
    let of_one_group = all_acls()
        .with_resource_type_filter(ResourceType::Group as i8)
        .with_resource_name_filter(Some(text("towpath")));
    match describe_acls(client, of_one_group).await {
        Ok(_) => Ok(true),
        // An old or managed cluster does not show its ACLs. If it requires a login, it is assumed to restrict access.
        Err(ClientError::Unsupported { .. }) => Ok(client.config().security.has_login()),
        Err(error) => match error.code() {
            Some(code) if !code.is_retriable() => Ok(code != ResponseError::SecurityDisabled),
            _ => Err(error),
        },
    }
}

/// All ACLs of the cluster, or `None` if it does not show them to this client.
///
/// # Errors
/// The cluster does not respond.
pub async fn visible_acls(client: &Client) -> Result<Option<Vec<DescribeAclsResource>>, ClientError> {
    if is_denied_describe(client).await {
        return Ok(None);
    }
    match describe_acls(client, all_acls()).await {
        Ok(listed) => Ok(Some(listed.resources)),
        Err(ClientError::Unsupported { .. }) => Ok(None),
        Err(error) if error.code().is_some_and(|code| !code.is_retriable()) => Ok(None),
        Err(error) => Err(error),
    }
}

/// A denied DescribeAcls request would show the same, but would appear in the cluster's audit log.
async fn is_denied_describe(client: &Client) -> bool {
    let allowed = cluster_operations(client).await.unwrap_or(OPERATIONS_NOT_REPORTED);
    allowed != OPERATIONS_NOT_REPORTED && allowed & Operation::Describe.bit() == 0
}

/// The filter that matches every ACL.
pub fn all_acls() -> DescribeAclsRequest {
    DescribeAclsRequest::default()
        .with_resource_type_filter(ANY)
        .with_resource_name_filter(None)
        .with_pattern_type_filter(ANY)
        .with_principal_filter(None)
        .with_host_filter(None)
        .with_operation(ANY)
        .with_permission_type(ANY)
}

async fn describe_acls(
    client: &Client,
    request: DescribeAclsRequest,
) -> Result<DescribeAclsResponse, ClientError> {
    let response = client.send(To::Any, request).boxed().await?;
    let message = response.error_message.as_deref();
    ClientError::check("DescribeAcls", || "the ACLs".into(), response.error_code, message)?;
    Ok(response)
}

/// Whether the client has IdempotentWrite on the cluster; `None` where producers do not need it. The release
/// that dropped the need (KIP-679) added DescribeCluster. The test takes a producer ID, which stays unused.
///
/// # Errors
/// The cluster does not respond.
pub async fn has_idempotent_write(client: &Client) -> Result<Option<bool>, ClientError> {
    if !client.offers(Capability::Acls) || client.supports(ApiKey::DescribeCluster as i16, 0) {
        return Ok(None);
    }
    match super::new_producer(client).await {
        Ok(_) => Ok(Some(true)),
        Err(error) if error.code() == Some(ResponseError::ClusterAuthorizationFailed) => Ok(Some(false)),
        Err(error) if error.is_unsupported() => Ok(None),
        Err(error) => Err(error),
    }
}

/// Whether the client has Write on each transactional id. No response reports that, so this sends EndTxn for
/// a producer id that no cluster assigns: the broker checks the permission first, and the coordinator rejects
/// the id. Empty for a cluster without transactions.
///
/// # Errors
/// The cluster does not respond.
pub async fn may_write_transactional_ids(
    client: &Client,
    transactional_ids: impl IntoIterator<Item = String>,
) -> Result<BTreeMap<String, bool>, ClientError> {
    // Not routed: NOT_COORDINATOR is a result here, and FindCoordinator would create `__transaction_state`.
    let connection = client.probe_connection().await?;
    let mut allowed = BTreeMap::new();
    if !connection.versions().offers(Capability::Transactions) {
        return Ok(allowed);
    }
    for id in transactional_ids {
        let request = EndTxnRequest::default()
            .with_transactional_id(TransactionalId(text(&id)))
            .with_producer_id(ProducerId(i64::MAX))
            .with_committed(false);
        let response = connection.send_up_to(request, END_TXN_VERSION).await?;
        allowed.insert(id, response.error_code != ResponseError::TransactionalIdAuthorizationFailed.code());
    }
    Ok(allowed)
}
