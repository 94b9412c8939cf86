//! Removes credentials from the text of another library, such as librdkafka's log.

use super::{Credentials, Sasl};

/// Knows the OAuth client secret of the time when it was created, which a provider's error may quote.
pub struct Redactor {
    client_secret: Option<String>,
}

impl Redactor {
    pub fn new(sasl: Option<&Sasl>) -> Redactor {
        let client_secret = match sasl.map(|sasl| sasl.current().credentials) {
            Some(Credentials::Oauth(client)) => client.client_secret.reveal().ok(),
            _ => None,
        };
        Redactor { client_secret: client_secret.filter(|secret| !secret.is_empty()) }
    }

    /// The text with `...` in the place of the client secret, and of each URL's user and query.
    pub fn redact(&self, text: &str) -> String {
        let text = self.client_secret.as_ref().map_or(text.to_owned(), |secret| text.replace(secret, "..."));
        text.split(' ').map(redact_url).collect::<Vec<_>>().join(" ")
    }
}

/// The URL with `...` in the place of its user and its query. Other text is unchanged.
pub(in crate::client) fn redact_url(url: &str) -> String {
    let Some((scheme, rest)) = url.split_once("://") else { return url.to_owned() };
    let (rest, query) = rest.split_once('?').map_or((rest, ""), |(rest, _)| (rest, "?..."));
    let (user, rest) = rest.rsplit_once('@').map_or(("", rest), |(_, rest)| ("...@", rest));
    format!("{scheme}://{user}{rest}{query}")
}
