//! Recognizes this journal's own links in the claims on topics.

use towpath_plans::topic_claims::{Claimant, TopicUse};
use towpath_wire::private::FamilyTerm;

use super::Recorded;

/// The value of [`Claimant::term`].
pub fn term_name(term: FamilyTerm) -> String {
    format!("{}-{}", term.generation, term.id)
}

impl Recorded {
    pub fn use_of(&self, topic: &str, owner: &Claimant) -> TopicUse {
        let Some(record) = self.families.get(&owner.family) else { return TopicUse::Unknown };
        if record.ended_terms.iter().any(|term| term_name(*term) == owner.term) {
            return TopicUse::Ended;
        }
        let linked = &record.linked;
        if linked.source_cluster_id != owner.source_cluster_id || term_name(linked.term) != owner.term {
            return TopicUse::Unknown;
        }
        let is_written_back =
            record.producers.as_ref().is_some_and(|moved| moved.topics.iter().any(|name| name == topic));
        if !record.is_over() && (linked.plan.mirrors(topic) || is_written_back) {
            TopicUse::Active
        } else {
            TopicUse::Ended
        }
    }
}
