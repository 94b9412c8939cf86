//! The fence member: a static member of the source group that keeps every other client from consuming and
//! committing, while the group moves and as long as it is on the target.
//!
//! Its protocol type is its own, so Apache Kafka rejects every other JoinGroup
//! (`INCONSISTENT_GROUP_PROTOCOL`) and every commit from elsewhere (`UNKNOWN_MEMBER_ID`). The fence is in
//! place only after SyncGroup and a heartbeat: only then has the coordinator persisted it. A join that the
//! coordinator still delays (`group.initial.rebalance.delay.ms`, the first one of an empty group) keeps other
//! clients out too, but is lost when the coordinator moves: nothing may rely on it.

mod renewal;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::JoinGroupResponse;
use kafka_protocol::protocol::StrBytes;
use parking_lot::Mutex;
use towpath_env::Env;
use towpath_linker_base::error::{LinkerError, Side};
use towpath_plans::transition::FenceHold;
use towpath_wire::client::admin::GroupMember;
use towpath_wire::client::{Client, ClientError, Connection, To};

use crate::identity::Identity;
use crate::members;
use crate::session::{SESSIONS_MS, SessionTimeout};
use crate::static_member::{self, Join, SYNC_VERSION, text};

/// The backoff after a retriable JoinGroup error.
pub const JOIN_RETRY_BACKOFF: Duration = Duration::from_millis(20);
/// Protocol type and protocol name of the fence member.
pub const PROTOCOL: &str = "towpath-fence";
/// How long a fence outlives its service where the cluster's default allows it.
pub const SESSION_MAX: Duration = Duration::from_millis(SESSIONS_MS[0].unsigned_abs() as u64);
/// How long a coordinator may delay the JoinGroup response: `group.initial.rebalance.delay.ms` and a margin.
const JOIN_TIMEOUT: Duration = Duration::from_secs(60);

/// The fence of one group.
pub struct Fence {
    client: Client,
    env: Env,
    group: String,
    instance_id: String,
    pub(crate) identity: Identity,
    pub(crate) session: SessionTimeout,
    connection: Mutex<Option<Arc<Connection>>>,
    /// The member id that the coordinator gave to the last join of this process, journaled or not.
    last_member_id: Mutex<Option<String>>,
    /// The membership that was renewed last, with its current generation.
    renewed: Mutex<Option<FenceHold>>,
    renewing: tokio::sync::Mutex<()>,
}

/// The outcome of an attempt to join.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum JoinOutcome {
    /// The fence is a member, confirmed by a heartbeat.
    Member(FenceHold),
    /// The group has other members. The caller describes the group, and retries.
    Occupied,
    /// Try again: the coordinator has moved, or began a new generation meanwhile.
    Retry,
}

/// Whether the coordinator still knows one of Towpath's members.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Membership {
    /// The member is still in the group.
    Present,
    /// The membership has ended. Contains the name of the coordinator's error code, or another reason.
    Gone(String),
}

impl Fence {
    pub fn new(client: Client, env: Env, group: &str, instance_id: String) -> Fence {
        Fence {
            identity: Identity::new(&client, group, &instance_id),
            client,
            env,
            group: group.into(),
            instance_id,
            session: SessionTimeout::new(),
            connection: Mutex::default(),
            last_member_id: Mutex::default(),
            renewed: Mutex::default(),
            renewing: tokio::sync::Mutex::default(),
        }
    }

    pub fn instance_id(&self) -> &str {
        &self.instance_id
    }

