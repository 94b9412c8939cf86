//! A broker of a cluster changes its own state, or that of a broker that it suspects.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::Rejection;
use crate::metadata::{Image, Incarnation, MemberState};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BrokerStateChanged {
    pub broker: Incarnation,
    pub change: StateChange,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum StateChange {
    Up,
    Draining,
    Stopped,
    /// A broker that does not reach a majority requests a sign of life through the store.
    Challenged,
    Responded,
    /// Raises the broker's epoch, which voids its later entries. With `challenge`, the entry is valid only
    /// while the broker has not responded to that challenge.
    Down {
        taker: Incarnation,
        challenge: Option<u64>,
    },
    TakenOver,
}

impl BrokerStateChanged {
    pub(super) fn apply(&self, image: &mut Image) -> Result<(), Rejection> {
        let Incarnation { node_id, epoch } = self.broker;
        image.check_epoch(node_id, epoch)?;
        let mut member = image.member(node_id).ok_or(Rejection::BrokerState(node_id))?.clone();
        let is_live = member.state.is_live();
        match self.change {
            StateChange::Up if matches!(member.state, MemberState::Starting | MemberState::Up) => {
                member.state = MemberState::Up
            }
            StateChange::Draining if is_live => member.state = MemberState::Draining,
            StateChange::Stopped if is_live => {
                (member.state, member.has_stopped) = (MemberState::Stopped, true)
            }
            StateChange::Challenged if is_live => member.challenge = member.challenge.or(Some(image.version)),
            StateChange::Responded if is_live => member.challenge = None,
            StateChange::Down { taker, challenge }
                if image.is_live(taker) && (challenge.is_none() || challenge == member.challenge) =>
            {
                member.state = MemberState::Down { taker };
                image.end_holds();
                Arc::make_mut(&mut image.brokers).entry(node_id).and_modify(|broker| broker.epoch += 1);
            }
            StateChange::TakenOver if matches!(member.state, MemberState::Down { .. }) => {
                member.state = MemberState::TakenOver
            }
            _ => return Err(Rejection::BrokerState(node_id)),
        }
        if let Some(cluster) = &mut image.cluster {
            Arc::make_mut(cluster).members.insert(node_id, member);
        }
        Ok(())
    }
}
