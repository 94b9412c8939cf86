//! The broker's side of SCRAM (RFC 5802, RFC 7677). No I/O.
//!
//! A user that does not exist has a fake credential, so that its exchange is the same up to the last message.

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use bytes::Bytes;
use towpath_wire::scram::{Hash, attribute};

use crate::metadata::ScramCredential;

/// The longest first message. A name and a nonce fit many times; what follows from it is kept until the
/// client's last message, and no budget counts it.
const GREETING_BYTES_MAX: usize = 4 * 1024;

impl ScramCredential {
    /// The credential of a password. Takes milliseconds by design.
    pub fn of_password(hash: Hash, password: &str, salt: Bytes, iterations: u32) -> ScramCredential {
        let salted = hash.derive(password, &salt, iterations);
        ScramCredential::of_salted(hash, &salted, salt, iterations)
    }

    /// The credential of a salted password, which is what Kafka's tools send.
    pub fn of_salted(hash: Hash, salted: &[u8], salt: Bytes, iterations: u32) -> ScramCredential {
        let stored_key = hash.digest(&hash.sign(salted, b"Client Key")).into();
        let server_key = hash.sign(salted, b"Server Key").into();
        ScramCredential { salt, stored_key, server_key, iterations }
    }

    /// Whether this is the credential of `password`. Takes milliseconds by design.
    pub fn is_of(&self, hash: Hash, password: &str) -> bool {
        let offered = ScramCredential::of_password(hash, password, self.salt.clone(), self.iterations);
        hash.is_same(&offered.stored_key, &self.stored_key)
    }
}

/// The client's first message.
#[derive(Debug, PartialEq, Eq)]
pub struct Greeting {
    /// The user's name.
    pub username: String,
    /// The GS2 header, which the client repeats.
    header: String,
    /// The message without it, which both sides sign.
    bare: String,
    nonce: String,
}

impl Greeting {
    /// Reads `n,,n=NAME,r=NONCE`. `None`: it is malformed or too long, binds to a channel, or asks for the
    /// rights of another user.
    pub fn parse(message: &[u8]) -> Option<Greeting> {
        if message.len() > GREETING_BYTES_MAX {
            return None;
        }
        let message = std::str::from_utf8(message).ok()?;
        let (binding, rest) = message.split_once(',')?;
        let (other_user, bare) = rest.split_once(',')?;
        // `y`: the client could bind to a channel, and thinks that the server cannot.
        if !matches!(binding, "n" | "y") || bare.starts_with("m=") {
            return None;
        }
        let username = unescaped(bare.split(',').next()?.strip_prefix("n=")?)?;
        let nonce = attribute(bare, 'r').filter(|nonce| !nonce.is_empty())?.to_owned();
        let other_user = match other_user {
            "" => None,
            named => Some(unescaped(named.strip_prefix("a=")?)?),
        };
        if username.is_empty() || other_user.is_some_and(|other| other != username) {
            return None;
        }
        let header = message[..message.len() - bare.len()].to_owned();
        Some(Greeting { username, header, bare: bare.to_owned(), nonce })
    }
}

/// A name as it was before its commas and equals signs were escaped.
pub fn unescaped(name: &str) -> Option<String> {
    let plain = name.replace("=2C", ",").replace("=3D", "\0");
    // What is left are signs that nobody escaped.
    if plain.contains('=') || name.contains('\0') { None } else { Some(plain.replace('\0', "=")) }
}

/// An exchange that waits for the client's proof.
pub struct Challenge {
    /// The user's name.
    pub username: String,
    hash: Hash,
    credential: ScramCredential,
    /// The `c=` attribute of the client's last message: its GS2 header.
    binding: String,
    /// The client's part of the nonce.
    client_nonce: String,
    /// The client's part followed by the broker's.
    nonce: String,
    /// What both sides sign, up to the client's last message.
    signed: String,
}

/// Why the broker rejects the client's last message.
#[derive(Debug, PartialEq, Eq)]
pub enum Rejection {
    /// The message is malformed, or does not repeat the header and nonce of this exchange.
    Message,
    /// The client does not know the password.
    Proof,
}

impl Challenge {
    /// Answers a greeting with the server's first message. `nonce` is fresh randomness in printable ASCII
    /// without commas.
    pub fn new(
        hash: Hash,
        greeting: Greeting,
        credential: ScramCredential,
        nonce: &str,
    ) -> (Challenge, String) {
        let Greeting { username, header, bare, nonce: client_nonce } = greeting;
        let nonce = format!("{client_nonce}{nonce}");
        let message = format!("r={nonce},s={},i={}", BASE64.encode(&credential.salt), credential.iterations);
        let binding = format!("c={}", BASE64.encode(header));
        let signed = format!("{bare},{message}");
        (Challenge { username, hash, credential, binding, client_nonce, nonce, signed }, message)
    }