    /// Evicts `evicted` from the group and joins as the fence member: both requests are pipelined on one
    /// connection, whose order the coordinator keeps, so that an evicted client can hardly rejoin in between.
    /// A fence with the same instance ID is taken over.
    ///
    /// # Errors
    /// The coordinator is unavailable, or returns a non-retriable error.
    pub async fn join(&self, evicted: &[GroupMember]) -> Result<JoinOutcome, LinkerError> {
        let to = To::Coordinator(self.group.clone());
        let connection = match self.connection().await {
            Ok(connection) => connection,
            Err(error) => return self.handle_client_error("reach its coordinator", error),
        };
        let member_id = match self.identity.member_id_for_join("").await {
            Ok(member_id) => member_id,
            Err(error) => return self.handle_client_error("describe its group", error),
        };
        let pending_leaves = match evicted {
            [] => None,
            evicted => Some(members::begin_leave(&connection, &self.group, evicted).await),
        };
        let response = match self.send_join(&connection, &member_id).await {
            Ok(response) => response,
            // If only the response was lost, the next join replaces that member: both have the same instance
            // ID.
            Err(error) => return self.handle_client_error("join", error),
        };
        match pending_leaves {
            Some(Ok(pending_leaves)) => {
                for pending_leave in pending_leaves {
                    members::read_leave(&self.group, pending_leave.wait().await)?;
                }
            }
            Some(Err(error)) => return self.handle_client_error("evict members", error),
            None => {}
        }
        if let Some(code) = ResponseError::try_from_code(response.error_code) {
            if code.is_retriable() {
                self.drop_connection(&to);
            }
            return self.handle_join_error(code);
        }
        *self.last_member_id.lock() = Some(response.member_id.to_string());
        let hold = FenceHold {
            member_id: response.member_id.to_string(),
            instance_id: self.instance_id.clone(),
            generation: response.generation_id,
            session_timeout_ms: Some(self.session.grant(self.identity.dynamic_session_ms())),
            since_ms: self.env.now_ms(),
            assignors: Vec::new(),
        };
        if let Some(code) = self.sync(&connection, &hold).await? {
            use ResponseError as E;
            return match code {
                E::RebalanceInProgress | E::UnknownMemberId | E::IllegalGeneration | E::FencedInstanceId => {
                    Ok(JoinOutcome::Retry)
                }
                code if code.is_retriable() => Ok(JoinOutcome::Retry),
                code => Err(self.request_error("complete its join", self.kafka_error("SyncGroup", code))),
            };
        }
        match self.heartbeat(&hold).await? {
            Membership::Present => {
                // Heartbeats and commits use the shared connection.
                *self.connection.lock() = None;
                Ok(JoinOutcome::Member(FenceHold { since_ms: self.env.now_ms(), ..hold }))
            }
            Membership::Gone(_) => Ok(JoinOutcome::Retry),
        }
    }

    /// A connection of the fence's own until it has joined: the coordinator may delay a JoinGroup, and with
    /// it every later request on the same connection.
    async fn connection(&self) -> Result<Arc<Connection>, ClientError> {
        if let Some(connection) = self.connection.lock().clone().filter(|open| open.is_usable()) {
            return Ok(connection);
        }
        let connection = self.identity.connection(&self.instance_id).await?;
        *self.connection.lock() = Some(connection.clone());
        Ok(connection)
    }

    fn drop_connection(&self, to: &To) {
        *self.connection.lock() = None;
        self.client.forget_route(to);
    }

    fn handle_client_error(&self, what: &str, error: ClientError) -> Result<JoinOutcome, LinkerError> {
        self.drop_connection(&To::Coordinator(self.group.clone()));
        if error.is_retriable() || error.is_outcome_unknown() {
            Ok(JoinOutcome::Retry)
        } else {
            Err(self.request_error(what, error))
        }
    }

    /// Sends JoinGroup. `member_id` is empty unless an existing member rejoins.
    async fn send_join(
        &self,
        connection: &Connection,
        member_id: &str,
    ) -> Result<JoinGroupResponse, ClientError> {
        let session_ms = self.session.requested_ms();
        let request = Join {
            group: &self.group,
            member_id,
            instance_id: &self.instance_id,
            session_ms,
            rebalance_ms: JOIN_TIMEOUT.as_millis() as i32,
            protocol_type: PROTOCOL,
            protocols: vec![(PROTOCOL, Bytes::new())],
        }
        .request();
        let mut cancel_guard = JoinCancelGuard(Some(self));
        let response = self.identity.begin_join(connection, request).await?.wait_within(JOIN_TIMEOUT).await;
        cancel_guard.0 = None;
        response
    }

