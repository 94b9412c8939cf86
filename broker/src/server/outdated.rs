//! Keeps consumers that are older than Kafka 0.11 out of their groups. They cannot fetch here, and would own
//! partitions that other members could consume. Their group requests do not identify them, because some
//! current libraries use the same versions.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use kafka_protocol::messages::ApiKey;
use parking_lot::Mutex;
use towpath_wire::private::LinkGroupState;

use crate::client::ClientContext;
use crate::principal::Principal;

const REMEMBERED_FOR: Duration = Duration::from_secs(600);
const CLIENTS_MAX: usize = 1_000;

/// The principal, the host and the client ID.
type Client = (Principal, Arc<str>, Arc<str>);

#[derive(Default)]
pub struct OutdatedConsumers {
    /// When each client last tried to consume with an unsupported version.
    clients: Mutex<HashMap<Client, Duration>>,
    /// Such a member of each linked group, with that time. The entry outlasts the membership.
    members: Mutex<HashMap<String, (String, Duration)>>,
}

impl OutdatedConsumers {
    /// Names a recent member of the group that could not fetch.
    pub fn member_of(&self, group: &LinkGroupState, now: Duration) -> Option<String> {
        let mut members = self.members.lock();
        for ((_, host, id), seen) in self.clients.lock().iter() {
            let (host, id) = (&**host, &**id);
            if group.members.iter().any(|member| member.client_host == host && member.client_id == id) {
                members.insert(
                    group.group.clone(),
                    (format!("{id:?} on {}", host.trim_start_matches('/')), *seen),
                );
            }
        }
        members.retain(|_, (_, seen)| now < *seen + REMEMBERED_FOR);
        members.get(&group.group).map(|(name, _)| name.clone())
    }

    /// Notes a request, and returns whether it would keep such a consumer in its group.
    pub fn rejects(&self, client: &ClientContext, api_key: i16, version: i16, now: Duration) -> bool {
        let key =
            || (client.principal.clone(), Arc::clone(&client.client_host), Arc::clone(&client.client_id));
        match (ApiKey::try_from(api_key), version) {
            (Ok(ApiKey::Fetch), 0..=3) => {
                let mut clients = self.clients.lock();
                clients.retain(|_, seen| now < *seen + REMEMBERED_FOR);
                if clients.len() < CLIENTS_MAX {
                    clients.insert(key(), now);
                }
                false
            }
            (Ok(ApiKey::JoinGroup), 0..=1) | (Ok(ApiKey::Heartbeat), 0) => {
                self.clients.lock().get(&key()).is_some_and(|seen| now < *seen + REMEMBERED_FOR)
            }
            _ => false,
        }
    }
}

/// The first topic in the body of such a consumer's Fetch request. The codec has no decoder for these
/// versions.
pub fn topic_of_outdated_read(api_key: i16, version: i16, body: &[u8]) -> Option<&str> {
    // Only 32-bit fields precede the name, of which the last is the number of topics.
    let fields = match (ApiKey::try_from(api_key), version) {
        (Ok(ApiKey::Fetch), 0..=2) => 4,
        (Ok(ApiKey::Fetch), 3) => 5,
        _ => return None,
    };
    let (length, name) = body.get(4 * fields..)?.split_first_chunk::<2>()?;
    std::str::from_utf8(name.get(..usize::from(u16::from_be_bytes(*length)))?).ok()
}
