//! How many consumers and producers have changed their `bootstrap.servers` to the target cluster.

use std::fmt;

use serde::{Deserialize, Serialize};
use towpath_plans::model::format_count;
use utoipa::ToSchema;

/// The number of names in a sentence; the others are counted.
const NAMES_MAX: usize = 10;

/// The progress of a group's rolling redeploy.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct GroupRedeploy {
    /// The number of members on both clusters.
    pub instances: u32,
    /// The number of members that connect to the target cluster.
    pub through_target: u32,
    /// The members that connect to the source cluster directly.
    pub on_source: Vec<ClientInstance>,
}

/// A consumer or a producer.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
pub struct ClientInstance {
    /// `client.id`.
    pub client_id: String,
    /// The client's address, as the broker sees it.
    pub host: String,
    /// `group.instance.id` of a static member.
    #[schema(required)]
    pub instance_id: Option<String>,
}

impl GroupRedeploy {
    /// For example `7 of 10 instances connect through the target`.
    pub fn summary(&self) -> String {
        match self.instances {
            0 => "no instance is running".into(),
            all => share(self.through_target as usize, &format_count(all, "instance")),
        }
    }

    /// Names the instances that have not been redeployed. Clients choose these names.
    pub fn remaining(&self) -> Option<String> {
        instances(&self.on_source)
    }
}

pub(crate) fn instances(clients: &[ClientInstance]) -> Option<String> {
    let names = clients.iter().map(|one| match &one.instance_id {
        Some(instance) => format!("{} ({instance}) at {}", one.client_id, one.host),
        None => format!("{} at {}", one.client_id, one.host),
    });
    listed(&names.collect::<Vec<_>>())
}

/// The writes to a family's topics in the last minute. Kafka reports neither the hosts nor the client IDs of
/// producers.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ProducerRedeploy {
    /// The producers that wrote through the target cluster. Producers with the same client ID and host count
    /// as one.
    pub through_target: Vec<ClientInstance>,
    /// The idempotent producers that wrote to the source cluster directly, by transactional ID or producer
    /// ID.
    pub on_source: Vec<String>,
    /// The topics that any producer wrote on the source cluster directly.
    pub direct_topics: Vec<String>,
}

impl fmt::Display for ProducerRedeploy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let redeployed = self.through_target.len();
        let Some(topics) = listed(&self.direct_topics) else {
            return write!(
                f,
                "{redeployed} through the target, and no direct write to the source was observed"
            );
        };
        // The source does not list the producers that are not idempotent.
        let direct = self.on_source.len().max(1);
        write!(
            f,
            "{redeployed} through the target, and at least {direct} still on the source; direct writes to {topics}"
        )?;
        listed(&self.on_source).map_or(Ok(()), |producers| write!(f, " ({producers})"))
    }
}

fn share(part: usize, all: &str) -> String {
    let verb = if part == 1 { "connects" } else { "connect" };
    format!("{part} of {all} {verb} through the target")
}

pub(crate) fn listed(names: &[String]) -> Option<String> {
    match names.split_at(names.len().min(NAMES_MAX)) {
        ([], _) => None,
        (first, []) => Some(first.join(", ")),
        (first, others) => Some(format!("{} and {} more", first.join(", "), others.len())),
    }
}
