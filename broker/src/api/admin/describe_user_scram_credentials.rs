//! DescribeUserScramCredentials: the SCRAM users and their mechanisms (KIP-554). Never the credentials.

use std::collections::BTreeMap;

use kafka_protocol::ResponseError;
use kafka_protocol::messages::describe_user_scram_credentials_response::{
    CredentialInfo, DescribeUserScramCredentialsResult,
};
use kafka_protocol::messages::{DescribeUserScramCredentialsRequest, DescribeUserScramCredentialsResponse};
use kafka_protocol::protocol::StrBytes;

use crate::api::api_error::ApiError;
use crate::client::ClientContext;
use crate::state::BrokerState;

/// Answers one DescribeUserScramCredentials request: all users if it names none.
pub async fn handle(
    broker: &BrokerState,
    _ctx: &ClientContext,
    _version: i16,
    request: DescribeUserScramCredentialsRequest,
) -> DescribeUserScramCredentialsResponse {
    let users = broker.users.all();
    let mut asked = BTreeMap::new();
    for user in request.users.unwrap_or_default() {
        *asked.entry(user.name).or_insert(0) += 1;
    }
    if asked.is_empty() {
        asked = users.keys().map(|user| (StrBytes::from_string(user.clone()), 1)).collect();
    }
    let results = asked.into_iter().map(|(user, times)| {
        let refused = match (users.get(&*user), times) {
            (Some(credentials), 1) => {
                let infos = credentials.iter().map(|(mechanism, credential)| {
                    CredentialInfo::default()
                        .with_mechanism(mechanism.number())
                        .with_iterations(credential.iterations as i32)
                });
                return DescribeUserScramCredentialsResult::default()
                    .with_user(user)
                    .with_error_message(None)
                    .with_credential_infos(infos.collect());
            }
            (None, 1) => ApiError::new(
                ResponseError::ResourceNotFound,
                format!("Attempt to describe a user credential that does not exist: {}", &*user),
            ),
            _ => ApiError::new(
                ResponseError::DuplicateResource,
                format!(
                    "Cannot describe SCRAM credentials for the same user twice in a single request: {}",
                    &*user
                ),
            ),
        };
        DescribeUserScramCredentialsResult::default()
            .with_user(user)
            .with_error_code(refused.code())
            .with_error_message(refused.text())
    });
    DescribeUserScramCredentialsResponse::default().with_error_message(None).with_results(results.collect())
}
