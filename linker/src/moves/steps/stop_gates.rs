//! The gates that depend on how a classic group's members are stopped and held.

use towpath_linker_base::error::LinkerError;
use towpath_linker_groups::holder::{Holder, is_opaque, opaque_assignor, opaque_obstacle};
use towpath_linker_groups::members::Members;
use towpath_linker_groups::seats::Seats;
use towpath_plans::gates::{Gate, StopObserved, evaluate_rebalancing, evaluate_stop, evaluate_waiting};
use towpath_plans::model::StopMode;
use towpath_plans::transition::{GroupMove, MoveKind};
use towpath_wire::consumer::custom_user_data;

use crate::moves::group::LinkedGroup;

impl LinkedGroup {
    /// `seen`: the members on the side that the group leaves. `may_adopt`: the move adopts the members if all
    /// of them are forwarded.
    pub(super) async fn stop_gates(
        &self,
        verb: MoveKind,
        record: &GroupMove,
        seen: &Members,
        may_adopt: bool,
    ) -> Result<Vec<Gate>, LinkerError> {
        let mut gates = Vec::new();
        if seen.live.is_empty() || Seats::are_required(seen) {
            return Ok(gates);
        }
        if self.group.held() == Some(StopMode::InOrder) {
            // A rollback is the remedy for consumers that keep crashing, so it does not wait for a stable
            // group.
            if verb == MoveKind::Cutover && seen.is_rebalancing() && seen.fence.is_none() {
                gates.push(evaluate_rebalancing());
            } else {
                gates.extend(evaluate_stop(&self.observe_stop(verb, seen, may_adopt).await?));
            }
        }
        if verb == MoveKind::Rollback
            && !self.group.is_rolling()
            && record.fence.as_ref().is_some_and(is_opaque)
        {
            gates.push(evaluate_waiting(self.source.describe_group().await?.live.len()));
        }
        Ok(gates)
    }

    async fn observe_stop(
        &self,
        verb: MoveKind,
        seen: &Members,
        may_adopt: bool,
    ) -> Result<StopObserved, LinkerError> {
        let (link, opaque_assignor) = (&self.link, opaque_assignor(seen));
        if verb == MoveKind::Cutover
            && may_adopt
            && self.adoption_obstacle(seen, &self.target.describe().await?).is_none()
        {
            return Ok(StopObserved { obstacle: None, opaque_assignor, revoked_topics: Default::default() });
        }
        let obstacle = match verb {
            MoveKind::Cutover => self.source.holder().stop_obstacle(seen).await?,
            // The bundled broker revokes the partitions itself, unless it must expect the members to fail on
            // an empty assignment.
            MoveKind::Rollback if link.mirror.features.routes_groups => {
                let has_data = seen
                    .live
                    .iter()
                    .any(|member| custom_user_data(&seen.protocol, &member.metadata).is_some());
                if has_data || opaque_assignor.is_some() { opaque_obstacle(seen) } else { None }
            }
            MoveKind::Rollback => {
                let holder =
                    Holder::new(link.target.client.clone(), link.env.clone(), self.name(), link.family());
                holder.stop_obstacle(seen).await.map_err(LinkerError::at_target)?
            }
        };
        Ok(StopObserved { obstacle, opaque_assignor, revoked_topics: seen.topics() })
    }
}
