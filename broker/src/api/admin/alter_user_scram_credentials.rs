//! AlterUserScramCredentials: sets and removes SCRAM credentials in the metadata log (KIP-554).
//!
//! The rules and codes are those of Kafka's `ScramControlManager`. All valid alterations take effect
//! atomically.

use std::collections::BTreeMap;

use bytes::Bytes;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::alter_user_scram_credentials_request::{
    ScramCredentialDeletion, ScramCredentialUpsertion,
};
use kafka_protocol::messages::alter_user_scram_credentials_response::AlterUserScramCredentialsResult;
use kafka_protocol::messages::{AlterUserScramCredentialsRequest, AlterUserScramCredentialsResponse};
use kafka_protocol::protocol::StrBytes;
use towpath_wire::scram::{Hash, ITERATIONS_MIN};

use crate::api::api_error::ApiError;
use crate::authorizer::audit_log::note_change;
use crate::client::ClientContext;
use crate::metadata::{Entry, ScramCredential, ScramCredentialRemoved, ScramCredentialSet};
use crate::state::BrokerState;

/// Kafka's upper limit: each login of the user costs so many rounds of hashing, at the client.
const ITERATIONS_MAX: u32 = 16_384;

/// Answers one AlterUserScramCredentials request, with one result per user.
pub async fn handle(
    broker: &BrokerState,
    ctx: &ClientContext,
    _version: i16,
    request: AlterUserScramCredentialsRequest,
) -> AlterUserScramCredentialsResponse {
    let removals =
        request.deletions.into_iter().map(|deletion| (deletion.name.clone(), remove(broker, deletion)));
    let sets = request.upsertions.into_iter().map(|upsertion| (upsertion.name.clone(), set(upsertion)));
    let mut users: BTreeMap<StrBytes, Result<Entry, ApiError>> = BTreeMap::new();
    for (user, change) in removals.chain(sets) {
        match users.get_mut(&user) {
            None => _ = users.insert(user, change),
            // The first error of a user counts.
            Some(Err(_)) => {}
            Some(first) => {
                let message = "A user credential cannot be altered twice in the same request";
                *first = Err(ApiError::new(ResponseError::DuplicateResource, message));
            }
        }
    }
    let entries: Vec<Entry> = users.values().filter_map(|change| change.as_ref().ok().cloned()).collect();
    let failed = broker.metadata.propose_all(entries.clone()).await.err().map(ApiError::from);
    if failed.is_none() {
        entries.iter().for_each(|entry| note(broker, ctx, entry));
    }
    let results = users.into_iter().map(|(user, change)| {
        let result = AlterUserScramCredentialsResult::default().with_user(user);
        match change.err().or_else(|| failed.clone()) {
            None => result.with_error_message(None),
            Some(refused) => result.with_error_code(refused.code()).with_error_message(refused.text()),
        }
    });
    AlterUserScramCredentialsResponse::default().with_results(results.collect())
}

/// A mechanism by its number in this API.
fn mechanism(user: &str, number: i8) -> Result<Hash, ApiError> {
    if user.is_empty() {
        return Err(ApiError::new(ResponseError::UnacceptableCredential, "Username must not be empty"));
    }
    Hash::from_number(number)
        .ok_or_else(|| ApiError::new(ResponseError::UnsupportedSaslMechanism, "Unknown SCRAM mechanism"))
}

/// Says in the audit log whose password changed.
fn note(broker: &BrokerState, client: &ClientContext, entry: &Entry) {
    let user = |name: &str, mechanism: Hash| format!("user {name:?}, {}", mechanism.name());
    match entry {
        Entry::ScramCredentialSet(ScramCredentialSet { name, mechanism, .. }) => {
            note_change(client, "password set", &user(name, *mechanism));
        }
        Entry::ScramCredentialRemoved(ScramCredentialRemoved { name, mechanism }) => {
            let is_gone = !broker.metadata.image().scram_credentials.contains_key(name);
            let again = if is_gone && broker.users.is_in_file(name) {
                "; the password in the broker configuration applies again"
            } else {
                ""
            };
            note_change(client, "password removed", &(user(name, *mechanism) + again));
        }
        _ => {}
    }
}

fn remove(broker: &BrokerState, deletion: ScramCredentialDeletion) -> Result<Entry, ApiError> {
    let mechanism = mechanism(&deletion.name, deletion.mechanism)?;
    let name = deletion.name.to_string();
    let image = broker.metadata.image();
    let held = image.scram_credentials.get(&name);
    if held.is_none_or(|held| !held.contains_key(&mechanism)) {
        let message = match held {
            None if broker.users.is_in_file(&name) => {
                "This user is defined in the broker configuration; fix: remove it under `users:` there, and restart \
                 the broker"
            }
            _ => "Attempt to delete a user credential that does not exist",
        };
        return Err(ApiError::new(ResponseError::ResourceNotFound, message));
    }
    Ok(ScramCredentialRemoved { name, mechanism }.into())
}

fn set(upsertion: ScramCredentialUpsertion) -> Result<Entry, ApiError> {
    let mechanism = mechanism(&upsertion.name, upsertion.mechanism)?;
    let unacceptable = |message| ApiError::new(ResponseError::UnacceptableCredential, message);
    let iterations = u32::try_from(upsertion.iterations).unwrap_or(0);
    if iterations < ITERATIONS_MIN {
        return Err(unacceptable("Too few iterations"));
    }
    if iterations > ITERATIONS_MAX {
        return Err(unacceptable("Too many iterations"));
    }
    // Copies, because slices would keep the whole request in memory as long as the image.
    let salt = Bytes::copy_from_slice(&upsertion.salt);
    let credential = ScramCredential::of_salted(mechanism, &upsertion.salted_password, salt, iterations);
    Ok(ScramCredentialSet { name: upsertion.name.to_string(), mechanism, credential }.into())
}
