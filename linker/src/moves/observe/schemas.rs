//! The gate `schemas` for one group, whose topics may belong to several links.

use towpath_plans::gates::{Gate, SchemasObserved, evaluate_schemas};
use towpath_plans::transition::MoveKind;

use super::Observer;
use crate::schemas::destination;

impl Observer<'_> {
    /// `None` unless both clusters have a registry. An unavailable registry does not delay a rollback.
    pub async fn schemas(&self, verb: MoveKind, topics: &[String]) -> Option<Gate> {
        self.link.schemas.as_ref()?;
        let (to, mut seen) = (destination(verb), SchemasObserved::default());
        for owning_link in self.topics.owning_links() {
            let link = &owning_link.link;
            let own: Vec<String> = topics.iter().filter(|topic| link.plan.mirrors(topic)).cloned().collect();
            if let Some(schemas) = &link.schemas
                && !own.is_empty()
            {
                let more = schemas.observe(to, &own).await;
                seen.is_shared |= more.is_shared;
                seen.problem = seen.problem.or(more.problem);
                seen.topics.extend(more.topics);
            }
        }
        let is_unknown =
            seen.problem.is_some() || seen.topics.iter().any(|topic| topic.partitions_unread > 0);
        let has_findings =
            seen.topics.iter().any(|topic| !topic.missing.is_empty() || !topic.different.is_empty());
        (verb == MoveKind::Cutover || !is_unknown || has_findings)
            .then(|| evaluate_schemas(&self.link.plan, to, &seen))
    }
}
