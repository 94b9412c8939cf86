//! The names that the subjects of client certificates give their principals.

use proptest::prelude::*;
use rcgen::{CertificateParams, DistinguishedName, DnType, KeyPair};
use towpath_wire::distinguished_name::subject;

use crate::security::PrincipalMapping;

fn certificate(parts: &[(DnType, &str)]) -> Vec<u8> {
    let mut name = DistinguishedName::new();
    parts.iter().for_each(|(kind, value)| name.push(kind.clone(), *value));
    let mut params = CertificateParams::default();
    params.distinguished_name = name;
    params.self_signed(&KeyPair::generate().unwrap()).unwrap().der().to_vec()
}

fn named(parts: &[(DnType, &str)]) -> String {
    subject(&certificate(parts)).unwrap()
}

/// The values in a name, without their escapes, each after its keyword.
fn parts(name: &str) -> Vec<String> {
    let mut parts = Vec::from([String::new()]);
    let mut rest = name.chars();
    while let Some(letter) = rest.next() {
        let last = parts.last_mut().unwrap();
        match letter {
            ',' => parts.push(String::new()),
            '\\' if rest.as_str().starts_with("00") => {
                last.push('\0');
                rest.nth(1);
            }
            '\\' => last.extend(rest.next()),
            _ => last.push(letter),
        }
    }
    parts
}

#[test]
fn a_name_reads_as_java_writes_it() {
    let ranker = [
        (DnType::OrganizationName, "example"),
        (DnType::OrganizationalUnitName, "ml"),
        (DnType::CommonName, "ranker"),
    ];
    assert_eq!(named(&ranker), "CN=ranker,OU=ml,O=example");
    assert_eq!(named(&[(DnType::CommonName, " Doe, Jane #1 ")]), r"CN=\ Doe\, Jane \#1\ ");
    assert_eq!(named(&[(DnType::CommonName, "Jürgen")]), "CN=Jürgen");
    assert_eq!(named(&[]), "");
    // An e-mail address has no keyword in RFC 2253.
    let mail = DnType::CustomDnType(vec![1, 2, 840, 113_549, 1, 9, 1]);
    assert_eq!(named(&[(mail, "a@b")]), "1.2.840.113549.1.9.1=#0c03614062");
    assert_eq!(subject(b"no certificate"), None);
}

fn any_value() -> impl Strategy<Value = String> {
    let letters = " ,=+<>#;\"\\\0\r\n0aOé".chars().collect::<Vec<_>>();
    prop::collection::vec(prop::sample::select(letters), 0..6).prop_map(String::from_iter)
}

proptest! {
    #[test]
    fn a_value_never_reads_as_another_part_of_the_name(
        organization in any_value(), unit in any_value(), name in any_value(),
    ) {
        let written = named(&[
            (DnType::OrganizationName, organization.as_str()),
            (DnType::OrganizationalUnitName, unit.as_str()),
            (DnType::CommonName, name.as_str()),
        ]);
        let expected = [format!("CN={name}"), format!("OU={unit}"), format!("O={organization}")];
        prop_assert_eq!(parts(&written), expected, "{}", written);
    }
}

#[test]
fn a_malformed_certificate_has_no_name_or_a_short_one() {
    let mail = DnType::CustomDnType(vec![1, 2, 840, 113_549, 1, 9, 1]);
    let good = certificate(&[(mail, "a@b"), (DnType::CommonName, "Doe, Jane")]);
    assert!((0..good.len()).all(|end| subject(&good[..end]).is_none()));
    let mapping =
        PrincipalMapping::parse("RULE:^CN=(.*?),.*$/$1/L, RULE:(.*)=(.*)/$2@$1/U, DEFAULT").unwrap();
    let changes = prop::collection::vec((any::<prop::sample::Index>(), any::<u8>()), 1..5);
    proptest!(ProptestConfig::with_cases(4_000), |(changes in changes)| {
        let mut certificate = good.clone();
        changes.iter().for_each(|(at, byte)| certificate[at.index(good.len())] = *byte);
        if let Some(name) = subject(&certificate) {
            prop_assert!(name.len() <= 8 * certificate.len(), "{}", name);
            prop_assert!(mapping.apply(&name).is_some());
        }
    });
}
