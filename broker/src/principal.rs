//! The identity of a client.

use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

/// The type of every principal that a broker makes by itself.
const USER: &str = "User";

/// Who a client is, as ACLs, quotas and the audit log name it: `User:alice`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub struct Principal {
    kind: Arc<str>,
    name: Arc<str>,
}

impl Principal {
    /// `User:NAME`.
    pub fn user(name: &str) -> Principal {
        Principal { kind: Arc::from(USER), name: Arc::from(name) }
    }

    /// Every client of a listener that authenticates nobody.
    pub fn anonymous() -> Principal {
        Principal::user("ANONYMOUS")
    }

    pub fn is_anonymous(&self) -> bool {
        (&*self.kind, &*self.name) == ("User", "ANONYMOUS")
    }

    /// The part before the colon.
    pub fn kind(&self) -> &str {
        &self.kind
    }

    /// The part after the colon.
    pub fn name(&self) -> &str {
        &self.name
    }
}

impl FromStr for Principal {
    type Err = String;

    fn from_str(text: &str) -> Result<Principal, String> {
        match text.split_once(':') {
            Some((kind, name)) if !kind.is_empty() && !name.is_empty() => {
                Ok(Principal { kind: Arc::from(kind), name: Arc::from(name) })
            }
            _ => Err(format!("{text:?} is not a principal; fix: write it as User:NAME")),
        }
    }
}

impl TryFrom<String> for Principal {
    type Error = String;

    fn try_from(text: String) -> Result<Principal, String> {
        text.parse()
    }
}

impl From<Principal> for String {
    fn from(principal: Principal) -> String {
        principal.to_string()
    }
}

impl fmt::Display for Principal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.kind, self.name)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_principal_reads_as_kafka_writes_it() {
        let name = "CN=ranker,OU=ml:eu";
        assert_eq!(format!("User:{name}").parse(), Ok(Principal::user(name)));
        assert_eq!(Principal::anonymous().to_string(), "User:ANONYMOUS");
        for wrong in ["alice", ":alice", "User:", ""] {
            assert!(wrong.parse::<Principal>().is_err(), "{wrong}");
        }
    }
}
