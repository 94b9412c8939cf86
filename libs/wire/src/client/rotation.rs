//! Credentials that change while a client runs. Each new connection reads their files again, by path, so it
//! also follows the symbolic links that Kubernetes swaps. While a file is half-written or invalid, connections
//! use its last valid contents.

use std::mem::discriminant;
use std::path::{Path, PathBuf};

use super::config::{Secret, Security, Tls};
use super::credentials::Sasl;
use super::error::ClientError;
use super::learned::Learned;
use super::properties::ClientProperties;

/// Logs a problem once, however many connections find it.
#[derive(Clone, Default)]
struct ProblemLog(Option<String>);

impl ProblemLog {
    fn report(&mut self, error: &ClientError) {
        let problem = error.to_string();
        if self.0.as_ref() != Some(&problem) {
            let fix = error.fix().unwrap_or_default();
            tracing::warn!(fix, "{problem}; new connections use the previous credentials");
            self.0 = Some(problem);
        }
    }
}

/// The last valid value that was read with the settings `S`.
#[derive(Clone)]
pub struct LastValid<S, V> {
    last: Option<(S, V)>,
    problems: ProblemLog,
}

impl<S, V> Default for LastValid<S, V> {
    fn default() -> LastValid<S, V> {
        LastValid { last: None, problems: ProblemLog::default() }
    }
}

impl<S: PartialEq, V: Clone> Learned<LastValid<S, V>> {
    /// Clones of a configuration share this state, so a value replaces only a read with the same settings.
    pub(super) fn or_last(&self, settings: S, read: Result<V, ClientError>) -> Result<V, ClientError> {
        let state = &mut *self.lock();
        let error = match read {
            Ok(value) => {
                *state = LastValid { last: Some((settings, value.clone())), problems: ProblemLog::default() };
                return Ok(value);
            }
            Err(error) => error,
        };
        match &state.last {
            Some((known, value)) if *known == settings => {
                state.problems.report(&error);
                Ok(value.clone())
            }
            _ => Err(error),
        }
    }
}

/// The properties file that a configuration names, with its last valid settings.
#[derive(Clone)]
pub struct PropertiesFile {
    path: PathBuf,
    security: Security,
    problems: ProblemLog,
}

impl PropertiesFile {
    fn read(&self) -> Result<Security, ClientError> {
        let read = ClientProperties::read(&self.path)?.security;
        // A file that is cut off can be valid, and would then weaken the connection.
        let method = |security: &Security| {
            let sasl = security.sasl.as_ref().map(|sasl| discriminant(&sasl.credentials));
            let tls = security.tls.as_ref().map(|tls| (tls.has_ca(), tls.certificate_place().is_some()));
            (security.protocol, sasl, tls)
        };
        if method(&read) != method(&self.security) {
            return Err(ClientError::config(
                format!(
                    "{} has another protocol or mechanism than at the start, or has gained or lost a store",
                    self.path.display()
                ),
                "complete the file; if the change is intended, restart this process",
            ));
        }
        Ok(read)
    }
}

impl Learned<Option<PropertiesFile>> {
    fn read_again(&self) -> Option<Security> {
        let mut file = self.lock();
        let file = file.as_mut()?;
        match file.read() {
            Ok(read) => {
                file.problems = ProblemLog::default();
                // Unchanged credentials keep what they have cached, such as a session of AWS.
                if read != file.security {
                    tracing::info!(file = %file.path.display(), "new connections use the changed credentials");
                    file.security = read;
                }
            }
            Err(error) => file.problems.report(&error),
        }
        Some(file.security.clone())
    }

    /// The user name at the latest read.
    pub(super) fn username(&self) -> Option<String> {
        let file = self.lock();
        Some(file.as_ref()?.security.sasl.as_ref()?.username.clone())
    }
}

impl Security {
    /// Makes new connections read the properties file that these settings come from.
    pub(super) fn follow_file(&mut self, path: &Path) {
        let file: Learned<Option<PropertiesFile>> = Learned::default();
        let problems = ProblemLog::default();
        let security = Security { tls: self.tls.as_ref().map(Tls::without_last_valid), ..self.clone() };
        *file.lock() = Some(PropertiesFile { path: path.to_owned(), security, problems });
        if let Some(sasl) = &mut self.sasl {
            sasl.file = file.clone();
        }
        if let Some(tls) = &mut self.tls {
            tls.file = file;
        }
    }

    /// The settings for a new connection, with the credentials that their properties file has now.
    pub fn current(&self) -> Security {
        Security {
            protocol: self.protocol,
            sasl: self.sasl.as_ref().map(Sasl::current),
            tls: self.tls.as_ref().map(Tls::current),
        }
    }
}

impl Sasl {
    /// See [`Security::current`].
    pub fn current(&self) -> Sasl {
        let mut current = self.clone();
        if let Some(read) = self.file.read_again().and_then(|security| security.sasl) {
            current.username = read.username;
            current.credentials = read.credentials;
            current.extensions = read.extensions;
        }
        current
    }

    /// The password of PLAIN or SCRAM; `None` for other mechanisms.
    ///
    /// # Errors
    /// The password cannot be read, and has never been read.
    pub fn reveal_password(&self) -> Result<Option<String>, ClientError> {
        let Some(secret) = self.password() else { return Ok(None) };
        let Secret::File(path) = secret else { return secret.reveal().map(Some) };
        let read = match secret.reveal() {
            Ok(password) if password.is_empty() => Err(ClientError::config(
                format!("the secret file {} is empty", path.display()),
                "write the password to the file",
            )),
            read => read,
        };
        self.last_password.or_last(path.clone(), read).map(Some)
    }
}

impl Tls {
    /// See [`Security::current`]. The exceptions to the verification of certificates never change.
    pub fn current(&self) -> Tls {
        let own = self.without_last_valid();
        let Some(read) = self.file.read_again().and_then(|security| security.tls) else { return own };
        Tls {
            ca: read.ca,
            ca_password: read.ca_password,
            cert: read.cert,
            key: read.key,
            key_password: read.key_password,
            keystore: read.keystore,
            keystore_password: read.keystore_password,
            inline: read.inline,
            ..own
        }
    }

    /// A copy that [`Tls::last_valid`] can contain without a reference cycle.
    pub(super) fn without_last_valid(&self) -> Tls {
        Tls { last_valid: Learned::default(), ..self.clone() }
    }
}
