//! Decides which clients get the offsets of a held group. An autoscaler needs the offsets before it starts
//! the first consumer.

use super::state::Group;
use crate::client::ClientContext;

impl Group {
    pub fn set_serves_offsets(&mut self, serves: bool) {
        self.serves_offsets = serves && self.is_held() && !self.is_draining();
        if self.serves_offsets {
            self.held_fetch_connections.clear();
            self.released.notify_waiters();
        }
    }

    /// Whether this client's OffsetFetch request must wait. A member may believe that it owns partitions, and
    /// would resume at the synced offsets, which are behind those of the source.
    pub fn holds_offset_fetch(&self, client: &ClientContext, topics: &[(String, Vec<i32>)]) -> bool {
        self.is_withheld(topics) && (!self.serves_offsets || self.may_be_member(client))
    }

    /// A classic OffsetFetch request names no member, and some clients send it on a separate connection.
    fn may_be_member(&self, client: &ClientContext) -> bool {
        let is_client = |id: &str, host: &str| id == &*client.client_id && host == &*client.client_host;
        self.classic.members().any(|member| is_client(&member.client_id, &member.client_host))
            || self.roster.has_client(&client.client_id, &client.client_host)
            || self.consumer.as_ref().is_some_and(|consumer| {
                consumer
                    .members()
                    .values()
                    .any(|member| is_client(&member.metadata.client_id, &member.metadata.client_host))
            })
    }
}
