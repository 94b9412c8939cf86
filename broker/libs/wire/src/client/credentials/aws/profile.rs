//! A profile in AWS's shared files `credentials` and `config`.

use std::collections::BTreeMap;
use std::io::ErrorKind;

use super::Variables;
use crate::client::ClientError;

/// The settings of the profile `name`, empty if there is none. `credentials` takes precedence over `config`.
pub(super) fn read(name: &str, variables: &Variables) -> Result<BTreeMap<String, String>, ClientError> {
    let mut settings = BTreeMap::new();
    for (variable, usual) in [("AWS_CONFIG_FILE", "config"), ("AWS_SHARED_CREDENTIALS_FILE", "credentials")] {
        let in_home = || variables.get("HOME").map(|home| format!("{home}/.aws/{usual}"));
        let Some(path) = variables.get(variable).cloned().or_else(in_home) else { continue };
        let text = match std::fs::read_to_string(&path) {
            Ok(text) => text,
            Err(error) if error.kind() == ErrorKind::NotFound => continue,
            Err(error) => {
                let fix = format!("let this process read the file, or set {variable}");
                return Err(ClientError::config(format!("{path} cannot be read: {error}"), fix));
            }
        };
        let mut is_inside = false;
        for line in text.trim_start_matches('\u{feff}').lines().map(str::trim) {
            if let Some((section, _)) = line.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
                is_inside = section.trim().strip_prefix("profile ").unwrap_or(section).trim() == name;
            } else if let Some((key, value)) =
                line.split_once('=').filter(|_| is_inside && !line.starts_with(['#', ';']))
            {
                let value = value.split(" #").next().unwrap_or(value);
                settings.insert(key.trim().to_lowercase(), value.trim().to_owned());
            }
        }
    }
    Ok(settings)
}
