//! Finds all keys of a PKCS#12 file (RFC 7292). OpenSSL's parser returns only the first.

use super::jks::der_value;

/// The object identifiers of `data` and of `pkcs8ShroudedKeyBag`.
const DATA: &[u8] = b"\x2a\x86\x48\x86\xf7\x0d\x01\x07\x01";
const SHROUDED_KEY: &[u8] = b"\x2a\x86\x48\x86\xf7\x0d\x01\x0c\x0a\x01\x02";

/// Each key as an `EncryptedPrivateKeyInfo`. `None` if the file is not in DER, which keytool and OpenSSL
/// write.
pub(super) fn encrypted_keys(mut file: &[u8]) -> Option<Vec<&[u8]>> {
    let safes = data(elements(der_value(&mut file)?).nth(1)?)?;
    let bags = elements(safes).filter_map(data).flat_map(elements);
    Some(bags.filter_map(|bag| value_of(SHROUDED_KEY, bag)).collect())
}

fn elements(mut sequence: &[u8]) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || der_value(&mut sequence))
}

/// The value of a `ContentInfo` or a `SafeBag`, if it has this type.
fn value_of<'a>(kind: &[u8], mut typed: &'a [u8]) -> Option<&'a [u8]> {
    der_value(&mut typed).filter(|found| *found == kind).and_then(|_| der_value(&mut typed))
}

/// The sequence in the octet string of an unencrypted `ContentInfo`.
fn data(content_info: &[u8]) -> Option<&[u8]> {
    der_value(&mut der_value(&mut value_of(DATA, content_info)?)?)
}
