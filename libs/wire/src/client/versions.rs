//! Chooses the version of each API: the highest that both this client and the broker support (KIP-35).

use std::collections::HashMap;

use kafka_protocol::messages::{ApiKey, ApiVersionsResponse};
use kafka_protocol::protocol::{Request, VersionRange};

use super::codec::api_name;
use super::error::ClientError;
use crate::private::{LINK_GROUP, SUBNET_ACLS_SINCE};

/// The version of Kafka 0.11. With an earlier one, a request for a missing topic would create the topic.
const METADATA_MIN: i16 = 4;

/// The API versions that one broker supports.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ApiVersions {
    ranges: HashMap<i16, (i16, i16)>,
    /// The highest `metadata.version` that the broker's software supports, or 0 (KIP-584).
    metadata_version_max: i16,
}

impl ApiVersions {
    pub(super) fn from_response(response: &ApiVersionsResponse) -> ApiVersions {
        let ranges = response.api_keys.iter().map(|api| (api.api_key, (api.min_version, api.max_version)));
        let metadata =
            response.supported_features.iter().find(|feature| &*feature.name == "metadata.version");
        ApiVersions {
            ranges: ranges.collect(),
            metadata_version_max: metadata.map_or(0, |it| it.max_version),
        }
    }

    /// KIP-1276 has added no version of an API.
    pub(super) fn enforces_subnet_acls(&self) -> bool {
        /// 4.4-IV1.
        const METADATA_VERSION: i16 = 32;
        self.metadata_version_max >= METADATA_VERSION || self.supports(LINK_GROUP, SUBNET_ACLS_SINCE)
    }

    /// The lowest and highest supported version of an API, if any.
    pub fn range(&self, api_key: i16) -> Option<(i16, i16)> {
        self.ranges.get(&api_key).copied()
    }

    /// Whether the broker supports this version of an API.
    pub fn supports(&self, api_key: i16, version: i16) -> bool {
        self.range(api_key).is_some_and(|(min, max)| (min..=max).contains(&version))
    }

    /// Whether the broker's protocol predates record batches.
    pub(super) fn is_too_old(&self) -> bool {
        self.range(ApiKey::Metadata as i16).is_some_and(|(_, max)| max < METADATA_MIN)
    }

    /// The highest version of `ours` that the broker supports.
    ///
    /// # Errors
    /// [`ClientError::Unsupported`] when there is none.
    pub(super) fn choose<R: Request>(&self, address: &str, ours: VersionRange) -> Result<i16, ClientError> {
        self.choose_key(R::KEY, api_name::<R>(), address, ours)
    }

    /// The version itself, if the broker supports it.
    ///
    /// # Errors
    /// [`ClientError::Unsupported`].
    pub(super) fn demand<R: Request>(&self, address: &str, version: i16) -> Result<i16, ClientError> {
        self.choose::<R>(address, VersionRange { min: version, max: version })
    }

    /// [`ApiVersions::choose`] for an API outside the `kafka-protocol` crate.
    pub(super) fn choose_key(
        &self,
        api_key: i16,
        api: &'static str,
        address: &str,
        ours: VersionRange,
    ) -> Result<i16, ClientError> {
        let theirs = self.range(api_key);
        if let Some((min, max)) = theirs
            && ours.min <= max
            && min <= ours.max
        {
            return Ok(ours.max.min(max));
        }
        Err(ClientError::Unsupported {
            address: address.to_owned(),
            api,
            wanted: format!("version {ours}"),
            offered: theirs.map_or("none".to_owned(), |(min, max)| format!("{min}..{max}")),
        })
    }
}

/// The versions that [`super::codec`] can encode.
pub(super) fn encodable<R: Request>() -> VersionRange {
    let min = if super::version_0::layouts(R::KEY, 0).is_some() { 0 } else { R::VERSIONS.min };
    VersionRange { min, max: R::VERSIONS.max }
}

/// The versions that [`super::Client::send`] chooses from.
///
/// Where a later version moves the request's content to other fields, the older version is the highest, so
/// that callers can fill a request without knowing the broker. Callers that need the later one pass the
/// version.
pub fn client_versions<R: Request>() -> VersionRange {
    let all = encodable::<R>();
    let cap = |max: i16| VersionRange { min: all.min, max: all.max.min(max) };
    match ApiKey::try_from(R::KEY) {
        // 13 names topics by id only.
        Ok(ApiKey::Produce | ApiKey::Fetch) => cap(12),
        // 8 asks for several groups at once.
        Ok(ApiKey::OffsetFetch) => cap(7),
        // 4 asks for several keys at once.
        Ok(ApiKey::FindCoordinator) => cap(3),
        // 6 names topics by id or name in another list.
        Ok(ApiKey::DeleteTopics) => cap(5),
        // 4 carries several transactions, for brokers among themselves.
        Ok(ApiKey::AddPartitionsToTxn) => cap(3),
        Ok(ApiKey::Metadata) => VersionRange { min: METADATA_MIN, max: all.max },
        _ => all,
    }
}

#[cfg(test)]
mod tests {
    use kafka_protocol::messages::{FetchRequest, LeaveGroupRequest, MetadataRequest};

    use super::*;

    fn offering(api_key: i16, min: i16, max: i16) -> ApiVersions {
        ApiVersions { ranges: HashMap::from([(api_key, (min, max))]), ..ApiVersions::default() }
    }

    #[test]
    fn the_highest_common_version_is_chosen() {
        let ours = client_versions::<MetadataRequest>();
        assert_eq!(offering(3, 0, 9).choose::<MetadataRequest>("a:1", ours).unwrap(), 9);
        assert_eq!(
            offering(1, 0, 18).choose::<FetchRequest>("a:1", client_versions::<FetchRequest>()).unwrap(),
            12
        );
    }

    #[test]
    fn without_a_common_version_the_error_names_both_ranges() {
        let ours = VersionRange { min: 3, max: 5 };
        let error = offering(13, 0, 2).choose::<LeaveGroupRequest>("a:1", ours).unwrap_err().to_string();
        assert!(error.contains("LeaveGroup version 3..5") && error.contains("0..2"), "{error}");
        let error = ApiVersions::default().choose::<LeaveGroupRequest>("a:1", ours).unwrap_err().to_string();
        assert!(error.contains("offers none"), "{error}");
    }
}
