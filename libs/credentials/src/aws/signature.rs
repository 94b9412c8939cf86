//! AWS Signature Version 4 in the query string of a GET request for the path `/`.

use std::collections::BTreeMap;

use object_store::aws::AwsCredential;
use reqsign_core::time::Timestamp;
use ring::{digest, hmac};

const ALGORITHM: &str = "AWS4-HMAC-SHA256";

pub struct Request<'a> {
    pub host: &'a str,
    pub service: &'a str,
    pub region: &'a str,
    pub parameters: &'a [(&'a str, &'a str)],
    pub lifetime_s: u32,
}

impl Request<'_> {
    pub fn presigned_query(&self, credential: &AwsCredential, now_ms: i64) -> String {
        let now = Timestamp::from_millisecond(now_ms).unwrap_or_default();
        let (day, moment) = (now.format_date(), now.format_iso8601());
        let scope = [day.as_str(), self.region, self.service, "aws4_request"];
        let (signer, lifetime_s) =
            (format!("{}/{}", credential.key_id, scope.join("/")), self.lifetime_s.to_string());
        let mut parameters = BTreeMap::from([
            ("X-Amz-Algorithm", ALGORITHM),
            ("X-Amz-Credential", signer.as_str()),
            ("X-Amz-Date", moment.as_str()),
            ("X-Amz-Expires", lifetime_s.as_str()),
            ("X-Amz-SignedHeaders", "host"),
        ]);
        parameters.extend(credential.token.as_deref().map(|token| ("X-Amz-Security-Token", token)));
        parameters.extend(self.parameters.iter().copied());
        let query: Vec<_> =
            parameters.iter().map(|(name, value)| format!("{name}={}", encoded(value))).collect();
        let query = query.join("&");

        let digest = |text: &str| hex::encode(digest::digest(&digest::SHA256, text.as_bytes()));
        let canonical = format!("GET\n/\n{query}\nhost:{}\n\nhost\n{}", self.host, digest(""));
        let signed = format!("{ALGORITHM}\n{moment}\n{}\n{}", scope.join("/"), digest(&canonical));
        let secret = format!("AWS4{}", credential.secret_key).into_bytes();
        let messages = scope.into_iter().chain([signed.as_str()]);
        let signature = messages.fold(secret, |key, message| {
            hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &key), message.as_bytes()).as_ref().to_vec()
        });
        format!("{query}&X-Amz-Signature={}", hex::encode(signature))
    }
}

/// Percent-encodes all but the unreserved characters of RFC 3986.
fn encoded(value: &str) -> String {
    let byte = |byte: u8| {
        if byte.is_ascii_alphanumeric() || b"-._~".contains(&byte) {
            char::from(byte).to_string()
        } else {
            format!("%{byte:02X}")
        }
    };
    value.bytes().map(byte).collect()
}
