//! How the holder and the fence member are known to a coordinator: as static members, or by their client ID.
//!
//! Static membership is usable from Kafka 2.4 on, and only with an `inter.broker.protocol.version` of at
//! least 2.3. On other clusters, Towpath's members are dynamic, and send their instance ID as the client ID.
//! DescribeGroups shows it, so a restarted service finds its member again.

use std::sync::Arc;

use bytes::Bytes;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::{
    DescribeGroupsRequest, GroupId, HeartbeatRequest, JoinGroupRequest, LeaveGroupRequest,
};
use kafka_protocol::protocol::{Request, StrBytes};
use tokio::sync::OnceCell;
use towpath_wire::client::admin::{GroupMember, describe_groups, leave_group};
use towpath_wire::client::{Client, ClientConfig, ClientError, Connection, Pending, To};
use towpath_wire::consumer::PROTOCOL_TYPE;

use crate::session::SESSIONS_MS;
use crate::static_member::{JOIN_VERSION, Join, text};

/// The last version of JoinGroup in which a dynamic member joins without first requesting a member ID
/// (KIP-394).
pub(crate) const DYNAMIC_JOIN_VERSION: i16 = 3;
/// The first version of LeaveGroup that removes several members, or a member by its instance ID.
pub(crate) const LEAVE_MANY_VERSION: i16 = 3;
/// The first version of DescribeGroups that shows instance IDs.
const DESCRIBE_STATIC_VERSION: i16 = 4;
/// No member has this ID, so the coordinator validates a request and then rejects it.
const PROBE: &str = "towpath-probe";

#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    Static,
    /// With the longest session that the cluster allows.
    Dynamic {
        session_ms: i32,
    },
}

/// One of Towpath's members of one group.
pub(crate) struct Identity {
    client: Client,
    group: String,
    instance_id: String,
    kind: OnceCell<Kind>,
}

impl Identity {
    pub fn new(client: &Client, group: &str, instance_id: &str) -> Identity {
        let (group, instance_id) = (group.into(), instance_id.into());
        Identity { client: client.clone(), group, instance_id, kind: OnceCell::new() }
    }

    pub async fn is_static(&self) -> Result<bool, ClientError> {
        Ok(self.kind().await? == Kind::Static)
    }

    /// The session of a dynamic member. `None`: the member is static, or has not sent a request yet.
    pub fn dynamic_session_ms(&self) -> Option<i32> {
        let Kind::Dynamic { session_ms } = self.kind.get()? else { return None };
        Some(*session_ms)
    }

    /// The `group_instance_id` of the member's requests.
    pub async fn sent_instance_id(&self) -> Result<Option<StrBytes>, ClientError> {
        Ok(self.is_static().await?.then(|| text(&self.instance_id)))
    }

    /// A connection to the coordinator on which `instance_id` can join.
    pub async fn connection(&self, instance_id: &str) -> Result<Arc<Connection>, ClientError> {
        if self.is_static().await? {
            self.client.connection(self.coordinator()).await
        } else {
            self.connection_as(instance_id).await
        }
    }

    pub async fn connection_as(&self, client_id: &str) -> Result<Arc<Connection>, ClientError> {
        let config = ClientConfig { client_id: client_id.into(), ..self.client.config().clone() };
        self.client.connection_with(self.coordinator(), &config).await
    }

    /// Sends the JoinGroup request of a static member, or its equivalent for a dynamic member.
    pub async fn begin_join(
        &self,
        connection: &Connection,
        mut join: JoinGroupRequest,
    ) -> Result<Pending<JoinGroupRequest>, ClientError> {
        let Kind::Dynamic { session_ms } = self.kind().await? else {
            return connection.begin(&join, JOIN_VERSION).await;
        };
        if join.group_instance_id.take().is_none() {
            // The caller wants an unused member ID, not a membership.
            return connection.begin(&join, JOIN_VERSION).await;
        }
        join.session_timeout_ms = join.session_timeout_ms.min(session_ms);
        connection.begin(&join, connection.version_up_to::<JoinGroupRequest>(DYNAMIC_JOIN_VERSION)?).await
    }

