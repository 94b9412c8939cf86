//! The settings of one properties file by key, with Kafka's config providers (KIP-297) resolved.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use super::syntax::{self, Entry};
use crate::client::{ClientError, Secret};

/// The keys that only librdkafka has. Its tools treat a backslash as an ordinary character.
const LIBRDKAFKA_KEYS: [&str; 8] = [
    "sasl.username",
    "sasl.password",
    "sasl.oauthbearer.client.id",
    "sasl.oauthbearer.client.secret",
    "sasl.kerberos.keytab",
    "ssl.ca.location",
    "ssl.certificate.location",
    "ssl.key.location",
];

pub(super) struct Settings<'a> {
    file: &'a Path,
    entries: BTreeMap<String, Entry>,
}

impl<'a> Settings<'a> {
    pub fn read(file: &'a Path) -> Result<Settings<'a>, ClientError> {
        let bytes = std::fs::read(file).map_err(|error| {
            ClientError::config(
                format!("{} cannot be read: {error}", file.display()),
                "check the path, and that this process may read the file",
            )
        })?;
        Ok(Settings { file, entries: syntax::parse(&bytes, |key| LIBRDKAFKA_KEYS.contains(&key)) })
    }

    pub fn keys(&self) -> impl Iterator<Item = &str> {
        self.entries.keys().map(String::as_str)
    }

    /// The value of `key`; `None` if it is absent or empty.
    pub fn text(&self, key: &str) -> Result<Option<String>, ClientError> {
        let Some(entry) = self.entries.get(key) else { return Ok(None) };
        let is_verbatim = LIBRDKAFKA_KEYS.contains(&key)
            || (key == "ssl.key.password" && self.entries.contains_key("ssl.key.location"));
        let value = if is_verbatim { &entry.verbatim } else { &entry.unescaped };
        Ok(Some(self.resolve(key, value)?).filter(|value| !value.is_empty()))
    }

    /// The value of the first of `keys` that has one.
    pub fn any(&self, keys: &[&str]) -> Result<Option<String>, ClientError> {
        keys.iter().find_map(|key| self.text(key).transpose()).transpose()
    }

    pub fn secret(&self, key: &str) -> Result<Option<Secret>, ClientError> {
        Ok(self.text(key)?.map(Secret::Literal))
    }

    pub fn path(&self, key: &str) -> Result<Option<PathBuf>, ClientError> {
        Ok(self.text(key)?.map(|path| self.locate(&path)))
    }

    /// Kafka's tools resolve a relative path in the working directory. If nothing is there, the path is
    /// relative to this file.
    pub fn locate(&self, path: &str) -> PathBuf {
        let path = Path::new(path);
        let found = if path.exists() { path.to_owned() } else { self.file.with_file_name("").join(path) };
        std::path::absolute(&found).unwrap_or(found)
    }

    /// The error for a login that depends on `setting`.
    pub fn unsupported(&self, setting: &str) -> ClientError {
        let message = format!("{}: Towpath does not support {setting}", self.file.display());
        ClientError::config(message, super::unsupported::FIX)
    }

    /// An error about `key`. `what` must not contain a value that may be secret.
    pub fn error(&self, key: &str, what: impl std::fmt::Display, fix: impl Into<String>) -> ClientError {
        let line = self.entries.get(key).map(|entry| format!(", line {}", entry.line)).unwrap_or_default();
        ClientError::config(format!("{}{line}: `{key}` {what}", self.file.display()), fix)
    }

    /// Replaces each `${PROVIDER:[PATH:]KEY}` whose provider is listed in `config.providers`.
    fn resolve(&self, key: &str, value: &str) -> Result<String, ClientError> {
        let providers = self.entries.get("config.providers").map_or("", |entry| &entry.unescaped);
        let (mut resolved, mut rest) = (String::new(), value);
        while let Some((before, after)) = rest.split_once("${")
            && let Some((variable, after)) = after.split_once('}')
        {
            resolved.push_str(before);
            match variable.split_once(':') {
                Some((provider, reference)) if providers.split(',').any(|name| name.trim() == provider) => {
                    resolved.push_str(&self.provide(key, provider, reference)?);
                }
                _ => resolved.extend(["${", variable, "}"]),
            }
            rest = after;
        }
        Ok(resolved + rest)
    }

    fn provide(&self, key: &str, provider: &str, reference: &str) -> Result<String, ClientError> {
        let class = self.entries.get(&format!("config.providers.{provider}.class"));
        let class = class.and_then(|entry| entry.unescaped.rsplit('.').next());
        let (path, name) = reference.split_once(':').unwrap_or(("", reference));
        match class {
            Some("EnvVarConfigProvider") => Secret::Env(name.to_owned()).reveal(),
            Some("DirectoryConfigProvider") => Secret::File(self.locate(path).join(name)).reveal(),
            Some("FileConfigProvider") => {
                let entry = Settings::read(&self.locate(path))?.entries.remove(name);
                entry.map(|entry| entry.unescaped).ok_or_else(|| {
                    self.error(
                        key,
                        format_args!("refers to `{name}`, which {path} does not have"),
                        "add it there",
                    )
                })
            }
            _ => Err(self.error(
                key,
                format_args!("uses the config provider `{provider}`, which is a Java plugin"),
                "use Kafka's FileConfigProvider, DirectoryConfigProvider or EnvVarConfigProvider",
            )),
        }
    }
}