    /// Checks the client's last message. Returns the server's, with its own proof.
    pub fn verify(&self, message: &[u8]) -> Result<String, Rejection> {
        let message = std::str::from_utf8(message).map_err(|_| Rejection::Message)?;
        let (without_proof, proof) = message.rsplit_once(",p=").ok_or(Rejection::Message)?;
        let mut attributes = without_proof.split(',');
        let (binding, nonce) =
            (attributes.next(), attributes.next().and_then(|nonce| nonce.strip_prefix("r=")));
        if binding != Some(&self.binding) || !nonce.is_some_and(|nonce| self.is_own_nonce(nonce)) {
            return Err(Rejection::Message);
        }
        let proof = BASE64.decode(proof).map_err(|_| Rejection::Message)?;
        let signed = format!("{},{without_proof}", self.signed);
        let ScramCredential { stored_key, server_key, .. } = &self.credential;
        let signature = self.hash.sign(stored_key, signed.as_bytes());
        if proof.len() != signature.len() {
            return Err(Rejection::Message);
        }
        let client_key: Vec<u8> = proof.iter().zip(&signature).map(|(proof, sign)| proof ^ sign).collect();
        if !self.hash.is_same(&self.hash.digest(&client_key), stored_key) {
            return Err(Rejection::Proof);
        }
        Ok(format!("v={}", BASE64.encode(self.hash.sign(server_key, signed.as_bytes()))))
    }

