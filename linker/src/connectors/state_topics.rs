//! The topics that a connector reads from their beginning at each start, such as Debezium's schema history.
//! The plan's `start` must not cut them.

use std::collections::{BTreeMap, BTreeSet};

use towpath_env::Env;
use towpath_linker_base::config::ServiceConfig;
use towpath_linker_base::error::{LinkerError, Side};
use towpath_plans::Plan;

use super::client::Connect;
use super::config::{Purpose, named_topics};
use super::preflight::Preflight;
use crate::link::start::whole::{cut_topics, cut_topics_fix};

/// The state topics that the configs of the plan's connectors name on the source.
///
/// # Errors
/// A Connect cluster does not respond.
pub(crate) async fn state_topics(
    config: &ServiceConfig,
    plan: &Plan,
    env: &Env,
) -> Result<BTreeSet<String>, LinkerError> {
    let mut topics = BTreeSet::new();
    if plan.connectors.is_empty() {
        return Ok(topics);
    }
    let Some(cluster) = config.clusters.get(&plan.source) else { return Ok(topics) };
    for (name, rest) in &cluster.connect {
        let connect = Connect::new(rest, &plan.source, name, Side::Source, env);
        for connector in &plan.connectors {
            let Some(config) = connect.config(connector).await? else { continue };
            let named = named_topics(connector, &config).into_iter();
            topics.extend(named.filter(|topic| topic.purpose == Purpose::State).map(|topic| topic.name));
        }
    }
    Ok(topics)
}

impl Preflight<'_> {
    /// A link may have cut a topic before the connector was in its plan.
    pub(super) fn check_whole_state(&self, named: &BTreeMap<String, Purpose>) -> Result<(), LinkerError> {
        let mut cut = cut_topics(self.link);
        cut.retain(|topic| named.get(topic) == Some(&Purpose::State));
        if self.to == Side::Source || cut.is_empty() {
            return Ok(());
        }
        let problem = format!(
            "connector {} reads all of {} at each start, but the plan's `start` has omitted the first records",
            self.connector,
            cut.join(", ")
        );
        Err(LinkerError::refused(problem, cut_topics_fix(self.link.family())))
    }
}
