//! Recognizes this journal's own links in the claims on topics.

use towpath_plans::topic_claims::{Owner, TopicUse};
use towpath_wire::private::FamilyTenure;

use super::Recorded;

/// The value of [`Owner::tenure`].
pub fn tenure_name(tenure: FamilyTenure) -> String {
    format!("{}-{}", tenure.generation, tenure.id)
}

impl Recorded {
    pub fn use_of(&self, topic: &str, owner: &Owner) -> TopicUse {
        let Some(record) = self.families.get(&owner.family) else { return TopicUse::Unknown };
        if record.ended_tenures.iter().any(|tenure| tenure_name(*tenure) == owner.tenure) {
            return TopicUse::Ended;
        }
        let linked = &record.linked;
        if linked.source_cluster_id != owner.source_cluster_id || tenure_name(linked.tenure) != owner.tenure {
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
