//! Which linking service owns each family. Services with separate journals know of each other only through
//! this table.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use towpath_wire::private::{FamilyClaim, FamilyOwner};

#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(from = "Vec<Owner>", into = "Vec<Owner>")]
pub(super) struct Owners {
    /// By family and the source's cluster ID.
    by_family: BTreeMap<(String, String), Owner>,
    /// When any claim was last accepted.
    latest_ms: u64,
    /// Of all claims, also the expired ones. Each Metadata request is looked up here before any claim is
    /// visited.
    client_ids: BTreeSet<String>,
}

impl From<Vec<Owner>> for Owners {
    fn from(saved: Vec<Owner>) -> Owners {
        let mut owners = Owners::default();
        for owner in saved {
            // The process may have ended long ago, and must not stop one that runs on a restored store.
            owners.claim(&FamilyClaim { process: None, ..owner.claim }, 0);
        }
        owners
    }
}

impl From<Owners> for Vec<Owner> {
    fn from(owners: Owners) -> Vec<Owner> {
        owners.by_family.into_values().collect()
    }
}

#[derive(Clone, Serialize, Deserialize)]
struct Owner {
    claim: FamilyClaim,
    #[serde(skip)]
    renewed_ms: u64,
}

impl Owner {
    fn expires_ms(&self) -> u64 {
        self.renewed_ms.saturating_add(self.claim.lease_ms)
    }
}

impl Owners {
    /// Accepts a renewal or a later generation, but never a claim only because the owner is silent. Returns
    /// whether the table must be saved.
    pub fn claim(&mut self, claim: &FamilyClaim, now_ms: u64) -> bool {
        let key = (claim.family.clone(), claim.source_cluster_id.clone());
        if let Some(owner) = self.by_family.get(&key) {
            // A renewal that was in flight must not undo the release, and an earlier process must not displace
            // a running one. After the lease, either claim comes from a journal that was restored from a backup.
            let is_outdated = owner.claim.is_released || owner.claim.supersedes(claim);
            let renews = claim.term == owner.claim.term && (!is_outdated || now_ms >= owner.expires_ms());
            if !renews && claim.term.generation <= owner.claim.term.generation {
                return false;
            }
        }
        self.latest_ms = now_ms;
        self.client_ids.insert(claim.client_id.clone());
        let before = self.by_family.insert(key, Owner { claim: claim.clone(), renewed_ms: now_ms });
        before.is_none_or(|before| FamilyClaim { process: claim.process.clone(), ..before.claim } != *claim)
    }

    pub fn get(&self, family: &str, source_cluster_id: &str) -> Option<&FamilyClaim> {
        self.by_family.get(&(family.to_owned(), source_cluster_id.to_owned())).map(|owner| &owner.claim)
    }

    /// Whether this client ID may be that of a linking service.
    pub fn may_use(&self, client_id: &str) -> bool {
        self.client_ids.iter().any(|own| client_id.starts_with(own.as_str()))
    }

    /// No owner could renew its claim while this broker was down.
    pub fn renew_all(&mut self, now_ms: u64) {
        self.latest_ms = now_ms;
        self.by_family.values_mut().for_each(|owner| owner.renewed_ms = now_ms);
    }

    /// The claims that were neither released nor expired when any service last renewed one.
    pub fn current(&self) -> impl Iterator<Item = &FamilyClaim> {
        self.by_family
            .values()
            .filter(|owner| self.latest_ms <= owner.expires_ms())
            .map(|owner| &owner.claim)
            .filter(|claim| !claim.is_released)
    }

    pub fn report(&self, family: Option<&str>, now_ms: u64) -> Vec<FamilyOwner> {
        let report = |owner: &Owner| FamilyOwner {
            claim: owner.claim.clone(),
            silent_ms: now_ms.saturating_sub(owner.renewed_ms),
        };
        let Some(family) = family else { return self.by_family.values().map(report).collect() };
        let from_family = self.by_family.range((family.to_owned(), String::new())..).map(|(_, owner)| owner);
        from_family.take_while(|owner| owner.claim.family == family).map(report).collect()
    }
}