    /// The member ID to join with; `known` may be empty. A coordinator replaces an earlier static member by
    /// itself. A dynamic member continues under the earlier member's ID instead, and removes duplicates from
    /// lost responses: each rebalance would wait for them.
    pub async fn member_id_for_join(&self, known: &str) -> Result<String, ClientError> {
        if self.is_static().await? {
            return Ok(known.into());
        }
        let mut ids = self.member_ids_of(&self.instance_id).await?;
        let Some(index) = ids.iter().position(|id| known.is_empty() || id == known) else {
            return Ok(known.into());
        };
        let id = ids.remove(index);
        if !ids.is_empty() {
            leave_group(&self.client, &self.group, &ids, "duplicate of Towpath's member").await?;
        }
        Ok(id)
    }

    /// The dynamic members that have this client ID.
    pub async fn member_ids_of(&self, client_id: &str) -> Result<Vec<String>, ClientError> {
        let described = Box::pin(describe_groups(&self.client, &[&self.group])).await?.remove(&self.group);
        let members = match described.transpose() {
            Err(error) if error.code() == Some(ResponseError::GroupIdNotFound) => Vec::new(),
            described => described?.map(|group| group.members).unwrap_or_default(),
        };
        let is_named = |member: &GroupMember| member.instance_id.is_none() && member.client_id == client_id;
        Ok(members.into_iter().filter(is_named).map(|member| member.member_id).collect())
    }

    async fn kind(&self) -> Result<Kind, ClientError> {
        self.kind.get_or_try_init(|| Box::pin(self.detect())).await.copied()
    }

    async fn detect(&self) -> Result<Kind, ClientError> {
        // A member that joined before the cluster was upgraded stays dynamic.
        if self.member_ids_of(&self.instance_id).await?.is_empty() && self.accepts_static_members().await? {
            return Ok(Kind::Static);
        }
        let [longer @ .., shortest] = SESSIONS_MS;
        for session_ms in longer {
            if self.accepts_session(session_ms).await? {
                return Ok(Kind::Dynamic { session_ms });
            }
        }
        Ok(Kind::Dynamic { session_ms: shortest })
    }

    async fn accepts_static_members(&self) -> Result<bool, ClientError> {
        let needed = [
            (JoinGroupRequest::KEY, JOIN_VERSION),
            (LeaveGroupRequest::KEY, LEAVE_MANY_VERSION),
            (DescribeGroupsRequest::KEY, DESCRIBE_STATIC_VERSION),
        ];
        if !needed.into_iter().all(|(api, version)| self.client.supports(api, version)) {
            return Ok(false);
        }
        // ApiVersions does not show the inter-broker protocol version.
        let probe = HeartbeatRequest::default()
            .with_group_id(GroupId(text(&self.group)))
            .with_member_id(text(PROBE))
            .with_group_instance_id(Some(text(PROBE)));
        let response = self.client.send(self.coordinator(), probe).await?;
        Ok(response.error_code != ResponseError::UnsupportedVersion.code())
    }

    async fn accepts_session(&self, session_ms: i32) -> Result<bool, ClientError> {
        use ResponseError as E;
        let probe = Join {
            group: &self.group,
            member_id: PROBE,
            instance_id: PROBE,
            session_ms,
            rebalance_ms: session_ms,
            protocol_type: PROTOCOL_TYPE,
            protocols: vec![(PROBE, Bytes::new())],
        };
        let response =
            self.client.send(self.coordinator(), probe.request().with_group_instance_id(None)).await?;
        match E::try_from_code(response.error_code) {
            Some(E::InvalidSessionTimeout) => Ok(false),
            None | Some(E::UnknownMemberId | E::InconsistentGroupProtocol | E::GroupMaxSizeReached) => {
                Ok(true)
            }
            Some(code) => {
                let subject = format!("group {}", self.group);
                Err(ClientError::Kafka { api: "JoinGroup", subject, code, message: None })
            }
        }
    }

    fn coordinator(&self) -> To {
        To::Coordinator(self.group.clone())
    }
}
