//! AlterClientQuotas: sets and removes quotas of users, client ids and IP addresses (KIP-546).

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use kafka_protocol::ResponseError;
use kafka_protocol::messages::alter_client_quotas_request::{EntityData as AskedEntity, EntryData, OpData};
use kafka_protocol::messages::alter_client_quotas_response::{EntityData, EntryData as EntryResult};
use kafka_protocol::messages::{AlterClientQuotasRequest, AlterClientQuotasResponse};

use crate::api::api_error::ApiError;
use crate::client::ClientContext;
use crate::metadata::Entry;
use crate::metadata::entry::{EntityName, PerSecond, Quota, QuotaEntity, QuotasAltered};
use crate::state::BrokerState;

/// Answers one AlterClientQuotas request. As in Kafka, valid entries take effect together, whatever is wrong
/// with others.
pub async fn handle(
    broker: &BrokerState,
    _ctx: &ClientContext,
    _version: i16,
    request: AlterClientQuotasRequest,
) -> AlterClientQuotasResponse {
    let mut seen = BTreeSet::new();
    let mut checked = Vec::with_capacity(request.entries.len());
    for asked in &request.entries {
        checked.push(alteration(asked).and_then(|altered| {
            if seen.insert(altered.entity.clone()) {
                Ok(altered)
            } else {
                Err(invalid("the request lists this entity twice"))
            }
        }));
    }
    let valid: Vec<&QuotasAltered> = checked.iter().flatten().collect();
    let proposed = if request.validate_only {
        Ok(())
    } else {
        let entries = valid.iter().map(|&altered| Entry::from(altered.clone())).collect();
        broker.metadata.propose_all(entries).await.map(|_| ()).map_err(ApiError::from)
    };
    if proposed.is_ok() && !request.validate_only {
        for altered in valid {
            tracing::info!(entity = ?altered.entity, set = ?altered.set, removed = ?altered.removed, "quotas altered");
        }
    }
    let results = request.entries.into_iter().zip(checked).map(|(asked, checked)| {
        let entity = asked.entity.into_iter().map(|part| {
            EntityData::default().with_entity_type(part.entity_type).with_entity_name(part.entity_name)
        });
        let result = EntryResult::default().with_error_message(None).with_entity(entity.collect());
        match checked.and(proposed.clone()) {
            Ok(()) => result,
            Err(refused) => result.with_error_code(refused.code()).with_error_message(refused.text()),
        }
    });
    AlterClientQuotasResponse::default().with_entries(results.collect())
}

fn invalid(message: impl Into<String>) -> ApiError {
    ApiError::new(ResponseError::InvalidRequest, message)
}

fn alteration(asked: &EntryData) -> Result<QuotasAltered, ApiError> {
    let entity = entity(&asked.entity)?;
    let mut named = BTreeSet::new();
    let (mut set, mut removed) = (BTreeMap::new(), Vec::new());
    for change in &asked.ops {
        let quota = quota(&entity, &change.key)?;
        if !named.insert(quota) {
            return Err(invalid(format!("the request lists {} twice for one entity", quota.name())));
        }
        if change.remove {
            removed.push(quota);
        } else {
            set.insert(quota, limit(quota, change)?);
        }
    }
    Ok(QuotasAltered { entity, set, removed })
}

fn entity(parts: &[AskedEntity]) -> Result<QuotaEntity, ApiError> {
    let mut entity = QuotaEntity::default();
    for part in parts {
        let place = match &*part.entity_type {
            "user" => &mut entity.user,
            "client-id" => &mut entity.client_id,
            "ip" => &mut entity.ip,
            other => return Err(invalid(format!("{other:?} is not a quota entity type"))),
        };
        let name = match &part.entity_name {
            None => EntityName::Default,
            Some(name) if name.is_empty() => {
                return Err(invalid(format!("an empty {} can't have a quota", part.entity_type.as_str())));
            }
            Some(name) => EntityName::Named(name.to_string()),
        };
        if place.replace(name).is_some() {
            return Err(invalid(format!(
                "the entity has two components of type {}",
                part.entity_type.as_str()
            )));
        }
    }
    match &entity {
        QuotaEntity { user: None, client_id: None, ip: None } => Err(invalid("the entity is empty")),
        QuotaEntity { ip: Some(name), user: None, client_id: None } => match name {
            EntityName::Named(address) => check_address(address).map(|()| entity),
            EntityName::Default => Ok(entity),
        },
        QuotaEntity { ip: Some(_), .. } => {
            Err(invalid("an IP address can't be combined with a user or a client id"))
        }
        _ => Ok(entity),
    }
}

/// The address is compared as text, so it must have its usual form.
fn check_address(text: &str) -> Result<(), ApiError> {
    let Ok(address) = text.parse::<IpAddr>() else {
        return Err(invalid(format!(
            "{text:?} is not an IP address; fix: specify an IP address, because host names are not resolved"
        )));
    };
    let usual = address.to_canonical().to_string();
    if usual == text {
        Ok(())
    } else {
        Err(invalid(format!("{text:?} is not the canonical form of the address; fix: write {usual}")))
    }
}

/// The quota of this name, if this entity can have it.
fn quota(entity: &QuotaEntity, name: &str) -> Result<Quota, ApiError> {
    let found = Quota::ALL.iter().copied().find(|quota| quota.name() == name);
    let is_of_address = |quota: &Quota| *quota == Quota::ConnectionCreationRate;
    found.filter(|quota| is_of_address(quota) == entity.ip.is_some()).ok_or_else(|| {
        let names = Quota::ALL.iter().filter(|quota| is_of_address(quota) == entity.ip.is_some());
        let names: Vec<&str> = names.map(|quota| quota.name()).collect();
        invalid(format!("Invalid configuration key {name}; fix: use one of {}", names.join(", ")))
    })
}

fn limit(quota: Quota, asked: &OpData) -> Result<PerSecond, ApiError> {
    let name = quota.name();
    let Some(limit) = PerSecond::new(asked.value) else {
        return Err(invalid(format!("Quota {name} must be greater than 0")));
    };
    let is_whole = match quota {
        Quota::RequestPercentage | Quota::ControllerMutationRate => true,
        Quota::ProducerByteRate | Quota::ConsumerByteRate | Quota::ConnectionCreationRate => {
            asked.value.fract() == 0.0
        }
    };
    if is_whole { Ok(limit) } else { Err(invalid(format!("{name} cannot be a fractional value"))) }
}
