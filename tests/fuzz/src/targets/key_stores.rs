//! No file makes the readers of PEM, PKCS#12 and JKS panic, as a trust store or as a key store.

use openssl::asn1::Asn1Time;
use openssl::hash::MessageDigest;
use openssl::pkcs12::Pkcs12;
use openssl::pkey::{Id, PKey};
use openssl::sha::sha1;
use openssl::x509::{X509, X509Name};
use towpath_wire::client::{Secret, Tls};
use towpath_wire::distinguished_name;

const PASSWORD: &str = "secret";

pub fn run(input: &[u8]) -> bool {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, input).unwrap();
    let (path, password) = (Some(file.path().to_owned()), Some(Secret::Literal(PASSWORD.into())));
    let _ = Tls { ca: path.clone(), ca_password: password.clone(), ..Tls::default() }.to_pem();
    // Without the store's own password, the digest of a JKS file is not verified.
    let keys = Tls { keystore: path, key_password: password, ..Tls::default() };
    let _ = keys.to_pem();
    keys.subject().or(distinguished_name::subject(input)).is_some()
}

pub fn seeds() -> Vec<Vec<u8>> {
    let key = PKey::private_key_from_raw_bytes(&[1; 32], Id::ED25519).unwrap();
    let mut name = X509Name::builder().unwrap();
    name.append_entry_by_text("O", "Shop, Inc.").unwrap();
    name.append_entry_by_text("CN", "ranker").unwrap();
    let (name, time) = (name.build(), Asn1Time::from_unix(0).unwrap());
    let mut certificate = X509::builder().unwrap();
    certificate.set_version(2).unwrap();
    certificate.set_subject_name(&name).unwrap();
    certificate.set_issuer_name(&name).unwrap();
    certificate.set_not_before(&time).unwrap();
    certificate.set_not_after(&time).unwrap();
    certificate.set_pubkey(&key).unwrap();
    certificate.sign(&key, MessageDigest::null()).unwrap();
    let certificate = certificate.build();
    let pkcs12 = Pkcs12::builder().pkey(&key).cert(&certificate).key_iter(1).mac_iter(1).build2(PASSWORD);
    vec![
        certificate.to_der().unwrap(),
        [certificate.to_pem().unwrap(), key.private_key_to_pem_pkcs8().unwrap()].concat(),
        pkcs12.unwrap().to_der().unwrap(),
        jks(&key.private_key_to_pkcs8().unwrap(), &certificate.to_der().unwrap()),
    ]
}

/// A JKS file with one key, which is short enough for DER lengths of one byte.
fn jks(key: &[u8], certificate: &[u8]) -> Vec<u8> {
    let password: Vec<u8> = PASSWORD.encode_utf16().flat_map(u16::to_be_bytes).collect();
    let digest = |bytes: &[u8]| sha1(&[&password[..], bytes].concat());
    let salt = [7_u8; 20];
    let stream = std::iter::successors(Some(salt), |block| Some(digest(block))).skip(1).flatten();
    let encrypted: Vec<u8> = key.iter().zip(stream).map(|(byte, mask)| byte ^ mask).collect();
    let der = |tag: u8, value: &[u8]| [&[tag, value.len() as u8][..], value].concat();
    let data = der(4, &[&salt[..], &encrypted, &digest(key)].concat());
    let protected = der(0x30, &[der(0x30, &[]), data].concat());

    let blob = |bytes: &[u8]| [&(bytes.len() as u32).to_be_bytes()[..], bytes].concat();
    // The magic, version 2, one entry, its kind, its alias and its time.
    let head = b"\xfe\xed\xfe\xed\0\0\0\x02\0\0\0\x01\0\0\0\x01\0\x01k\0\0\0\0\0\0\0\0";
    let body = [&head[..], &blob(&protected), b"\0\0\0\x01\0\x05X.509", &blob(certificate)].concat();
    [&body[..], &digest(&[&b"Mighty Aphrodite"[..], &body].concat())].concat()
}
