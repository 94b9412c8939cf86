//! Forwards a group's requests to the source's coordinator while its route is `source`, so that the instances
//! on both clusters are members of one group. `docs/internals/group-protocol.md#forwarded-groups` explains
//! the rules.
//!
//! The API handlers check the client's ACLs, and then call a [`Forwarder`] instead of the coordinator. For
//! each request, the forwarder chooses a side under the group's lock. A member that cannot be forwarded goes
//! to this broker's coordinator, which holds it.

mod adoption;
mod classic;
mod commit_metadata;
mod consumer;
mod describe;
mod eligibility;
mod holders;
mod join;
mod notices;
mod offsets;
mod problems;
mod roster;
mod switch;

use std::sync::Arc;
use std::time::Duration;

use kafka_protocol::ResponseError;
use parking_lot::Mutex;
use towpath_wire::private::{ForwardingProblemKind, GroupForwarding, Route};

pub use self::holders::keep_holders;
pub use self::notices::{ForwardedClients, Notice};
use self::problems::Obstacle;
pub(super) use self::roster::Roster;
use super::classic::{Effects, Now};
use super::state::Group;
use crate::acl::Resource;
use crate::client::ClientContext;
use crate::forward::group::{SourceFailure, SourceGroup};
use crate::state::BrokerState;

/// Some clients retry a coordinator's error without a backoff, and each retry may open a connection to the
/// source.
const FAILURE_DELAY: Duration = Duration::from_millis(200);

/// Handles one client's request for a group that has forwarding switched on, whatever its route is.
pub struct Forwarder<'a> {
    broker: &'a BrokerState,
    ctx: &'a ClientContext,
    group: Arc<Mutex<Group>>,
    settings: GroupForwarding,
    source: SourceGroup,
}

/// The coordinator that responds to a request.
enum Side {
    /// This broker's coordinator.
    Target,
    Source(InFlight),
    /// Neither: the member must join again.
    Rejoin,
}

/// A request on its way to the source. A freeze waits until all are dropped.
struct InFlight {
    /// See [`Roster::switch_count`].
    switch_count: u64,
    _counted: Arc<()>,
}

impl Group {
    pub(super) fn forwarding(&self) -> Option<&GroupForwarding> {
        self.route.as_ref()?.forwarding.as_ref()
    }

    /// Whether requests go to the source now.
    pub(super) fn forwards(&self) -> bool {
        !self.is_unloaded()
            && self
                .route
                .as_ref()
                .is_some_and(|route| route.route == Route::Source && route.forwarding.is_some())
    }

    /// Whether this broker's own coordinator has the member.
    fn has_member(&self, member_id: &str) -> bool {
        self.classic.has_member(member_id)
            || self.consumer.as_ref().is_some_and(|consumer| consumer.members().contains_key(member_id))
    }

    fn member_ids(&self) -> Vec<String> {
        match &self.consumer {
            Some(consumer) => consumer.members().keys().cloned().collect(),
            None => self.classic.members().map(|member| member.id.clone()).collect(),
        }
    }

    /// Whether the link has announced a cutover.
    fn expects_switch(&self, now: Now) -> bool {
        now.mono_ms < self.classic.parks_until_ms()
    }

    /// The side for any request of a member but its join.
    fn side_of(&self, member_id: &str) -> Side {
        if self.roster.moved.contains_key(member_id) {
            Side::Rejoin
        } else if self.forwards() && !self.has_member(member_id) {
            Side::Source(self.roster.begin_request())
        } else {
            Side::Target
        }
    }
}

