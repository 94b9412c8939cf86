//! The client's message of SASL OAUTHBEARER (RFC 7628, section 3.1). No I/O.

use crate::security::scram::unescaped;

/// The longest message. Tokens that list their user's groups have some KiB.
const BYTES_MAX: usize = 64 * 1024;
/// Separates the parts of a message.
const SEPARATOR: char = '\x01';

/// What a client logs in with.
#[derive(Debug, PartialEq, Eq)]
pub struct TokenMessage {
    /// The access token.
    pub token: String,
    /// The user that the client says it is; `None`: the token alone tells.
    pub user: Option<String>,
}

impl TokenMessage {
    /// Reads `n,,^Aauth=Bearer TOKEN^A^A`, where `^A` is the separator. `None`: it is malformed or too long,
    /// or binds to a channel.
    ///
    /// Other pairs than `auth` are extensions (KIP-342), which this broker has no use for.
    pub fn parse(message: &[u8]) -> Option<TokenMessage> {
        if message.len() > BYTES_MAX {
            return None;
        }
        let message = std::str::from_utf8(message).ok()?;
        let (binding, rest) = message.split_once(',')?;
        let (user, pairs) = rest.split_once(',')?;
        if !matches!(binding, "n" | "y") {
            return None;
        }
        let user = match user {
            "" => None,
            named => Some(unescaped(named.strip_prefix("a=")?)?),
        };
        let pairs = pairs.strip_prefix(SEPARATOR)?.strip_suffix(SEPARATOR)?.strip_suffix(SEPARATOR)?;
        let auth = pairs.split(SEPARATOR).find_map(|pair| pair.strip_prefix("auth="))?;
        let (scheme, token) = auth.split_once(' ')?;
        let token = token.trim_matches(' ');
        (scheme.eq_ignore_ascii_case("bearer") && !token.is_empty())
            .then(|| TokenMessage { token: token.to_owned(), user })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_message_has_one_token_and_perhaps_a_user() {
        let read =
            |message: &str| TokenMessage::parse(message.as_bytes()).map(|read| (read.token, read.user));
        let token = |user: Option<&str>| Some(("a.b.c".to_owned(), user.map(str::to_owned)));
        assert_eq!(read("n,,\x01auth=Bearer a.b.c\x01\x01"), token(None));
        assert_eq!(
            read("y,a=a=3Db,\x01host=kafka\x01auth=bearer  a.b.c\x01port=9093\x01\x01"),
            token(Some("a=b"))
        );
        for wrong in [
            "n,,\x01auth=Bearer a.b.c\x01",
            "n,,\x01auth=Basic a.b.c\x01\x01",
            "n,,\x01auth=Bearer \x01\x01",
            "n,,\x01auth=a.b.c\x01\x01",
            "n,,\x01host=kafka\x01\x01",
            "n,alice,\x01auth=Bearer a.b.c\x01\x01",
            "p=tls-unique,,\x01auth=Bearer a.b.c\x01\x01",
            "n,,auth=Bearer a.b.c\x01\x01",
            "n,,\x01\x01",
            "n,,\x01",
            "\x01",
            "",
            &format!("n,,\x01auth=Bearer {}\x01\x01", "x".repeat(BYTES_MAX)),
        ] {
            assert_eq!(read(wrong), None, "{wrong:?}");
        }
        assert_eq!(TokenMessage::parse(&[b'n', b',', b',', 0xff]), None);
    }
}
