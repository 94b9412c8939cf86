//! DescribeClientQuotas: the quotas of the entities that a filter matches (KIP-546).

use std::collections::BTreeMap;

use kafka_protocol::ResponseError;
use kafka_protocol::messages::describe_client_quotas_request::ComponentData;
use kafka_protocol::messages::describe_client_quotas_response::{EntityData, EntryData, ValueData};
use kafka_protocol::messages::{DescribeClientQuotasRequest, DescribeClientQuotasResponse};
use kafka_protocol::protocol::StrBytes;

use crate::api::api_error::ApiError;
use crate::client::ClientContext;
use crate::metadata::entry::{EntityName, PerSecond, Quota, QuotaEntity};
use crate::state::BrokerState;

pub async fn handle(
    broker: &BrokerState,
    _ctx: &ClientContext,
    _version: i16,
    request: DescribeClientQuotasRequest,
) -> DescribeClientQuotasResponse {
    let filter = match filter(&request.components) {
        Ok(filter) => filter,
        Err(refused) => {
            return DescribeClientQuotasResponse::default()
                .with_error_code(refused.code())
                .with_error_message(refused.text())
                .with_entries(None);
        }
    };
    let image = broker.metadata.image();
    let matching = image.client_quotas.iter().filter(|(entity, _)| {
        let matches = filter.iter().all(|(kind, wanted)| wanted.matches(part(entity, kind)));
        let parts = KINDS.iter().filter(|kind| part(entity, kind).is_some()).count();
        matches && (!request.strict || parts == filter.len())
    });
    let entries = matching.map(|(entity, quotas)| described(entity, quotas)).collect();
    DescribeClientQuotasResponse::default().with_error_message(None).with_entries(Some(entries))
}

/// Types of an entity's parts, as the protocol names them.
const KINDS: [&str; 3] = ["user", "client-id", "ip"];

fn part<'a>(entity: &'a QuotaEntity, kind: &str) -> Option<&'a EntityName> {
    match kind {
        "user" => entity.user.as_ref(),
        "client-id" => entity.client_id.as_ref(),
        _ => entity.ip.as_ref(),
    }
}

/// What a filter wants of one part.
enum Wanted {
    /// This name, or the default.
    Exactly(EntityName),
    /// Any name, or the default.
    Present,
}

impl Wanted {
    fn matches(&self, part: Option<&EntityName>) -> bool {
        match self {
            Wanted::Exactly(name) => part == Some(name),
            Wanted::Present => part.is_some(),
        }
    }
}

/// The parts that an entity must have, by their types.
fn filter(components: &[ComponentData]) -> Result<BTreeMap<&'static str, Wanted>, ApiError> {
    let invalid = |message: &str| Err(ApiError::new(ResponseError::InvalidRequest, message));
    let mut filter = BTreeMap::new();
    for component in components {
        let Some(kind) = KINDS.into_iter().find(|kind| *kind == &*component.entity_type) else {
            let message = format!("{:?} is not a quota entity type", component.entity_type.as_str());
            return Err(ApiError::new(ResponseError::UnsupportedVersion, message));
        };
        let wanted = match (component.match_type, &component._match) {
            (0, Some(name)) => Wanted::Exactly(EntityName::Named(name.to_string())),
            (1, None) => Wanted::Exactly(EntityName::Default),
            (2, None) => Wanted::Present,
            _ => {
                return invalid(
                    "the filter has an unknown match type, or a name that its match type does not allow",
                );
            }
        };
        if filter.insert(kind, wanted).is_some() {
            return invalid("the filter lists an entity type twice");
        }
    }
    if filter.contains_key("ip") && filter.len() > 1 {
        return invalid("an IP address can't be combined with a user or a client id");
    }
    Ok(filter)
}

fn described(entity: &QuotaEntity, quotas: &BTreeMap<Quota, PerSecond>) -> EntryData {
    let parts = KINDS.into_iter().filter_map(|kind| {
        let name = match part(entity, kind)? {
            EntityName::Default => None,
            EntityName::Named(name) => Some(StrBytes::from_string(name.clone())),
        };
        Some(EntityData::default().with_entity_type(StrBytes::from_static_str(kind)).with_entity_name(name))
    });
    let values = quotas.iter().map(|(quota, limit)| {
        ValueData::default().with_key(StrBytes::from_static_str(quota.name())).with_value(limit.value())
    });
    EntryData::default().with_entity(parts.collect()).with_values(values.collect())
}
