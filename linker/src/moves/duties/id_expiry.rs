//! When the transactional IDs of a held deployment expire. Its producers are idle, and a Java producer whose
//! ID has expired fails with `InvalidPidMappingException` when its side resumes.

use kafka_protocol::ResponseError;
use towpath_plans::Side;
use towpath_plans::alarms::Alarm;
use towpath_plans::changes::{Change, Phase, alarm_kind};
use towpath_plans::model::GroupPlan;
use towpath_plans::transition::{GroupMove, GroupState};
use towpath_wire::client::ClientError;
use towpath_wire::client::admin::transaction_began_ms;

use crate::link::Link;

/// The alarm begins this long before the expiry, or after half of the IDs' lifetime if that is later.
const ALARM_AHEAD_MS: i64 = 24 * 3_600_000;

#[derive(Clone, Default)]
pub(super) struct IdExpiry {
    /// `None` if the cluster does not report its limit, or no held producer has run a transaction since it
    /// started.
    pub at_ms: Option<i64>,
    pub alarm: Option<Alarm>,
}

impl IdExpiry {
    /// The earliest expiry among the plan's `transactional_ids`, on the side where the group is held. `None`
    /// if a request has failed that may hide an alarm.
    pub(super) async fn observe(link: &Link, group: &GroupPlan, record: &GroupMove) -> Option<IdExpiry> {
        let ids = &group.transactional_ids;
        // Kafka Streams replaces such a producer by itself.
        let applies = !ids.is_empty() && !group.is_streams() && record.share.is_none();
        let (side, held) = match record.state {
            GroupState::OnSource if applies => (Side::Target, &link.target),
            GroupState::OnTarget if applies => (Side::Source, &link.source),
            _ => return Some(IdExpiry::default()),
        };
        let settings = held.group_settings().await;
        let Some(lifetime_ms) = settings.transactional_id_expiration_ms else {
            return settings.failure.is_none().then(IdExpiry::default);
        };
        let (lifetime_ms, now_ms) = (lifetime_ms as i64, link.env.now_ms());
        let mut expiries = Vec::new();
        let mut has_failed = false;
        for id in ids {
            let is_unknown =
                |error: &ClientError| error.code() == Some(ResponseError::TransactionalIdNotFound);
            match transaction_began_ms(&held.client, id).await {
                Ok(began_ms) => expiries.extend(began_ms.map(|began_ms| (began_ms + lifetime_ms, id))),
                Err(error) if is_unknown(&error) && record.since_ms + lifetime_ms <= now_ms => {
                    expiries.push((record.since_ms + lifetime_ms, id))
                }
                Err(error) => {
                    has_failed |= error.is_retriable() || error.is_outcome_unknown();
                    tracing::debug!(id, %error, "cannot describe the transactional ID");
                }
            }
        }
        let Some((at_ms, id)) = expiries.into_iter().min() else {
            return (!has_failed).then(IdExpiry::default);
        };
        let alarm = (at_ms - now_ms < ALARM_AHEAD_MS.min(lifetime_ms / 2)).then(|| {
            let cause = format!(
                "the transactional ID {id} {} on {}, so its held producer would fail after a move",
                if at_ms <= now_ms { "has expired" } else { "expires soon" },
                held.name
            );
            let fix = "restart the held instances, or raise transactional.id.expiration.ms on that cluster";
            let kind = alarm_kind(Change::TransactionalIdExpired, side, Phase::of_group_on(side.other()));
            Alarm::new(kind, cause, fix).of_cluster(&held.name)
        });
        (alarm.is_some() || !has_failed).then_some(IdExpiry { at_ms: Some(at_ms), alarm })
    }
}
