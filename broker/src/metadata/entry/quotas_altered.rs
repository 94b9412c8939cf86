//! Changes the quotas of clients (KIP-546).

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::Rejection;
use crate::metadata::image::Image;

/// What a quota limits, by Kafka's names.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[derive(strum::IntoStaticStr, strum::VariantArray)]
#[strum(serialize_all = "snake_case")]
pub enum Quota {
    /// Bytes of Produce requests.
    ProducerByteRate,
    /// Bytes of records fetched.
    ConsumerByteRate,
    /// Time spent on requests, in percent of one thread.
    RequestPercentage,
    /// Partitions created and deleted (KIP-599).
    ControllerMutationRate,
    /// Connections accepted from an IP address (KIP-612).
    ConnectionCreationRate,
}

impl Quota {
    /// All of them.
    pub const ALL: &[Quota] = <Quota as strum::VariantArray>::VARIANTS;

    /// The name in the protocol, in `kafka-configs` and in metrics.
    pub fn name(self) -> &'static str {
        self.into()
    }
}

/// How much of a [`Quota`] is allowed per second: a number above zero. Text in JSON, because serde_json may
/// round the last digit of a number, and each replay must give the same image.
#[derive(Clone, Copy, Debug, PartialEq, PartialOrd, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub struct PerSecond(f64);

impl PerSecond {
    /// `None` for what is not above zero or not finite.
    pub fn new(value: f64) -> Option<PerSecond> {
        (value > 0.0 && value.is_finite()).then_some(PerSecond(value))
    }

    /// The number.
    pub fn value(self) -> f64 {
        self.0
    }
}

impl From<PerSecond> for String {
    fn from(limit: PerSecond) -> String {
        limit.0.to_string()
    }
}

impl TryFrom<String> for PerSecond {
    type Error = String;

    fn try_from(text: String) -> Result<PerSecond, String> {
        text.parse().ok().and_then(PerSecond::new).ok_or_else(|| format!("{text:?} is not a valid limit"))
    }
}

/// One of its kind, or all that have no quota of their own.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum EntityName {
    /// All without a quota of their own.
    Default,
    /// The user, client id or IP address of this name.
    Named(String),
}

/// Whom quotas limit: a user, a client id, both together, or an IP address.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct QuotaEntity {
    /// Name of the client's principal.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub user: Option<EntityName>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub client_id: Option<EntityName>,
    /// The client's address; stands alone.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ip: Option<EntityName>,
}

/// All quotas, by whom they limit.
pub type ClientQuotas = BTreeMap<QuotaEntity, BTreeMap<Quota, PerSecond>>;

/// Sets some quotas of one entity and removes others, in one step.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct QuotasAltered {
    /// Whom they limit.
    pub entity: QuotaEntity,
    /// Quotas to set.
    #[serde(default)]
    pub set: BTreeMap<Quota, PerSecond>,
    /// Quotas to remove; those that are not set are ignored.
    #[serde(default)]
    pub removed: Vec<Quota>,
}

impl QuotasAltered {
    pub(super) fn apply(&self, image: &mut Image) -> Result<(), Rejection> {
        let all = Arc::make_mut(&mut image.client_quotas);
        let mut quotas = all.remove(&self.entity).unwrap_or_default();
        for quota in &self.removed {
            quotas.remove(quota);
        }
        quotas.extend(&self.set);
        if !quotas.is_empty() {
            all.insert(self.entity.clone(), quotas);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quotas_have_the_same_names_in_the_log_as_in_the_protocol() {
        for &quota in Quota::ALL {
            assert_eq!(serde_json::to_value(quota).unwrap(), quota.name());
        }
    }

    #[test]
    fn a_limit_is_read_as_it_was_written() {
        for value in [0.1 + 0.2, 1e-300, 9_007_199_254_740_993.0, f64::MAX, 12.5] {
            let limit = PerSecond::new(value).unwrap();
            let text = serde_json::to_string(&limit).unwrap();
            assert_eq!(serde_json::from_str::<PerSecond>(&text).unwrap(), limit);
        }
        for wrong in ["0", "-1", "NaN", "inf", "much"] {
            assert!(serde_json::from_str::<PerSecond>(&format!("{wrong:?}")).is_err(), "{wrong}");
        }
    }
}