    /// librdkafka up to 2.6.0 writes its own nonce once more in front of the combined nonce. Exactly that
    /// form is accepted too. It contains the broker's fresh nonce and the proof signs it, so a recorded
    /// message is invalid in any other exchange (CVE-2024-56128).
    fn is_own_nonce(&self, nonce: &str) -> bool {
        nonce == self.nonce || nonce.strip_prefix(&self.client_nonce) == Some(&self.nonce)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// These bytes with some more, some others or some less.
    fn mutated(bytes: &[u8]) -> impl Strategy<Value = Vec<u8>> + use<> {
        let bytes = bytes.to_vec();
        let changes = prop::collection::vec((any::<prop::sample::Index>(), any::<u8>(), 0..8), 0..5);
        changes.prop_map(move |changes| {
            let mut bytes = bytes.clone();
            for (at, byte, kind) in changes {
                let at = at.index(bytes.len() + 1);
                match kind {
                    0 => bytes.truncate(at),
                    1..=2 => bytes.insert(at, byte),
                    3 if at < bytes.len() => _ = bytes.remove(at),
                    _ => bytes.iter_mut().skip(at).take(1).for_each(|old| *old = byte),
                }
            }
            bytes
        })
    }

    /// RFC 7677, section 3: the user `user` with the password `pencil`.
    const GREETING: &str = "n,,n=user,r=rOprNGfwEbeRWgbNEkqO";
    const SERVER_NONCE: &str = "%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0";
    const SERVER_FIRST: &str =
        "r=rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0,s=W22ZaJ0SNY7soEsUEjb6gQ==,i=4096";
    const CLIENT_FINAL: &str = "c=biws,r=rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0,\
                                p=dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ=";

    fn challenge(password: &str) -> (Challenge, String) {
        let salt = BASE64.decode("W22ZaJ0SNY7soEsUEjb6gQ==").unwrap().into();
        let credential = ScramCredential::of_password(Hash::Sha256, password, salt, 4_096);
        let greeting = Greeting::parse(GREETING.as_bytes()).unwrap();
        Challenge::new(Hash::Sha256, greeting, credential, SERVER_NONCE)
    }

    #[test]
    fn the_rfcs_example_is_reproduced() {
        let (challenge, message) = challenge("pencil");
        assert_eq!((challenge.username.as_str(), message.as_str()), ("user", SERVER_FIRST));
        let proof = challenge.verify(CLIENT_FINAL.as_bytes()).unwrap();
        assert_eq!(proof, "v=6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4=");
    }

    #[test]
    fn a_proof_of_another_password_nonce_or_channel_is_refused() {
        assert_eq!(challenge("pencils").0.verify(CLIENT_FINAL.as_bytes()), Err(Rejection::Proof));
        for wrong in [
            CLIENT_FINAL.replace("r=rOpr", "r=xOpr"),
            CLIENT_FINAL.replace("k0,", "k0x,"),
            CLIENT_FINAL.replace("c=biws", "c=eSws"),
            CLIENT_FINAL.replace("p=dHzb", "p=xHzb"),
            CLIENT_FINAL.replace("p=dHzb", "p="),
            CLIENT_FINAL.replace(",p=", ",q="),
            String::new(),
        ] {
            assert!(challenge("pencil").0.verify(wrong.as_bytes()).is_err(), "{wrong}");
        }
    }

    const CLIENT_NONCE: &str = "rOprNGfwEbeRWgbNEkqO";

    /// The last message of a client that knows the password, and sends and signs `nonce`.
    fn final_message(challenge: &Challenge, nonce: &str) -> Vec<u8> {
        let hash = Hash::Sha256;
        let client_key = hash.sign(&hash.derive("pencil", &challenge.credential.salt, 4_096), b"Client Key");
        let signed = format!("{},c=biws,r={nonce}", challenge.signed);
        let signature = hash.sign(&hash.digest(&client_key), signed.as_bytes());
        let proof: Vec<u8> = client_key.iter().zip(signature).map(|(key, sign)| key ^ sign).collect();
        format!("c=biws,r={nonce},p={}", BASE64.encode(proof)).into_bytes()
    }

    #[test]
    fn the_repeated_client_nonce_of_old_librdkafka_is_accepted_and_no_other_variation() {
        let (challenge, _) = challenge("pencil");
        let verify = |nonce: &str| challenge.verify(&final_message(&challenge, nonce));
        verify(&format!("{CLIENT_NONCE}{SERVER_NONCE}")).unwrap();
        verify(&format!("{CLIENT_NONCE}{CLIENT_NONCE}{SERVER_NONCE}")).unwrap();
        for nonce in [
            format!("x{CLIENT_NONCE}{SERVER_NONCE}"),
            format!("{CLIENT_NONCE}{CLIENT_NONCE}{CLIENT_NONCE}{SERVER_NONCE}"),
            format!("{CLIENT_NONCE}{CLIENT_NONCE}{SERVER_NONCE}x"),
            format!("{CLIENT_NONCE}{CLIENT_NONCE}"),
            CLIENT_NONCE.to_owned(),
            SERVER_NONCE.to_owned(),
            String::new(),
        ] {
            assert_eq!(verify(&nonce), Err(Rejection::Message), "{nonce}");
        }
    }

    #[test]
    fn a_message_of_an_earlier_exchange_is_rejected_in_both_forms() {
        let (earlier, _) = challenge("pencil");
        let greeting = Greeting::parse(GREETING.as_bytes()).unwrap();
        let (later, _) = Challenge::new(Hash::Sha256, greeting, earlier.credential.clone(), "fresh");
        for prefix in ["", CLIENT_NONCE] {
            let recorded = final_message(&earlier, &format!("{prefix}{CLIENT_NONCE}{SERVER_NONCE}"));
            assert_eq!(later.verify(&recorded), Err(Rejection::Message));
            let edited = String::from_utf8(recorded).unwrap().replace(SERVER_NONCE, "fresh");
            assert_eq!(later.verify(edited.as_bytes()), Err(Rejection::Proof));
        }
    }

    #[test]
    fn a_greeting_names_one_user_and_binds_to_no_channel() {
        let name = |message: &str| Greeting::parse(message.as_bytes()).map(|greeting| greeting.username);
        assert_eq!(name("n,,n=a=3Db=2Cc,r=x").as_deref(), Some("a=b,c"));
        assert_eq!(name("y,a=alice,n=alice,r=x,tokenauth=true").as_deref(), Some("alice"));
        for wrong in [
            "n,a=root,n=alice,r=x",
            "p=tls-unique,,n=alice,r=x",
            "n,,m=ext,n=alice,r=x",
            "n,,n=a=b,r=x",
            "n,,n=,r=x",
            "n,,n=alice,r=",
            "n,,n=alice",
            "n,,r=x,n=alice",
            "n=alice",
            "",
            &format!("n,,n=alice,r={}", "x".repeat(GREETING_BYTES_MAX)),
        ] {
            assert_eq!(name(wrong), None, "{wrong}");
        }
        assert_eq!(Greeting::parse(&[b'n', b',', b',', 0xff]), None);
    }

    #[test]
    fn no_other_message_proves_the_password() {
        let (challenge, _) = challenge("pencil");
        proptest!(|(message in mutated(CLIENT_FINAL.as_bytes()))| {
            prop_assert_eq!(challenge.verify(&message).is_ok(), message == CLIENT_FINAL.as_bytes());
        });
    }

    proptest! {
        #[test]
        fn what_a_client_greets_with_adds_nothing_to_the_answer(message in mutated(GREETING.as_bytes())) {
            let Some(greeting) = Greeting::parse(&message) else { return Ok(()) };
            let nonce = format!("r={}{SERVER_NONCE}", greeting.nonce);
            let credential =
                ScramCredential::of_salted(Hash::Sha256, b"", Bytes::from_static(b"salt"), 4_096);
            let (challenge, answer) = Challenge::new(Hash::Sha256, greeting, credential, SERVER_NONCE);
            prop_assert!(!challenge.username.is_empty());
            prop_assert_eq!(answer.split(',').collect::<Vec<_>>(), [nonce.as_str(), "s=c2FsdA==", "i=4096"]);
        }
    }
}