    fn handle_join_error(&self, code: ResponseError) -> Result<JoinOutcome, LinkerError> {
        use ResponseError as E;
        match code {
            E::InconsistentGroupProtocol => Ok(JoinOutcome::Occupied),
            E::InvalidSessionTimeout if self.session.shorten(self.session.requested_ms()) => {
                Ok(JoinOutcome::Retry)
            }
            E::UnknownMemberId | E::FencedInstanceId | E::RebalanceInProgress => Ok(JoinOutcome::Retry),
            code if code.is_retriable() => Ok(JoinOutcome::Retry),
            code => Err(self.request_error("join", self.kafka_error("JoinGroup", code))),
        }
    }

    /// Sends SyncGroup, and returns the response's error code, if any.
    async fn sync(
        &self,
        connection: &Connection,
        hold: &FenceHold,
    ) -> Result<Option<ResponseError>, LinkerError> {
        let own = (text(&hold.member_id), Bytes::new());
        let request = static_member::sync(&self.group, hold, vec![own])
            .with_group_instance_id(self.sent_instance_id().await?);
        let response = connection.send_up_to(request, SYNC_VERSION).await;
        let response = response.map_err(|error| self.request_error("complete its join", error))?;
        Ok(ResponseError::try_from_code(response.error_code))
    }

    /// Removes the fence member without joining first: only the member of `hold`, or, without `hold`, any
    /// member with the fence's instance ID. If a newer fence or another service's fence has that instance ID,
    /// that member stays and is returned.
    ///
    /// # Errors
    /// The coordinator is unavailable, or rejects the request.
    pub async fn leave(
        &self,
        hold: Option<&FenceHold>,
        reason: &str,
    ) -> Result<Option<GroupMember>, LinkerError> {
        if let Some(hold) = hold {
            members::leave(&self.client, &self.group, &[&hold.member_id], reason).await?;
        }
        // A member remains if a response was lost, or if it joined just before a crash and was never
        // journaled.
        while let Some(remaining_member) = self.describe_group().await?.fence {
            if hold.is_some() && !self.is_own(hold, &remaining_member) {
                return Ok(Some(remaining_member));
            }
            members::leave(&self.client, &self.group, &[&remaining_member.member_id], reason).await?;
        }
        Ok(None)
    }

    /// Builds a membership from a described member. It has no generation, but suffices to remove that member.
    pub fn hold_from_member(&self, member: &GroupMember) -> FenceHold {
        FenceHold {
            member_id: member.member_id.clone(),
            instance_id: self.instance_id.clone(),
            generation: -1,
            session_timeout_ms: None,
            since_ms: self.env.now_ms(),
            assignors: Vec::new(),
        }
    }

    /// Whether `member`, which has the fence's instance ID, belongs to `hold` or to the last join of this
    /// process. Kafka assigns a new member ID whenever a static member is replaced, so any other ID comes
    /// from another join.
    pub fn is_own(&self, hold: Option<&FenceHold>, member: &GroupMember) -> bool {
        hold.is_some_and(|hold| hold.member_id == member.member_id)
            || self.last_member_id.lock().as_ref() == Some(&member.member_id)
    }

    /// Describes the source group, and separates the fence member from the other members.
    ///
    /// # Errors
    /// The coordinator is unavailable, or rejects the request.
    pub async fn describe_group(&self) -> Result<members::Members, LinkerError> {
        members::describe_group(&self.client, Side::Source, &self.group, &[&self.instance_id]).await
    }

    async fn sent_instance_id(&self) -> Result<Option<StrBytes>, LinkerError> {
        self.identity
            .sent_instance_id()
            .await
            .map_err(|error| self.request_error("reach its coordinator", error))
    }

    fn kafka_error(&self, api: &'static str, code: ResponseError) -> ClientError {
        ClientError::Kafka { api, subject: format!("group {}", self.group), code, message: None }
    }

    fn request_error(&self, what: &str, error: ClientError) -> LinkerError {
        let what = format!("the fence member of group {} cannot {what}", self.group);
        LinkerError::cluster(Side::Source, what)(error)
    }
}

/// Drops the connection when a join is cancelled, because the pending JoinGroup blocks all later requests on
/// it. [`Fence::leave`] or the next join detects whether the join succeeded.
struct JoinCancelGuard<'a>(Option<&'a Fence>);

impl Drop for JoinCancelGuard<'_> {
    fn drop(&mut self) {
        if let Some(fence) = self.0 {
            fence.drop_connection(&To::Coordinator(fence.group.clone()));
        }
    }
}
