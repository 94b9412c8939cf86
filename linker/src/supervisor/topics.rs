//! Journals the IDs of a family's topics, and ends the topics that both clusters have deleted.
//!
//! A topic ends with a new start of its family, so that the mirror, the diff and the groups all forget it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use towpath_linker_base::error::LinkerError;
use towpath_linker_base::state::Entry;
use towpath_plans::evidence::Body;
use towpath_plans::topics::identity::{LinkedTopic, TopicPhase};

use super::Supervisor;
use crate::family::Running;

const RETRY_INTERVAL: Duration = Duration::from_secs(1);

impl Supervisor {
    /// The task is not one of the family's, because it may have to end those.
    pub(super) fn watch_topics(self: &Arc<Self>, running: Arc<Running>) {
        let supervisor = self.clone();
        self.tasks.spawn(async move {
            let stop = running.tasks.stop().clone();
            while !stop.is_cancelled() {
                match supervisor.record_topics(&running).await {
                    Ok(()) => {
                        stop.run_until_cancelled(running.link.topic_sync.linked.changed()).await;
                    }
                    Err(error) => {
                        let family = running.link.family();
                        tracing::info!(family, error = error.one_line(), "cannot record the topics yet");
                        stop.run_until_cancelled(supervisor.env.sleep(RETRY_INTERVAL)).await;
                    }
                }
            }
        });
    }

    async fn record_topics(self: &Arc<Self>, running: &Arc<Running>) -> Result<(), LinkerError> {
        let (link, family) = (&running.link, running.link.family());
        let _guard = self.locks.acquire(family).await;
        if !self.families.is_current(running) {
            return Ok(());
        }
        let mut wanted = link.topic_sync.linked.records();
        let mut journaled = self.families.record_of(family)?.topics;
        let (mut topics, mut notes) = (BTreeMap::new(), Vec::new());
        for (name, topic) in &wanted {
            if journaled.remove(name).as_ref() != Some(topic) {
                topics.insert(name.clone(), Some(topic.clone()));
            }
        }
        for (name, topic) in journaled {
            if topic.phase != TopicPhase::Retired {
                let sentence =
                    format!("topic {name} is no longer mirrored, because it was removed from the plan");
                notes.push(Body::Noted { sentence });
            }
            topics.insert(name, None);
        }
        if !notes.is_empty() {
            link.ledger.record_signed(None, notes).await?;
        }
        if !topics.is_empty() {
            self.journal.append(Entry::Topics { family: family.to_owned(), topics }).await?;
        }

        let changes = link.topic_sync.linked.changes();
        wanted.retain(|name, _| changes.of(name).is_retired());
        if wanted.is_empty() {
            return Ok(());
        }
        // These guards block new commands, which would otherwise be cut off when the family stops.
        let (_groups, _producers) = (running.hold()?, running.producers.hold()?);
        let mut topics = BTreeMap::new();
        for (name, topic) in wanted {
            topics.insert(name, Some(LinkedTopic { phase: TopicPhase::Retiring, ..topic }));
        }
        self.journal.append(Entry::Topics { family: family.to_owned(), topics }).await?;
        let stop = self.set_starting(family, "a retired topic is being ended");
        running.end().await;
        self.keep_starting(family, stop);
        Ok(())
    }
}
