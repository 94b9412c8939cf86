//! The identifier of a plan in the journal and the evidence: the BLAKE3 hash of its canonical form.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Deserializer, Serialize, Serializer};
use utoipa::ToSchema;

use super::plan::Plan;

/// BLAKE3 over the plan's canonical form. Two files that say the same (order of keys, comments, spelling of
/// units, defaults written out or not) have one hash.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, ToSchema)]
#[schema(value_type = String)]
pub struct PlanHash(pub [u8; 32]);

impl Plan {
    /// The canonical form: one line of JSON, fields in declared order, every default written out.
    pub fn canonical(&self) -> String {
        // A file that spells out a default has the hash of one that omits it, as in the evidence of earlier
        // versions.
        let mut plan = self.clone();
        plan.groups.iter_mut().for_each(|group| group.pins_pause_max = false);
        plan.link.pins_bandwidth_max = false;
        plan.link.pins_fetch_max = false;
        plan.diff.pins_bandwidth_max = false;
        // Plans are made of strings, integers, booleans and lists: nothing that serde_json can refuse.
        serde_json::to_string(&plan).expect("a plan is always JSON")
    }

    /// The plan's hash.
    pub fn hash(&self) -> PlanHash {
        let mut hasher = blake3::Hasher::new_derive_key("towpath plan v1");
        hasher.update(self.canonical().as_bytes());
        PlanHash(*hasher.finalize().as_bytes())
    }

    /// Whether `other` differs at most in what still applies after the completion.
    pub fn can_be_amended_to(&self, other: &Plan) -> bool {
        let mut amended =
            Plan { freshness: other.freshness.clone(), readiness: other.readiness.clone(), ..self.clone() };
        for (group, new) in amended.groups.iter_mut().zip(&other.groups) {
            group.freshness_budget_ms = new.freshness_budget_ms;
            group.is_budget_undecided = new.is_budget_undecided;
            group.feature_store.clone_from(&new.feature_store);
            group.ranker.clone_from(&new.ranker);
        }
        amended.hash() == other.hash()
    }
}

impl fmt::Display for PlanHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&hex::encode(self.0))
    }
}

impl fmt::Debug for PlanHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "PlanHash({self})")
    }
}

impl FromStr for PlanHash {
    type Err = hex::FromHexError;

    fn from_str(text: &str) -> Result<Self, hex::FromHexError> {
        let mut bytes = [0; 32];
        hex::decode_to_slice(text, &mut bytes)?;
        Ok(Self(bytes))
    }
}

impl Serialize for PlanHash {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for PlanHash {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        String::deserialize(deserializer)?.parse().map_err(serde::de::Error::custom)
    }
}
