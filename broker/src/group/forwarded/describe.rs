//! Shows tools the group as the source has it. A monitor that is redeployed with its application would
//! otherwise see an empty group.

use kafka_protocol::ResponseError as E;
use kafka_protocol::messages::{
    ConsumerGroupDescribeRequest, DescribeGroupsRequest, consumer_group_describe_response,
    describe_groups_response,
};
use kafka_protocol::protocol::{Request, StrBytes};
use towpath_wire::client::To;

use super::Forwarder;
use crate::client::ClientContext;
use crate::group::state::Group;
use crate::state::BrokerState;

impl Group {
    pub(in crate::group) fn forwards_consumer_protocol(&self) -> bool {
        self.roster.members.values().any(|member| member.uses_consumer_protocol)
    }
}

impl<'a> Forwarder<'a> {
    /// `None` unless members are forwarded. The link always sees this broker's own coordinator.
    pub fn for_tool(
        broker: &'a BrokerState,
        ctx: &'a ClientContext,
        group_id: &str,
    ) -> Option<Forwarder<'a>> {
        Forwarder::of(broker, ctx, group_id)
            .filter(|forwarder| !ctx.is_link() && forwarder.group.lock().has_forwarded_members())
    }

    /// `None` if the group is not a classic one.
    pub async fn describe_classic(&self) -> Result<Option<describe_groups_response::DescribedGroup>, E> {
        let request = DescribeGroupsRequest::default().with_groups(vec![self.source.id()]);
        let Some(mut group) = self.query(request).await?.groups.pop() else { return Ok(None) };
        for member in &mut group.members {
            self.restore_host(&member.member_id, &mut member.client_host);
        }
        Ok((is_found(group.error_code)? && group.group_state.as_str() != "Dead").then_some(group))
    }

    /// `None` if the group does not use the consumer protocol.
    pub async fn describe_consumer(
        &self,
    ) -> Result<Option<consumer_group_describe_response::DescribedGroup>, E> {
        if !self
            .source
            .client
            .as_ref()
            .is_some_and(|client| client.supports(ConsumerGroupDescribeRequest::KEY, 0))
        {
            return Ok(None);
        }
        let request = ConsumerGroupDescribeRequest::default().with_group_ids(vec![self.source.id()]);
        let Some(mut group) = self.query(request).await?.groups.pop() else { return Ok(None) };
        let image = self.broker.metadata.image();
        for member in &mut group.members {
            self.restore_host(&member.member_id, &mut member.client_host);
            for topic in member
                .assignment
                .topic_partitions
                .iter_mut()
                .chain(&mut member.target_assignment.topic_partitions)
            {
                topic.topic_id = image.topic(&topic.topic_name).map_or(topic.topic_id, |mirror| mirror.id);
            }
        }
        Ok(is_found(group.error_code)?.then_some(group))
    }

    async fn query<R: Request + 'static>(&self, request: R) -> Result<R::Response, E> {
        let client = self.source.client.as_ref().ok_or(E::CoordinatorNotAvailable)?;
        Box::pin(client.send(To::Coordinator(self.group_id().to_owned()), request))
            .await
            .map_err(|_| E::CoordinatorNotAvailable)
    }

    /// The source knows only this broker's address.
    fn restore_host(&self, member_id: &str, host: &mut StrBytes) {
        if let Some(member) = self.group.lock().roster.members.get(member_id) {
            *host = StrBytes::from_string(member.client_host.clone());
        }
    }
}

fn is_found(error_code: i16) -> Result<bool, E> {
    match E::try_from_code(error_code) {
        None => Ok(true),
        Some(E::GroupIdNotFound | E::UnsupportedVersion) => Ok(false),
        Some(_) => Err(E::CoordinatorNotAvailable),
    }
}