impl<'a> Forwarder<'a> {
    /// `None` unless this broker coordinates the group, and a link has switched forwarding on.
    pub fn of(broker: &'a BrokerState, ctx: &'a ClientContext, group_id: &str) -> Option<Forwarder<'a>> {
        let group = broker.groups.inner.lookup(group_id).ok()??;
        let settings = group.lock().forwarding()?.clone();
        let source = SourceGroup {
            client: broker.forwarding.client(&settings.source_cluster_id).ok().cloned(),
            bypass: broker
                .forwarding
                .check_sender(
                    &broker.metadata.image(),
                    &settings.source_cluster_id,
                    &ctx.principal,
                    Resource::group(group_id),
                )
                .err(),
            lease: broker.partitions.lease().clone(),
            group_id: group_id.to_owned(),
            client_id: Arc::clone(&ctx.client_id),
            connections: ctx.source_connections.clone(),
        };
        Some(Forwarder { broker, ctx, group, settings, source })
    }

    /// As [`Forwarder::of`], for the linking service, which must still be able to move the group.
    pub fn for_link(
        broker: &'a BrokerState,
        ctx: &'a ClientContext,
        group_id: &str,
    ) -> Option<Forwarder<'a>> {
        let mut forwarder = Forwarder::of(broker, ctx, group_id)?;
        forwarder.source.bypass = None;
        Some(forwarder)
    }

    fn group_id(&self) -> &str {
        &self.source.group_id
    }

    fn change<T>(&self, change: impl FnOnce(&mut Group, Now, &mut Effects) -> T) -> T {
        self.broker.groups.inner.change(&self.group, change)
    }

    /// Waits while the group is frozen, and then calls `choose` under the group's lock.
    async fn choose<T>(&self, mut choose: impl FnMut(&mut Group, Now, &mut Effects) -> T) -> T {
        loop {
            let chosen = self.change(|group, now, effects| {
                group.roster.expire(now);
                match group.roster.freeze.as_ref().filter(|_| !group.is_unloaded()) {
                    Some(freeze) => Err(Duration::from_millis(freeze.until_ms - now.mono_ms)),
                    None => Ok(choose(group, now, effects)),
                }
            });
            match chosen {
                Ok(chosen) => return chosen,
                Err(remaining) => drop(
                    tokio::time::timeout(remaining, self.wait_until(|group| group.roster.freeze.is_none()))
                        .await,
                ),
            }
        }
    }

    /// Waits until an operation of the link has made the condition true, or another broker coordinates the
    /// group.
    async fn wait_until(&self, condition: impl Fn(&Group) -> bool) {
        let changed = Arc::clone(&self.group.lock().released);
        loop {
            let mut notified = std::pin::pin!(changed.notified());
            notified.as_mut().enable();
            {
                let group = self.group.lock();
                if group.is_unloaded() || condition(&group) {
                    return;
                }
            }
            notified.await;
        }
    }

    /// Waits until the members have changed their coordinator.
    async fn await_switch(&self, switch_count: u64) {
        self.wait_until(move |group| group.roster.switch_count != switch_count).await;
    }

    /// Updates the roster with the source's response. `None` if the members have changed their coordinator
    /// since the request.
    fn update_roster<T>(&self, request: &InFlight, update: impl FnOnce(&mut Roster, Now) -> T) -> Option<T> {
        self.change(|group, now, _| {
            (group.roster.switch_count == request.switch_count).then(|| update(&mut group.roster, now))
        })
    }

    fn raise(&self, obstacle: Obstacle) {
        self.change(|group, now, _| group.roster.problems.raise(obstacle, now));
    }

    /// Reports a failure to the link, and replaces it with the one error that every client retries for every
    /// group request. Older Java clients throw COORDINATOR_NOT_AVAILABLE from `poll()` if OffsetFetch returns
    /// it.
    async fn check_source_result<T>(&self, result: Result<T, SourceFailure>) -> Result<T, ResponseError> {
        match result {
            Ok(response) => {
                self.group.lock().roster.problems.clear(ForwardingProblemKind::SourceUnreachable);
                Ok(response)
            }
            Err(failure) => {
                tracing::debug!(group = self.group_id(), ?failure, "cannot forward a group request");
                self.raise(Obstacle::Source(failure));
                self.broker.env.sleep(FAILURE_DELAY).await;
                Err(ResponseError::NotCoordinator)
            }
        }
    }
}
