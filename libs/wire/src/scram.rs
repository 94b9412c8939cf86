//! What both sides of SCRAM compute (RFC 5802, RFC 7677). No I/O and no state.

use hmac::digest::KeyInit;
use hmac::{Hmac, Mac};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256, Sha512};

/// The minimum of RFC 7677 and of Kafka.
pub const ITERATIONS_MIN: u32 = 4_096;

/// A mechanism's hash function.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Hash {
    /// Of SCRAM-SHA-256.
    #[serde(rename = "SCRAM-SHA-256")]
    Sha256,
    /// Of SCRAM-SHA-512.
    #[serde(rename = "SCRAM-SHA-512")]
    Sha512,
}

impl Hash {
    /// The mechanism's name, as Kafka has it.
    pub fn name(self) -> &'static str {
        match self {
            Hash::Sha256 => "SCRAM-SHA-256",
            Hash::Sha512 => "SCRAM-SHA-512",
        }
    }

    /// The mechanism's number in Kafka's requests about users (KIP-554).
    pub fn number(self) -> i8 {
        match self {
            Hash::Sha256 => 1,
            Hash::Sha512 => 2,
        }
    }

    /// The mechanism with this number, if it is one that we know.
    pub fn from_number(number: i8) -> Option<Hash> {
        [Hash::Sha256, Hash::Sha512].into_iter().find(|hash| hash.number() == number)
    }

    /// `H(data)`.
    pub fn digest(self, data: &[u8]) -> Vec<u8> {
        match self {
            Hash::Sha256 => Sha256::digest(data).to_vec(),
            Hash::Sha512 => Sha512::digest(data).to_vec(),
        }
    }

    /// `HMAC(key, data)`.
    pub fn sign(self, key: &[u8], data: &[u8]) -> Vec<u8> {
        match self {
            Hash::Sha256 => hmac::<Hmac<Sha256>>(key, data),
            Hash::Sha512 => hmac::<Hmac<Sha512>>(key, data),
        }
    }

    /// `Hi(password, salt, iterations)`: the salted password. Takes milliseconds by design.
    pub fn derive(self, password: &str, salt: &[u8], iterations: u32) -> Vec<u8> {
        match self {
            Hash::Sha256 => {
                pbkdf2::pbkdf2_hmac_array::<Sha256, 32>(password.as_bytes(), salt, iterations).to_vec()
            }
            Hash::Sha512 => {
                pbkdf2::pbkdf2_hmac_array::<Sha512, 64>(password.as_bytes(), salt, iterations).to_vec()
            }
        }
    }

    /// Whether two secrets are the same. Compares keyed hashes of both, so that the time it takes reveals
    /// nothing.
    pub fn is_same(self, one: &[u8], other: &[u8]) -> bool {
        self.sign(b"compare", one) == self.sign(b"compare", other)
    }
}

/// The value of one attribute of a message: `r` in `r=nonce,s=salt`.
pub fn attribute(message: &str, name: char) -> Option<&str> {
    message.split(',').find_map(|part| part.strip_prefix(name)?.strip_prefix('='))
}

pub(crate) fn hmac<M: Mac + KeyInit>(key: &[u8], data: &[u8]) -> Vec<u8> {
    // HMAC takes keys of any length (RFC 2104), so this cannot fail.
    #[allow(clippy::expect_used)]
    let mac = <M as Mac>::new_from_slice(key).expect("any key length");
    mac.chain_update(data).finalize().into_bytes().to_vec()
}
