//! The two kinds of target, and what differs between them.

use serde::Serialize;
use towpath_wire::client::{Client, To};
use towpath_wire::private::MIRROR_APPEND;

use crate::error::{LinkerError, Side};

/// What a plan's target is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum TargetKind {
    /// Towpath's broker, which answers the link's private requests.
    Bundled,
    /// Any other cluster: the link is an ordinary client there.
    Kafka,
}

impl TargetKind {
    /// Asks a broker which APIs it has.
    ///
    /// # Errors
    /// None answers.
    pub async fn of(target: &Client) -> Result<TargetKind, LinkerError> {
        let connection = target
            .connection(To::Any)
            .await
            .map_err(LinkerError::cluster(Side::Target, "ask for its APIs"))?;
        Ok(if connection.versions().supports(MIRROR_APPEND, 0) {
            TargetKind::Bundled
        } else {
            TargetKind::Kafka
        })
    }

    /// Completes the sentence "the target is …".
    pub fn name(self) -> &'static str {
        match self {
            TargetKind::Bundled => "Towpath's bundled broker",
            TargetKind::Kafka => "a Kafka cluster",
        }
    }

    /// What it means for a migration, a line each.
    pub fn consequences(self) -> &'static [&'static str] {
        match self {
            TargetKind::Bundled => &[
                "Offsets are kept: each record has the source's, transactions included.",
                "Consumers that start early are held by the broker, also those that use assign().",
                "Producers may change bootstrap.servers at any time: the broker forwards to the source.",
                "Producers with a transactional.id cannot move.",
            ],
            TargetKind::Kafka => &[
                "Offsets are translated, exactly. Who stores them outside Kafka needs `offsets translate`.",
                "Committed transactions arrive as plain records, aborted ones not at all.",
                "Consumers of the classic protocol are held while the service runs, and 30 min longer.",
                "Kafka Streams, KIP-848 and assign() consumers are not: start them after their cutover.",
                "Nothing is forwarded: producers change bootstrap.servers after `cutover --producers`.",
                "A group moves as a whole, without --partitions.",
            ],
        }
    }
}
