//! Client quotas (KIP-546).

use std::collections::BTreeMap;

use kafka_protocol::messages::alter_client_quotas_request::{EntityData, EntryData, OpData};
use kafka_protocol::messages::{AlterClientQuotasRequest, DescribeClientQuotasRequest};
use kafka_protocol::protocol::StrBytes;

use super::fan_out::outcome_with_message;
use super::{Each, text};
use crate::client::{Client, ClientError, To};

/// The clients that a quota applies to: a name for each entity type (`user`, `client-id` or `ip`). `None` is
/// the type's default.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct QuotaEntity(pub BTreeMap<String, Option<String>>);

impl QuotaEntity {
    /// The user that the entity names, unless it has no user or the default user.
    pub fn user(&self) -> Option<&str> {
        self.0.get("user")?.as_deref()
    }

    fn from_parts<'a>(parts: impl Iterator<Item = (&'a StrBytes, &'a Option<StrBytes>)>) -> QuotaEntity {
        QuotaEntity(
            parts.map(|(kind, name)| (kind.to_string(), name.as_ref().map(|n| n.to_string()))).collect(),
        )
    }
}

/// For example `user=shop, client-id=<default>`.
impl std::fmt::Display for QuotaEntity {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.0.iter().rev().enumerate().try_for_each(|(index, (kind, name))| {
            let comma = if index > 0 { ", " } else { "" };
            write!(f, "{comma}{kind}={}", name.as_deref().unwrap_or("<default>"))
        })
    }
}

/// Every entity that has a quota, with its limits by key, such as `producer_byte_rate`. Needs DescribeConfigs
/// on the cluster.
///
/// # Errors
/// The cluster is older than 2.6, denies the request, or does not respond.
pub async fn describe_client_quotas(
    client: &Client,
) -> Result<BTreeMap<QuotaEntity, BTreeMap<String, f64>>, ClientError> {
    let response = client.send(To::Any, DescribeClientQuotasRequest::default().with_strict(false)).await?;
    let message = response.error_message.as_ref().map(StrBytes::as_str);
    outcome_with_message("DescribeClientQuotas", &"all entities", response.error_code, message, ())?;
    let entries = response.entries.iter().flatten().map(|entry| {
        let entity = QuotaEntity::from_parts(entry.entity.iter().map(|p| (&p.entity_type, &p.entity_name)));
        (entity, entry.values.iter().map(|limit| (limit.key.to_string(), limit.value)).collect())
    });
    Ok(entries.collect())
}

/// Sets limits, or removes those that are `None`, and returns the outcome for each entity. Needs AlterConfigs
/// on the cluster.
///
/// # Errors
/// The request as a whole failed; [`ClientError::OutcomeUnknown`] when the limits may have been set.
pub async fn alter_client_quotas(
    client: &Client,
    changes: &BTreeMap<QuotaEntity, BTreeMap<String, Option<f64>>>,
) -> Result<Each<QuotaEntity, ()>, ClientError> {
    let entries = changes.iter().map(|(entity, limits)| {
        let parts = entity.0.iter().map(|(kind, name)| {
            EntityData::default().with_entity_type(text(kind)).with_entity_name(name.as_deref().map(text))
        });
        let ops = limits.iter().map(|(key, limit)| {
            OpData::default()
                .with_key(text(key))
                .with_value(limit.unwrap_or(0.0))
                .with_remove(limit.is_none())
        });
        EntryData::default().with_entity(parts.collect()).with_ops(ops.collect())
    });
    let request = AlterClientQuotasRequest::default().with_entries(entries.collect());
    let response = client.send(To::Controller, request).await?;
    let outcomes = response.entries.iter().map(|entry| {
        let entity = QuotaEntity::from_parts(entry.entity.iter().map(|p| (&p.entity_type, &p.entity_name)));
        let message = entry.error_message.as_ref().map(StrBytes::as_str);
        let outcome = outcome_with_message("AlterClientQuotas", &entity, entry.error_code, message, ());
        (entity, outcome)
    });
    Ok(outcomes.collect())
}
