//! ApiVersions: the APIs and versions that this broker supports (KIP-35, KIP-511).

use kafka_protocol::ResponseError;
use kafka_protocol::messages::api_versions_response::{ApiVersion, FinalizedFeatureKey, SupportedFeatureKey};
use kafka_protocol::messages::{ApiVersionsRequest, ApiVersionsResponse};
use towpath_wire::versions::BROKER_VERSIONS;

use crate::client::{ClientContext, Library};
use crate::state::BrokerState;

/// The features and their levels, which cannot be changed (KIP-584). Tools such as Kafbat UI infer the release
/// from `metadata.version`. Level 25 is Kafka 4.0, the first release with the other two features.
const FEATURES: &[(&str, i16)] =
    &[("group.version", 1), ("metadata.version", 25), ("transaction.version", 2)];
/// Clients ignore finalized features without an epoch. Raise it when [`FEATURES`] changes.
const FEATURES_EPOCH: i64 = 2;

/// Answers one ApiVersions request with the supported versions.
pub async fn handle(
    _broker: &BrokerState,
    ctx: &ClientContext,
    version: i16,
    request: ApiVersionsRequest,
) -> ApiVersionsResponse {
    if version >= 3
        && !(is_client_name(&request.client_software_name)
            && is_client_name(&request.client_software_version))
    {
        return table(ResponseError::InvalidRequest.code());
    }
    ctx.announced_library.get_or_init(|| {
        Library::of(version, &request.client_software_name, &request.client_software_version)
    });
    tracing::debug!(
        connection = ctx.connection_id,
        software = %request.client_software_name,
        version = %request.client_software_version,
        "client software"
    );
    if version >= 3 { with_features(table(0)) } else { table(0) }
}

fn with_features(mut response: ApiVersionsResponse) -> ApiVersionsResponse {
    for &(name, level) in FEATURES {
        let supported = SupportedFeatureKey::default().with_name(name.into());
        response.supported_features.push(supported.with_min_version(level).with_max_version(level));
        let finalized = FinalizedFeatureKey::default().with_name(name.into());
        response
            .finalized_features
            .push(finalized.with_min_version_level(level).with_max_version_level(level));
    }
    response.with_finalized_features_epoch(FEATURES_EPOCH)
}

/// The response to an unsupported version of ApiVersions; encoded in version 0.
pub fn unsupported_version() -> ApiVersionsResponse {
    table(ResponseError::UnsupportedVersion.code())
}

fn table(error_code: i16) -> ApiVersionsResponse {
    let api_keys = BROKER_VERSIONS.iter().map(|(key, min, max)| {
        ApiVersion::default().with_api_key(*key).with_min_version(*min).with_max_version(*max)
    });
    ApiVersionsResponse::default().with_error_code(error_code).with_api_keys(api_keys.collect())
}

/// Kafka's rule for software names and versions: `[a-zA-Z0-9](?:[a-zA-Z0-9\-.]*[a-zA-Z0-9])?` (KIP-511).
fn is_client_name(name: &str) -> bool {
    let bytes = name.as_bytes();
    let ends = [bytes.first(), bytes.last()];
    ends.iter().all(|end| end.is_some_and(u8::is_ascii_alphanumeric))
        && bytes.iter().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'.'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn client_names_follow_kip_511() {
        for good in ["apache-kafka-java", "4.1.1", "a"] {
            assert!(is_client_name(good), "{good}");
        }
        for bad in ["", "-a", "a-", "a b", "ä"] {
            assert!(!is_client_name(bad), "{bad}");
        }
    }

    #[test]
    fn an_unsupported_version_gets_all_supported_ones() {
        let response = unsupported_version();
        assert_eq!(response.error_code, 35);
        assert_eq!(response.api_keys.len(), BROKER_VERSIONS.len());
    }
}
