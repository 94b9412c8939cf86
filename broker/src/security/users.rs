//! The SASL users: those in the metadata log, and those in the broker configuration.

use std::collections::BTreeMap;
use std::num::NonZero;
use std::sync::Arc;
use std::thread::available_parallelism;

use bytes::Bytes;
use tokio::sync::Semaphore;
use towpath_env::{Env, Problem};
use towpath_wire::client::Secret;
use towpath_wire::scram::{Hash, ITERATIONS_MIN};

use crate::metadata::{Metadata, ScramCredential};

/// The users. Those that do not exist have made-up credentials, which no password fits.
pub struct Users {
    metadata: Metadata,
    from_file: BTreeMap<String, BTreeMap<Hash, ScramCredential>>,
    /// Passwords that may be hashed at a time. Whoever has not logged in may ask for it, and uploads and
    /// merging need the same threads.
    hashing: Arc<Semaphore>,
}

/// A user's credential for one mechanism.
pub struct Found {
    /// Made up if there is none.
    pub credential: ScramCredential,
    /// Whether there is one. Only the broker's log may tell.
    pub exists: bool,
}

impl Users {
    /// Reads the passwords of the users in the broker's file.
    ///
    /// # Errors
    /// Whose password could not be read, with a fix.
    pub async fn open(
        named: &BTreeMap<String, Secret>,
        metadata: Metadata,
        env: &Env,
    ) -> Result<Users, Problem> {
        let processors = available_parallelism().map_or(1, NonZero::get);
        let hashing = Arc::new(Semaphore::new(processors));
        let mut users = Users { metadata, from_file: BTreeMap::new(), hashing };
        for (name, secret) in named {
            let password = match secret.reveal() {
                Ok(password) if password.is_empty() => {
                    let message = format!("the password of user {name:?} at {secret:?} is empty");
                    return Err(Problem::new(message, "set a password"));
                }
                Ok(password) => password,
                Err(error) => {
                    let fix = error.fix().unwrap_or("resolve the operating system error above");
                    return Err(Problem::new(format!("no password for user {name:?}: {error}"), fix));
                }
            };
            let salts = [Hash::Sha256, Hash::Sha512].map(|hash| (hash, users.salt(name, hash)));
            let derive = move || {
                let of = |(hash, salt)| {
                    (hash, ScramCredential::of_password(hash, &password, salt, ITERATIONS_MIN))
                };
                salts.map(of).into()
            };
            let credentials = env.bulk().run_blocking(derive).await;
            let credentials = credentials.map_err(|error| Problem::without_fix(error.to_string()))?;
            users.from_file.insert(name.clone(), credentials);
        }
        Ok(users)
    }

    /// Whether nobody can log in.
    pub fn is_empty(&self) -> bool {
        self.from_file.is_empty() && self.metadata.image().scram_credentials.is_empty()
    }

    /// Whether the broker's file names this user.
    pub fn is_in_file(&self, name: &str) -> bool {
        self.from_file.contains_key(name)
    }

    /// Everybody who can log in, with their credentials. A user of the log has only those of the log.
    pub fn all(&self) -> BTreeMap<String, BTreeMap<Hash, ScramCredential>> {
        let mut all = self.from_file.clone();
        let image = self.metadata.image();
        all.extend(image.scram_credentials.iter().map(|(name, held)| (name.clone(), held.clone())));
        all
    }

    /// The credential of a user for one mechanism. A user of the log has only those of the log.
    pub fn find(&self, name: &str, hash: Hash) -> Found {
        let image = self.metadata.image();
        let credentials = image.scram_credentials.get(name).or_else(|| self.from_file.get(name));
        // Made up for all: the time that it takes would tell who exists.
        let made_up = self.made_up(name, hash);
        match credentials.and_then(|credentials| credentials.get(&hash)) {
            Some(credential) => Found { credential: credential.clone(), exists: true },
            None => Found { credential: made_up, exists: false },
        }
    }

    /// Checks a password. Takes as long for a user that does not exist.
    pub async fn check_password(&self, name: &str, password: String, env: &Env) -> bool {
        // Users that Kafka's tools made may have a credential for one mechanism only.
        let (first, second) = (self.find(name, Hash::Sha512), self.find(name, Hash::Sha256));
        let (hash, found) =
            if second.exists && !first.exists { (Hash::Sha256, second) } else { (Hash::Sha512, first) };
        // Never closed.
        let Ok(turn) = Arc::clone(&self.hashing).acquire_owned().await else { return false };
        // Hashing takes milliseconds: with low priority it delays nobody who has logged in. It goes on when
        // its client has gone, and so does its turn.
        let check = move || {
            let _turn = turn;
            found.credential.is_of(hash, &password) && found.exists
        };
        env.bulk().run_blocking(check).await.unwrap_or(false)
    }

    fn made_up(&self, name: &str, hash: Hash) -> ScramCredential {
        let key = |purpose| Bytes::from(hash.sign(&self.secret(), format!("{purpose} {name}").as_bytes()));
        ScramCredential {
            salt: self.salt(name, hash),
            stored_key: key("stored"),
            server_key: key("server"),
            iterations: ITERATIONS_MIN,
        }
    }

