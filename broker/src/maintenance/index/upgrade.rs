//! Raises the store's format once every broker can read the standard one.
//!
//! Each broker checks this, and not only the controller. An older controller's checkpoint omits the formats
//! of the brokers, but the broker that was upgraded first has seen all later registrations in the log.

use std::time::Duration;

use crate::maintenance::JobError;
use crate::metadata::entry::{Entry, FormatRaised};
use crate::metadata::{Format, Image, Incarnation};
use crate::partition::PartitionContext;

/// How long the format waits for an older broker that does not run. That broker may be restarting, but it may
/// also have left for good, and the metadata never forgets a broker.
const ABSENCE_MAX: Duration = Duration::from_secs(24 * 3_600);

#[derive(Default)]
pub(super) struct Upgrade {
    /// Since when no older broker has been live.
    only_readers_since: Option<Duration>,
}

impl Upgrade {
    pub async fn raise_format(&mut self, shared: &PartitionContext) -> Result<(), JobError> {
        if let Some(entry) = self.plan(&shared.metadata.image(), shared.incarnation(), shared.env.elapsed()) {
            let entry = FormatRaised { upgraded_ms: Some(shared.env.now_ms()), ..entry };
            shared.metadata.propose(Entry::FormatRaised(entry)).await?;
            tracing::info!(
                format = Format::STANDARD.0,
                "raised the store's format; older versions can no longer open it"
            );
        }
        let is_overdue = shared.env.elapsed() > ABSENCE_MAX && self.only_readers_since.is_none();
        if is_overdue && shared.metadata.image().format < Format::STANDARD {
            return Err(JobError::PreviousFormat);
        }
        Ok(())
    }

    fn plan(&mut self, image: &Image, own: Incarnation, now: Duration) -> Option<FormatRaised> {
        if image.format >= Format::STANDARD {
            return None;
        }
        let mut readers = vec![own];
        let mut wait = Duration::ZERO;
        for (node_id, member) in image.members().filter(|(node_id, _)| *node_id != own.node_id) {
            if member.format >= Format::STANDARD {
                readers.push(image.incarnation(node_id));
            } else if member.state.is_live() {
                self.only_readers_since = None;
                return None;
            } else {
                wait = ABSENCE_MAX;
            }
        }
        let since = *self.only_readers_since.get_or_insert(now);
        (now >= since + wait).then_some(FormatRaised { format: Format::STANDARD, readers, upgraded_ms: None })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metadata::entry::{BrokerJoined, BrokerRegistered, BrokerStateChanged, StateChange};

    fn join(image: &mut Image, node_id: i32, format: Format) {
        let broker = BrokerRegistered { node_id, host: String::new(), port: 0, rack: None, alone: false };
        let joined = BrokerJoined {
            broker,
            listeners: Default::default(),
            peer_address: String::new(),
            format,
            token: None,
        };
        image.apply(&Entry::BrokerJoined(joined)).unwrap();
    }

    #[test]
    fn the_format_waits_for_an_older_broker_and_for_a_day_after_that_broker_has_stopped() {
        let (mut image, mut upgrade) = (Image::default(), Upgrade::default());
        join(&mut image, 1, Format::STANDARD);
        join(&mut image, 2, Format::V1);
        let own = image.incarnation(1);
        assert_eq!(upgrade.plan(&image, own, Duration::ZERO), None);
        assert_eq!(upgrade.plan(&image, own, 2 * ABSENCE_MAX), None);
        let stopped = BrokerStateChanged { broker: image.incarnation(2), change: StateChange::Stopped };
        image.apply(&Entry::BrokerStateChanged(stopped)).unwrap();
        assert_eq!(upgrade.plan(&image, own, 3 * ABSENCE_MAX), None);
        image.apply(&Entry::FormatRaised(upgrade.plan(&image, own, 4 * ABSENCE_MAX).unwrap())).unwrap();
        assert_eq!(image.format, Format::STANDARD);
    }

    #[test]
    fn a_broker_that_returns_with_an_older_version_voids_the_entry() {
        let mut image = Image::default();
        join(&mut image, 1, Format::STANDARD);
        join(&mut image, 2, Format::STANDARD);
        let raised = Upgrade::default().plan(&image, image.incarnation(1), Duration::ZERO).unwrap();
        join(&mut image, 2, Format::V1);
        image.apply(&Entry::FormatRaised(raised)).unwrap_err();
        assert_eq!(image.format, Format::V1);
    }
}
