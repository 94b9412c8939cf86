//! Sets a user's SCRAM credential for one mechanism.

use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use towpath_wire::scram::Hash;

use super::Rejection;
use crate::metadata::image::{Image, text_of_bytes};

/// What a server keeps of a password (RFC 5802): it can check who knows it, not tell it.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScramCredential {
    /// Random bytes that go into the keys.
    #[serde(with = "text_of_bytes")]
    pub salt: Bytes,
    /// `StoredKey`: the hash of the key with which clients sign.
    #[serde(with = "text_of_bytes")]
    pub stored_key: Bytes,
    /// `ServerKey`: the key with which the server proves that it knows the user.
    #[serde(with = "text_of_bytes")]
    pub server_key: Bytes,
    /// How often the password was hashed.
    pub iterations: u32,
}

/// Whoever has the keys can play the server, so they are never printed.
impl fmt::Debug for ScramCredential {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("(credential)")
    }
}

/// Creates or replaces a credential.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScramCredentialSet {
    /// The user's name.
    pub name: String,
    /// The mechanism that it is for.
    pub mechanism: Hash,
    pub credential: ScramCredential,
}

impl ScramCredentialSet {
    pub(super) fn apply(&self, image: &mut Image) -> Result<(), Rejection> {
        let users = Arc::make_mut(&mut image.scram_credentials);
        users.entry(self.name.clone()).or_default().insert(self.mechanism, self.credential.clone());
        Ok(())
    }
}