    /// A salt that looks like those of Kafka's tools (a number of 130 bits in base 36), and is always the
    /// same for a name: another one each time would tell that there is no such user.
    fn salt(&self, name: &str, hash: Hash) -> Bytes {
        let random = hash.sign(&self.secret(), format!("salt {name}").as_bytes());
        // 130 bits, in limbs of 32, the lowest first.
        let mut limbs: Vec<u64> = random.chunks_exact(4).take(5).map(limb).collect();
        limbs[4] &= 0b11;
        let mut digits = Vec::new();
        while limbs.iter().any(|limb| *limb > 0) {
            let mut rest = 0;
            for limb in limbs.iter_mut().rev() {
                let value = rest << 32 | *limb;
                (*limb, rest) = (value / 36, value % 36);
            }
            digits.push(b"0123456789abcdefghijklmnopqrstuvwxyz"[rest as usize]);
        }
        digits.reverse();
        digits.into()
    }

    /// Known to the store alone, and the same after a restart.
    fn secret(&self) -> Vec<u8> {
        Hash::Sha256.sign(b"users that do not exist", self.metadata.image().store_id.as_bytes())
    }
}

fn limb(bytes: &[u8]) -> u64 {
    bytes.iter().fold(0, |value, byte| value << 8 | u64::from(*byte))
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;
    use object_store::memory::InMemory;

    use super::*;
    use crate::metadata::{Entry, ScramCredentialSet};

    async fn users(metadata: &Metadata, env: &Env) -> Users {
        let named = BTreeMap::from([("alice".to_owned(), Secret::Literal("pencil".to_owned()))]);
        Users::open(&named, metadata.clone(), env).await.unwrap()
    }

    #[tokio::test]
    async fn a_user_of_the_log_replaces_the_one_of_the_file() {
        let env = Env::seeded(1, 0);
        let metadata = Metadata::open(Arc::new(InMemory::new()), env.clone(), 1).await.unwrap();
        let users = users(&metadata, &env).await;
        assert!(!users.is_empty());
        assert!(users.check_password("alice", "pencil".to_owned(), &env).await);
        assert!(!users.check_password("alice", "pencils".to_owned(), &env).await);
        assert!(!users.check_password("bob", "pencil".to_owned(), &env).await);
        let credential =
            ScramCredential::of_password(Hash::Sha256, "new", Bytes::from_static(b"salt"), 4_096);
        let set = ScramCredentialSet { name: "alice".to_owned(), mechanism: Hash::Sha256, credential };
        metadata.propose(Entry::from(set)).await.unwrap();
        assert!(users.check_password("alice", "new".to_owned(), &env).await);
        assert!(!users.check_password("alice", "pencil".to_owned(), &env).await);
        assert!(!users.find("alice", Hash::Sha512).exists, "the old password would still do");
    }

    #[tokio::test]
    async fn passwords_are_hashed_a_few_at_a_time() {
        let env = Env::seeded(1, 0);
        let metadata = Metadata::open(Arc::new(InMemory::new()), env.clone(), 1).await.unwrap();
        let users = users(&metadata, &env).await;
        let all = users.hashing.available_permits() as u32;
        let others = users.hashing.acquire_many(all).await.unwrap();
        let mut check = users.check_password("alice", "pencil".to_owned(), &env).boxed();
        assert_eq!((&mut check).now_or_never(), None, "it waits for its turn");
        drop(others);
        assert!(check.await);
        assert_eq!(users.hashing.available_permits() as u32, all);
    }

    #[tokio::test]
    async fn who_does_not_exist_has_a_salt_like_all_others_and_keeps_it() {
        let env = Env::seeded(1, 0);
        let metadata = Metadata::open(Arc::new(InMemory::new()), env.clone(), 1).await.unwrap();
        let salt = |users: &Users, name| users.find(name, Hash::Sha512).credential.salt;
        let first = users(&metadata, &env).await;
        let again = users(&metadata, &env).await;
        for name in ["alice", "bob", ""] {
            let told = salt(&first, name);
            assert_eq!(told, salt(&again, name));
            assert!(
                (20..=26).contains(&told.len()) && told.iter().all(u8::is_ascii_alphanumeric),
                "{told:?}"
            );
        }
        assert_ne!(salt(&first, "bob"), salt(&first, "carol"));
        assert!(!first.find("bob", Hash::Sha512).exists && first.find("alice", Hash::Sha512).exists);
    }

    #[tokio::test]
    async fn a_password_that_cannot_be_read_is_named_without_it() {
        let env = Env::seeded(1, 0);
        let metadata = Metadata::open(Arc::new(InMemory::new()), env.clone(), 1).await.unwrap();
        let named = BTreeMap::from([("alice".to_owned(), Secret::File("nowhere/password".into()))]);
        let refused = Users::open(&named, metadata, &env).await.err().unwrap().to_string();
        assert!(
            refused.contains("alice") && refused.contains("nowhere/password") && refused.contains("fix: ")
        );
    }
}
