//! A family that has moved from A to B can later move from B to C. The offset maps, the diff's progress and
//! the evidence describe one pair of clusters, so each migration stores them under a name of its own.
//!
//! The first migration is stored as `FAMILY`, and the later ones as `FAMILY@2` and so on. No family or table
//! has `@` in its name. In a request for evidence, `FAMILY` is the latest migration, and `FAMILY@1` the first.

use super::{Linked, Recorded};

fn stored_name(family: &str, earlier_migrations: u32) -> String {
    if earlier_migrations == 0 { family.to_owned() } else { format!("{family}@{}", earlier_migrations + 1) }
}

impl Linked {
    /// The name of this migration's offset maps and evidence.
    pub fn stored_name(&self) -> String {
        stored_name(&self.plan.family, self.earlier_migrations)
    }

    /// The names with which to request the evidence of the family's earlier migrations, oldest first.
    pub fn earlier_evidence(&self) -> Vec<String> {
        (1..=self.earlier_migrations).map(|number| format!("{}@{number}", self.plan.family)).collect()
    }
}

impl Recorded {
    /// [`Linked::earlier_migrations`] for a plan that would be linked between the clusters with these IDs.
    pub fn migrations_before(&self, family: &str, source_id: &str, target_id: &str) -> u32 {
        let Some(last) = self.families.get(family).map(|record| &record.linked) else { return 0 };
        if last.source_cluster_id == source_id && last.target_cluster_id == target_id {
            last.earlier_migrations
        } else {
            last.earlier_migrations + 1
        }
    }

    /// [`Linked::stored_name`] for a plan that would be linked between the clusters with these IDs.
    pub fn stored_name_between(&self, family: &str, source_id: &str, target_id: &str) -> String {
        stored_name(family, self.migrations_before(family, source_id, target_id))
    }

    /// The stored name of the evidence that a request names. `None` if there is no such migration or table.
    pub fn evidence_name(&self, requested: &str) -> Option<String> {
        if self.tables.contains_key(requested) {
            return Some(requested.to_owned());
        }
        let Some((family, number)) = requested.split_once('@') else {
            return Some(self.families.get(requested)?.linked.stored_name());
        };
        let earlier = number.parse::<u32>().ok()?.checked_sub(1)?;
        (earlier <= self.families.get(family)?.linked.earlier_migrations)
            .then(|| stored_name(family, earlier))
    }
}
