//! A profile in AWS's shared files `credentials` and `config`.

use std::collections::BTreeMap;
use std::io::ErrorKind;

use crate::{Error, Variables};

pub(super) struct Profile {
    pub name: String,
    /// Empty if the profile does not exist.
    settings: BTreeMap<String, String>,
}

impl Profile {
    /// `credentials` takes precedence over `config`.
    pub fn read(name: &str, variables: &Variables) -> Result<Profile, Error> {
        let mut profile = Profile { name: name.to_owned(), settings: BTreeMap::new() };
        for (variable, usual) in
            [("AWS_CONFIG_FILE", "config"), ("AWS_SHARED_CREDENTIALS_FILE", "credentials")]
        {
            let named = variables.get(variable);
            let in_home = || variables.get("HOME").map(|home| format!("{home}/.aws/{usual}"));
            let Some(path) = named.map(str::to_owned).or_else(in_home) else { continue };
            match std::fs::read_to_string(&path) {
                Ok(text) => profile.add(&text),
                Err(error) if error.kind() == ErrorKind::NotFound => {}
                // The home of a service's user is often no readable folder. A named profile then counts as missing.
                Err(error)
                    if named.is_none()
                        && matches!(error.kind(), ErrorKind::PermissionDenied | ErrorKind::NotADirectory) => {
                }
                Err(error) => {
                    let fix = format!("let this process read the file, or correct {variable}");
                    return Err(Error::configuration(format!("{path} cannot be read: {error}"), fix));
                }
            }
        }
        Ok(profile)
    }

    pub fn get(&self, key: &str) -> Option<&str> {
        self.settings.get(key).map(String::as_str)
    }

    fn add(&mut self, file: &str) {
        let mut is_inside = false;
        for line in file.trim_start_matches('\u{feff}').lines().map(str::trim) {
            if let Some((section, _)) = line.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
                is_inside = section.trim().strip_prefix("profile ").unwrap_or(section).trim() == self.name;
            } else if is_inside
                && !line.starts_with(['#', ';'])
                && let Some((key, value)) = line.split_once('=')
            {
                let value = value.split(" #").next().unwrap_or(value);
                self.settings.insert(key.trim().to_lowercase(), value.trim().to_owned());
            }
        }
    }
}
