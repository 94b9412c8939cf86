//! `clusters.NAME.users`: the passwords of the users that a cluster's consumers authenticate as, always given
//! by reference.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use serde::de::value::MapAccessDeserializer;
use serde::de::{Error, MapAccess, Visitor};
use serde::{Deserialize, Deserializer};
use towpath_wire::client::Secret;

use crate::error::LinkerError;

/// Where the passwords are. Read when they are needed: a file may be renewed or added meanwhile.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Passwords {
    /// A reference for each user.
    Each(BTreeMap<String, Secret>),
    /// A reference to a YAML or JSON mapping from users to passwords.
    Together(Secret),
}

impl Default for Passwords {
    fn default() -> Passwords {
        Passwords::Each(BTreeMap::new())
    }
}

impl Passwords {
    /// Returns the configured passwords of `users`.
    ///
    /// # Errors
    /// A reference cannot be read. The message never includes the secret's contents.
    pub fn of(&self, users: &BTreeSet<String>) -> Result<BTreeMap<String, String>, LinkerError> {
        let reveal = |whose: &str, secret: &Secret| {
            secret.reveal().map_err(|error| LinkerError::Config {
                place: format!("users: {whose}"),
                problem: error.to_string(),
                fix: error.fix().unwrap_or("specify a reference that this service can read").into(),
            })
        };
        match self {
            Passwords::Each(all) => {
                let known = all.iter().filter(|(user, _)| users.contains(*user));
                known.map(|(user, secret)| Ok((user.clone(), reveal(user, secret)?))).collect()
            }
            Passwords::Together(secret) => {
                let text = reveal("all", secret)?;
                // The file that `discover` writes has only comments.
                if text.lines().map(str::trim).all(|line| line.is_empty() || line.starts_with('#')) {
                    return Ok(BTreeMap::new());
                }
                let mut all: BTreeMap<String, String> = serde_saphyr::from_str(&text).map_err(|error| {
                    // Only the location is reported, because the parser's message quotes the file.
                    let place =
                        error.location().map(|at| format!(" (line {}, column {})", at.line(), at.column()));
                    LinkerError::Config {
                        place: format!("users: {secret:?}"),
                        problem: format!(
                            "is not a mapping from users to passwords{}",
                            place.unwrap_or_default()
                        ),
                        fix: "write a line `NAME: \"PASSWORD\"` for each user".into(),
                    }
                })?;
                all.retain(|user, _| users.contains(user));
                Ok(all)
            }
        }
    }
}

impl<'de> Deserialize<'de> for Passwords {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Passwords, D::Error> {
        struct References;

        impl<'de> Visitor<'de> for References {
            type Value = Passwords;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a secret reference for each user, or one reference to a file with all users")
            }

            fn visit_str<E: Error>(self, reference: &str) -> Result<Passwords, E> {
                let secret = Secret::parse(reference);
                secret.map(Passwords::Together).map_err(|error| E::custom(format_args!("users: {error}")))
            }

            fn visit_map<A: MapAccess<'de>>(self, entries: A) -> Result<Passwords, A::Error> {
                BTreeMap::deserialize(MapAccessDeserializer::new(entries)).map(Passwords::Each)
            }
        }

        deserializer.deserialize_any(References)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn users(names: &[&str]) -> BTreeSet<String> {
        names.iter().map(|name| name.to_string()).collect()
    }

    #[test]
    fn passwords_are_read_for_those_who_need_one_from_a_file_each_or_from_one_for_all() {
        let folder = tempfile::tempdir().unwrap();
        let file = |name: &str, text: &str| {
            let path = folder.path().join(name);
            std::fs::write(&path, text).unwrap();
            path.display().to_string()
        };
        let (ann, all) = (file("ann", "pencil\n"), file("all.yaml", "ann: \"0123\"\nbob: 'a: b'\n"));
        let each = format!("ann: \"file:{ann}\"\nbob: \"file:/nowhere/bob\"\n");
        let each: Passwords = serde_saphyr::from_str(&each).unwrap();
        assert_eq!(each.of(&users(&["ann", "carol"])).unwrap(), [("ann".into(), "pencil".into())].into());
        let refused = each.of(&users(&["bob"])).unwrap_err().to_string();
        assert!(refused.contains("users: bob") && refused.contains("fix:"), "{refused}");
        let together: Passwords = serde_saphyr::from_str(&format!("\"file:{all}\"")).unwrap();
        assert_eq!(together.of(&users(&["ann"])).unwrap(), [("ann".into(), "0123".into())].into());
        assert_eq!(together.of(&users(&["bob"])).unwrap(), [("bob".into(), "a: b".into())].into());
    }

    #[test]
    fn no_error_repeats_a_password() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("all");
        for wrong in ["hunter2", "ann: [hunter2]", "ann: \"hunter2", "ann hunter2\nbob: x"] {
            std::fs::write(&path, wrong).unwrap();
            let refused = Passwords::Together(Secret::File(path.clone())).of(&users(&["ann"])).unwrap_err();
            let refused = format!("{refused} {refused:?}");
            assert!(refused.contains("not a mapping") && !refused.contains("hunter2"), "{refused}");
        }
        for wrong in ["hunter2", "{ ann: hunter2 }", "[hunter2]"] {
            let refused = serde_saphyr::from_str::<Passwords>(wrong).unwrap_err();
            let first = refused.to_string().lines().next().unwrap_or_default().to_owned();
            assert!(!first.contains("hunter2"), "{first}");
        }
    }
}
