//! Why there are no credentials.

/// Its text omits the fix, and never contains a secret.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{message}")]
pub struct Error {
    pub kind: ErrorKind,
    pub message: String,
    pub fix: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ErrorKind {
    /// A variable or a file is wrong.
    Configuration,
    /// Nothing names an identity, and the machine has not provided one.
    NoIdentity,
    /// The service that issues the credentials has rejected the request.
    Denied,
    /// That service is unreachable or overloaded.
    Unavailable,
}

impl Error {
    pub(crate) fn configuration(message: impl Into<String>, fix: impl Into<String>) -> Error {
        Error { kind: ErrorKind::Configuration, message: message.into(), fix: fix.into() }
    }

    /// The error of this crate that has caused another one.
    pub fn cause_of<'a>(error: &'a (dyn std::error::Error + 'static)) -> Option<&'a Error> {
        std::iter::successors(Some(error), |error| error.source()).find_map(|error| error.downcast_ref())
    }
}

impl From<Error> for object_store::Error {
    fn from(error: Error) -> object_store::Error {
        object_store::Error::Generic { store: "credentials", source: Box::new(error) }
    }
}