/// Combines the reports of several brokers. They differ if a broker has missed a claim, or if two claims
/// arrived at the same time.
pub fn agreed_owners(mut reports: Vec<FamilyOwner>) -> Vec<FamilyOwner> {
    reports.sort_by_cached_key(|report| {
        let FamilyOwner { claim, silent_ms } = report;
        let rank = Reverse((claim.term, claim.is_released, report.is_running(), claim.process.clone()));
        (claim.source_cluster_id.clone(), claim.family.clone(), rank, *silent_ms)
    });
    reports.dedup_by(|other, kept| other.claim.is_for_same_family(&kept.claim));
    reports
}

#[cfg(test)]
mod tests {
    use towpath_wire::private::{FamilyTerm, ServiceProcess};
    use uuid::Uuid;

    use super::*;

    #[test]
    fn an_earlier_process_of_the_same_term_waits_for_the_lease() {
        let claim = |journal_index: u64| FamilyClaim {
            process: Some(ServiceProcess { journal_index, instance: journal_index.to_string() }),
            lease_ms: 30,
            ..FamilyClaim::default()
        };
        let mut owners = Owners::default();
        let mut is_accepted = |claim: FamilyClaim, now_ms| {
            owners.claim(&claim, now_ms);
            owners.report(None, now_ms)[0].claim == claim
        };
        assert!(is_accepted(claim(5), 0));
        assert!(is_accepted(claim(6), 1), "a standby takes over at once");
        assert!(!is_accepted(claim(5), 30));
        assert!(!is_accepted(FamilyClaim { is_released: true, ..claim(5) }, 30));
        assert!(is_accepted(claim(5), 31), "a restored journal owns the family again");
        assert!(is_accepted(FamilyClaim { process: None, ..claim(0) }, 32), "a downgrade");
        assert!(is_accepted(claim(7), 33));
        let loaded: Owners = serde_json::from_value(serde_json::to_value(&owners).unwrap()).unwrap();
        assert!(!loaded.report(None, 0)[0].claim.supersedes(&claim(5)));
    }

    #[test]
    fn brokers_agree_on_one_owner_that_only_a_later_generation_replaces() {
        let claim = |generation, id| FamilyClaim {
            term: FamilyTerm { generation, id: Uuid::from_u128(id) },
            lease_ms: 30,
            ..FamilyClaim::default()
        };
        let agreed = |one: &Owners, two: &Owners, now_ms| {
            let owners = agreed_owners([one.report(None, now_ms), two.report(None, now_ms)].concat());
            Vec::from_iter(owners.iter().map(|owner| (owner.claim.term.id.as_u128(), owner.is_running())))
        };
        let (mut one, mut two) = (Owners::default(), Owners::default());
        // Two services link at the same time, and reach the brokers in opposite orders.
        assert!(one.claim(&claim(1, 7), 0) && !one.claim(&claim(1, 8), 0));
        assert!(two.claim(&claim(1, 8), 0) && !two.claim(&claim(1, 7), 0));
        assert!(!two.claim(&claim(1, 8), 20), "a renewal is not saved");
        assert_eq!(agreed(&one, &two, 49), [(8, true)]);
        assert!(!two.claim(&claim(1, 9), 50));
        assert_eq!(agreed(&one, &two, 50), [(8, false)]);

        assert!(one.claim(&claim(2, 3), 60));
        assert_eq!(agreed(&one, &two, 60), [(3, true)]);
        assert!(one.claim(&FamilyClaim { is_released: true, ..claim(2, 3) }, 60));
        assert!(!one.claim(&claim(2, 3), 60) && two.claim(&claim(2, 3), 60));
        assert_eq!(agreed(&one, &two, 60), [(3, false)]);
        assert!(one.claim(&claim(2, 3), 90), "a restored journal owns the family again");
        one.claim(&FamilyClaim { family: "carts".into(), ..claim(1, 4) }, 121);
        assert_eq!(Vec::from_iter(one.current().map(|claim| claim.family.as_str())), ["carts"]);

        let saved = serde_json::to_value(&one).unwrap();
        assert!(saved.is_array(), "the format of earlier versions");
        let loaded: Owners = serde_json::from_value(saved).unwrap();
        assert_eq!(
            [None, Some("carts"), Some("cart")].map(|family| loaded.report(family, 0).len()),
            [2, 1, 0]
        );
    }
}
