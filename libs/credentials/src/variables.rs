//! The environment variables that select an identity.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

/// An empty variable counts as unset.
#[derive(Clone, Default)]
pub struct Variables(pub(crate) Arc<BTreeMap<String, String>>);

impl Variables {
    /// Of two variables with one name, the later one counts. AWS's names may be in lower case, as in a profile.
    pub fn new<T: AsRef<str>>(variables: &[(T, T)]) -> Variables {
        let mut by_name = BTreeMap::new();
        for (name, value) in variables {
            let (name, value) = (name.as_ref(), value.as_ref());
            if !value.is_empty() {
                let name = if name.starts_with("aws_") { name.to_ascii_uppercase() } else { name.to_owned() };
                by_name.insert(name, value.to_owned());
            }
        }
        Variables(Arc::new(by_name))
    }

    pub fn of_process() -> Variables {
        let text = std::env::vars_os()
            .filter_map(|(name, value)| name.into_string().ok().zip(value.into_string().ok()));
        Variables::new(&Vec::from_iter(text))
    }

    pub fn get(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(String::as_str)
    }

    pub fn is_true(&self, name: &str) -> bool {
        self.get(name)
            .is_some_and(|value| ["true", "1", "yes", "y", "on"].contains(&&*value.to_ascii_lowercase()))
    }
}

/// The values may be secret.
impl fmt::Debug for Variables {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Variables").finish_non_exhaustive()
    }
}
