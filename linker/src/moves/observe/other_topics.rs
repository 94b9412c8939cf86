//! The gate `topics`: the state of the mirror of each topic that the group's application seems to need.

use towpath_linker_base::error::{LinkerError, Side};
use towpath_linker_base::safeguard::Safeguard;
use towpath_plans::gates::{Gate, NeededState, NeededTopic, TopicsObserved, evaluate_topics};
use towpath_plans::topics::CompanionKind;

use super::{LAG_FRESH_MS, Observer};
use crate::link::other_topics::Need;
use crate::producers::forwards;

impl Observer<'_> {
    pub async fn other_topics(&self, consumed: &[String], with_producers: bool) -> Gate {
        let observing = async {
            let evidence = self.link.other_topics.evidence(self.link, self.group, consumed).await?;
            let mut seen = TopicsObserved { needed: Vec::new(), unchecked: evidence.unchecked };
            for need in evidence.needs {
                let state = self.state_of(&need, consumed.contains(&need.topic), with_producers).await?;
                seen.needed.push(NeededTopic { topic: need.topic, evidence: need.evidence, state });
            }
            Ok::<_, LinkerError>(seen)
        };
        evaluate_topics(&self.link.plan, self.group, observing.await.map_err(|error| error.message_and_fix()))
    }

    async fn state_of(
        &self,
        need: &Need,
        is_consumed: bool,
        with_producers: bool,
    ) -> Result<NeededState, LinkerError> {
        let (topic, own) = (&need.topic, self.link);
        let family = own.journal.with(|recorded| {
            recorded.owning_link_of(topic, "", &own.source.id, &own.target.id).map(str::to_owned)
        });
        let Some(family) = family else {
            if let Some(state) = &need.state_elsewhere {
                return Ok(state.clone());
            }
            // The topics of a completed family have no link.
            return Ok(if need.is_unmirrored { NeededState::NotMirrored } else { NeededState::Ready });
        };
        let Some(link) = self.topics.link_of(&family) else { return Ok(NeededState::Stopped(family)) };
        if need.has_stale_instances {
            return Ok(NeededState::StaleInstances);
        }
        // A move drains only the consumed topics and the declared changelogs.
        if need.kind == Some(CompanionKind::State) && !is_consumed {
            return Ok(NeededState::UndeclaredOutput);
        }
        if link.mirror.origin() == Side::Target {
            return Ok(NeededState::Ready);
        }
        if matches!(need.kind, Some(CompanionKind::Output | CompanionKind::State)) {
            // Kafka accepts any output, and an early producer cutover copies it to the source.
            let may_write_early = need.kind == Some(CompanionKind::Output)
                && !link.mirror.features.forwards_producers
                && Safeguard::WriterMovesAlone.is_on();
            let is_writable = may_write_early
                || (with_producers && family == own.family())
                || link.mirrors_both_ways()
                || forwards(&link, topic).await?;
            return Ok(if is_writable { NeededState::Ready } else { NeededState::UndeclaredOutput });
        }
        let mut partitions = link.mirror.partitions();
        partitions.retain(|placed| placed.replicator.id.topic == *topic);
        if link.is_paused() || partitions.iter().any(|placed| placed.replicator.halted().is_some()) {
            return Ok(NeededState::Stopped(family));
        }
        let (now_ms, limit_ms) = (own.env.now_ms(), own.plan.gates.lag_ms_max as i64);
        let mut lags =
            partitions.iter().map(|placed| placed.replicator.positions().lag_ms(now_ms, LAG_FRESH_MS));
        let is_current =
            !partitions.is_empty() && lags.all(|lag_ms| lag_ms.is_some_and(|lag_ms| lag_ms <= limit_ms));
        Ok(if is_current { NeededState::Ready } else { NeededState::Lagging })
    }
}
