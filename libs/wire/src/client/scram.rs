//! The client's side of SCRAM (RFC 5802, RFC 7677), including the check of the server's signature. No I/O.
//!
//! Like Kafka, names and passwords are taken as UTF-8 without SASLprep.

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;

use crate::scram::{Hash, ITERATIONS_MIN, attribute};

/// Limits the CPU time that a hostile server can cost; Kafka's own limit is 16,384.
const ITERATIONS_MAX: u32 = 1_000_000;
/// GS2 header `n,,`: no channel binding, no other identity. In base64 it is `biws`.
const GS2_HEADER: &str = "n,,";

/// An exchange before the server's first message.
pub(super) struct Opening {
    hash: Hash,
    nonce: String,
    bare: String,
}

/// An exchange that waits for the server's last message.
pub(super) struct Proven {
    hash: Hash,
    server_signature: Vec<u8>,
}

impl Opening {
    /// `nonce` is fresh randomness in printable ASCII without commas.
    pub(super) fn new(hash: Hash, username: &str, nonce: String) -> Opening {
        let name = username.replace('=', "=3D").replace(',', "=2C");
        let bare = format!("n={name},r={nonce}");
        Opening { hash, nonce, bare }
    }

    /// The first message.
    pub(super) fn message(&self) -> String {
        format!("{GS2_HEADER}{}", self.bare)
    }

    /// Answers the server's first message with the client's proof. Deriving the key is slow by design.
    ///
    /// # Errors
    /// What is wrong with the server's message.
    pub(super) fn prove(self, password: &str, server_first: &str) -> Result<(Proven, String), String> {
        let hash = self.hash;
        let challenge = Challenge::parse(server_first)?;
        if !challenge.nonce.starts_with(&self.nonce) || challenge.nonce.len() == self.nonce.len() {
            return Err("the server did not extend the client's nonce".to_owned());
        }
        let without_proof = format!("c={},r={}", BASE64.encode(GS2_HEADER), challenge.nonce);
        let signed = format!("{},{server_first},{without_proof}", self.bare);

        let salted = hash.derive(password, &challenge.salt, challenge.iterations);
        let client_key = hash.sign(&salted, b"Client Key");
        let client_signature = hash.sign(&hash.digest(&client_key), signed.as_bytes());
        let proof: Vec<u8> = client_key.iter().zip(&client_signature).map(|(key, sign)| key ^ sign).collect();
        let server_signature = hash.sign(&hash.sign(&salted, b"Server Key"), signed.as_bytes());

        let message = format!("{without_proof},p={}", BASE64.encode(proof));
        Ok((Proven { hash, server_signature }, message))
    }
}

impl Proven {
    /// Checks the server's last message.
    ///
    /// # Errors
    /// The server's own error, or a signature that shows that it does not know the password.
    pub(super) fn verify(&self, server_final: &str) -> Result<(), String> {
        if let Some(error) = attribute(server_final, 'e') {
            return Err(error.to_owned());
        }
        let signature = attribute(server_final, 'v').ok_or("no signature in the server's last message")?;
        let signature = BASE64.decode(signature).map_err(|_| "the server's signature is not base64")?;
        if !self.hash.is_same(&signature, &self.server_signature) {
            return Err("the server's signature is wrong: it does not know this user's password".to_owned());
        }
        Ok(())
    }
}

/// The server's first message.
struct Challenge {
    nonce: String,
    salt: Vec<u8>,
    iterations: u32,
}

impl Challenge {
    fn parse(message: &str) -> Result<Challenge, String> {
        if message.starts_with("m=") {
            return Err("the server requires an extension that this client does not support".to_owned());
        }
        let missing = |name| format!("no {name} in the server's first message");
        let nonce = attribute(message, 'r').ok_or_else(|| missing("nonce"))?.to_owned();
        let salt = attribute(message, 's').ok_or_else(|| missing("salt"))?;
        let salt = BASE64.decode(salt).map_err(|_| "the salt is not base64")?;
        let iterations = attribute(message, 'i').ok_or_else(|| missing("iteration count"))?;
        let iterations: u32 = iterations.parse().map_err(|_| "the iteration count is not a number")?;
        if !(ITERATIONS_MIN..=ITERATIONS_MAX).contains(&iterations) {
            return Err(format!(
                "{iterations} iterations; {ITERATIONS_MIN} to {ITERATIONS_MAX} are accepted"
            ));
        }
        Ok(Challenge { nonce, salt, iterations })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// RFC 7677, section 3.
    const SERVER_FIRST: &str =
        "r=rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0,s=W22ZaJ0SNY7soEsUEjb6gQ==,i=4096";
    const SERVER_FINAL: &str = "v=6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4=";

    fn opening() -> Opening {
        Opening::new(Hash::Sha256, "user", "rOprNGfwEbeRWgbNEkqO".to_owned())
    }

    #[test]
    fn the_rfcs_example_is_reproduced() {
        assert_eq!(opening().message(), "n,,n=user,r=rOprNGfwEbeRWgbNEkqO");
        let (proven, message) = opening().prove("pencil", SERVER_FIRST).unwrap();
        assert_eq!(
            message,
            "c=biws,r=rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0,\
             p=dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ="
        );
        proven.verify(SERVER_FINAL).unwrap();
    }

    #[test]
    fn a_server_that_does_not_know_the_password_is_refused() {
        let (proven, _) = opening().prove("other", SERVER_FIRST).unwrap();
        assert!(proven.verify(SERVER_FINAL).unwrap_err().contains("does not know"));
        assert!(proven.verify("v=").is_err());
        assert_eq!(proven.verify("e=invalid-proof").unwrap_err(), "invalid-proof");
    }

    #[test]
    fn a_challenge_with_bad_iterations_or_a_foreign_nonce_is_refused() {
        for wrong in [
            SERVER_FIRST.replace("i=4096", "i=1"),
            SERVER_FIRST.replace("i=4096", "i=4000000000"),
            SERVER_FIRST.replace("r=rOpr", "r=xOpr"),
            "r=rOprNGfwEbeRWgbNEkqO,s=W22ZaJ0SNY7soEsUEjb6gQ==,i=4096".to_owned(),
            String::new(),
        ] {
            assert!(opening().prove("pencil", &wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn names_with_separators_are_escaped() {
        let opening = Opening::new(Hash::Sha512, "a=b,c", "n".to_owned());
        assert_eq!(opening.message(), "n,,n=a=3Db=2Cc,r=n");
    }
}
