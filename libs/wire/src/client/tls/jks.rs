//! Java's key store format JKS: entries in big-endian binary, followed by a SHA-1 digest of the password and
//! the entries.

use bytes::Buf;
use openssl::sha::Sha1;

/// JCEKS has the same layout, and encrypts keys differently.
pub(super) const JCEKS_MAGIC: [u8; 4] = [0xce; 4];
pub(super) const MAGIC: [u8; 4] = [0xfe, 0xed, 0xfe, 0xed];
const DIGEST_BYTES: usize = 20;
const KEY_ENTRY: u32 = 1;
const CERTIFICATE_ENTRY: u32 = 2;

/// Certificates in DER, and keys as they are stored.
#[derive(Default)]
pub(super) struct KeyStore<'a> {
    pub trusted: Vec<&'a [u8]>,
    pub keys: Vec<KeyEntry<'a>>,
}

pub(super) struct KeyEntry<'a> {
    protected: &'a [u8],
    pub chain: Vec<&'a [u8]>,
}

pub(super) enum Unreadable {
    Damaged,
    WrongPassword,
}

/// As in Java, the digest is verified only if there is a password.
pub(super) fn parse<'a>(file: &'a [u8], password: Option<&str>) -> Result<KeyStore<'a>, Unreadable> {
    let (body, digest) = file.split_last_chunk::<DIGEST_BYTES>().ok_or(Unreadable::Damaged)?;
    let store = entries(body).ok_or(Unreadable::Damaged)?;
    if password.is_none_or(|password| sha1(password, &[b"Mighty Aphrodite", body]) == *digest) {
        Ok(store)
    } else {
        Err(Unreadable::WrongPassword)
    }
}

fn entries(mut rest: &[u8]) -> Option<KeyStore<'_>> {
    fn text<'a>(rest: &mut &'a [u8]) -> Option<&'a [u8]> {
        let length = rest.try_get_u16().ok()?;
        rest.split_off(..usize::from(length))
    }
    fn blob<'a>(rest: &mut &'a [u8]) -> Option<&'a [u8]> {
        let length = rest.try_get_u32().ok()?;
        rest.split_off(..length as usize)
    }
    fn certificate<'a>(rest: &mut &'a [u8], version: u32) -> Option<&'a [u8]> {
        if version >= 2 {
            let _type = text(rest)?;
        }
        blob(rest)
    }
    let rest = &mut rest;
    rest.split_off(..MAGIC.len())?;
    let (version, mut store) = (rest.try_get_u32().ok()?, KeyStore::default());
    for _ in 0..rest.try_get_u32().ok()? {
        let (kind, _alias, _created_ms) = (rest.try_get_u32().ok()?, text(rest)?, rest.try_get_u64().ok()?);
        match kind {
            KEY_ENTRY => {
                let (protected, count) = (blob(rest)?, rest.try_get_u32().ok()?);
                let chain = (0..count).map(|_| certificate(rest, version)).collect::<Option<_>>()?;
                store.keys.push(KeyEntry { protected, chain });
            }
            CERTIFICATE_ENTRY => store.trusted.push(certificate(rest, version)?),
            _ => return None,
        }
    }
    Some(store)
}

impl KeyEntry<'_> {
    /// The key in PKCS#8; `None` if the password is wrong.
    ///
    /// The entry is an `EncryptedPrivateKeyInfo` whose data is a salt, the key XORed with a chain of digests,
    /// and a digest of the key.
    pub fn decrypt(&self, password: &str) -> Option<Vec<u8>> {
        let mut info = der_value(&mut { self.protected })?;
        let (_algorithm, data) = (der_value(&mut info)?, der_value(&mut info)?);
        let (salt, rest) = data.split_first_chunk::<DIGEST_BYTES>()?;
        let (encrypted, digest) = rest.split_last_chunk::<DIGEST_BYTES>()?;
        let stream =
            std::iter::successors(Some(*salt), |block| Some(sha1(password, &[block]))).skip(1).flatten();
        let key: Vec<u8> = encrypted.iter().zip(stream).map(|(byte, mask)| byte ^ mask).collect();
        (sha1(password, &[&key]) == *digest).then_some(key)
    }
}

/// The contents of the next DER element.
pub(super) fn der_value<'a>(rest: &mut &'a [u8]) -> Option<&'a [u8]> {
    let (_tag, first) = (rest.try_get_u8().ok()?, rest.try_get_u8().ok()?);
    let length = match first {
        0..=0x7f => u64::from(first),
        0x81..=0x84 => rest.try_get_uint(usize::from(first & 0x7f)).ok()?,
        _ => return None,
    };
    rest.split_off(..length as usize)
}

fn sha1(password: &str, parts: &[&[u8]]) -> [u8; DIGEST_BYTES] {
    let mut hash = Sha1::new();
    password.encode_utf16().for_each(|unit| hash.update(&unit.to_be_bytes()));
    parts.iter().for_each(|part| hash.update(part));
    hash.finish()
}
