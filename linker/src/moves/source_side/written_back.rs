//! Delays the commit of an application's offsets on the source until the source has their output. Otherwise a rollback without the
//! target would skip input whose results are lost.

use std::time::Duration;

use towpath_wire::private::LinkGroupState;

use super::SourceSide;
use crate::error::{LinkerError, Side};
use crate::groups::positions::ends;
use crate::moves::group::owning_links::Ends;

/// After this time the offsets wait for a later round, because a transaction may stay open for minutes.
const WAIT_MAX: Duration = Duration::from_millis(500);
/// A longer delay fails the sync, which raises its alarm.
const DELAY_MAX: Duration = Duration::from_secs(60);

/// A group's committed offsets on the target, and the end offsets of its output just afterwards.
pub(super) struct Delayed {
    state: LinkGroupState,
    output: Ends,
    /// On the monotonic clock.
    since: Duration,
}

impl SourceSide {
    /// Returns `latest` or an earlier state of the group, once its output has been written back.
    pub(super) async fn written_back(
        &self,
        latest: LinkGroupState,
    ) -> Result<Option<LinkGroupState>, LinkerError> {
        let mut written = self.topics.written_partitions(&self.group);
        written.retain(|id| {
            self.topics.carrier_of(id).is_some_and(|(owning, _)| owning.link.mirror.origin() == Side::Target)
        });
        let earlier = self.memory.lock().delayed.take();
        let delayed = match earlier {
            _ if written.is_empty() => return Ok(Some(latest)),
            Some(earlier) => earlier,
            None => Delayed {
                state: latest,
                since: self.link.env.elapsed(),
                output: ends(&self.link.target.client, Side::Target, &written).await?,
            },
        };
        for (owning, ends) in self.topics.by_carrier(&delayed.output)? {
            let Ok(reached) =
                tokio::time::timeout(WAIT_MAX, owning.link.mirror.reached(Side::Target, &ends)).await
            else {
                let is_overdue = self.link.env.elapsed() > delayed.since + DELAY_MAX;
                self.memory.lock().delayed = Some(delayed);
                if is_overdue {
                    return Err(LinkerError::refused(
                        "the group's output of a minute ago is not written back to the source yet",
                        "check the link's lag, and the target for long transactions",
                    ));
                }
                return Ok(None);
            };
            reached?;
        }
        Ok(Some(delayed.state))
    }
}
