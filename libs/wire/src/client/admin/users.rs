//! SCRAM users, which clusters store themselves (KIP-554). Their passwords cannot be read.

use std::collections::BTreeMap;

use bytes::Bytes;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::alter_user_scram_credentials_request::ScramCredentialUpsertion;
use kafka_protocol::messages::{AlterUserScramCredentialsRequest, DescribeUserScramCredentialsRequest};
use kafka_protocol::protocol::StrBytes;

use super::fan_out::outcome_with_message;
use super::{Each, text};
use crate::client::{Client, ClientError, To};
use crate::scram::{Hash, ITERATIONS_MIN};

/// A password to set. Its `Debug` form does not show it.
#[derive(Clone, PartialEq, Eq)]
pub struct NewPassword {
    /// The user's name.
    pub user: String,
    /// By which mechanism the user may log in with it.
    pub mechanism: Hash,
    /// The password itself.
    pub password: String,
}

impl std::fmt::Debug for NewPassword {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("NewPassword").field("user", &self.user).field("mechanism", &self.mechanism).finish()
    }
}

/// All SCRAM users, each with the mechanisms that they have a password for.
///
/// # Errors
/// The request as a whole failed: the cluster is older than 2.7, or does not let this client see them.
pub async fn list_scram_users(client: &Client) -> Result<BTreeMap<String, Vec<Hash>>, ClientError> {
    let request = DescribeUserScramCredentialsRequest::default().with_users(None);
    let answer = client.send(To::Controller, request).await?;
    let message = answer.error_message.as_ref().map(StrBytes::as_str);
    outcome_with_message("DescribeUserScramCredentials", &"all users", answer.error_code, message, ())?;
    let mut users = BTreeMap::new();
    for found in answer.results {
        // A user may have been removed meanwhile.
        if found.error_code == ResponseError::ResourceNotFound.code() {
            continue;
        }
        let (user, message) = (found.user.to_string(), found.error_message.as_ref().map(StrBytes::as_str));
        outcome_with_message("DescribeUserScramCredentials", &user, found.error_code, message, ())?;
        let mechanisms = found.credential_infos.iter().filter_map(|info| Hash::from_number(info.mechanism));
        users.insert(user, mechanisms.collect());
    }
    Ok(users)
}

/// Sets passwords, at most one for each user, and returns the outcome for each. The cluster gets a salted
/// hash of each, not the password. Hashing takes milliseconds by design.
///
/// # Errors
/// The request as a whole failed; [`ClientError::OutcomeUnknown`] when they may have been set.
pub async fn set_scram_passwords(
    client: &Client,
    passwords: &[NewPassword],
) -> Result<Each<String, ()>, ClientError> {
    let upsertions = passwords.iter().map(|NewPassword { user, mechanism, password }| {
        let salt = client.inner.env.uuid();
        ScramCredentialUpsertion::default()
            .with_name(text(user))
            .with_mechanism(mechanism.number())
            .with_iterations(ITERATIONS_MIN as i32)
            .with_salt(Bytes::copy_from_slice(salt.as_bytes()))
            .with_salted_password(mechanism.derive(password, salt.as_bytes(), ITERATIONS_MIN).into())
    });
    let request = AlterUserScramCredentialsRequest::default().with_upsertions(upsertions.collect());
    let answer = client.send(To::Controller, request).await?;
    let outcomes = answer.results.iter().map(|result| {
        let (user, message) = (result.user.to_string(), result.error_message.as_ref().map(StrBytes::as_str));
        let outcome =
            outcome_with_message("AlterUserScramCredentials", &user, result.error_code, message, ());
        (user, outcome)
    });
    Ok(outcomes.collect())
}
