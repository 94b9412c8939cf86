//! The `ssl.*` keys of a properties file.

use super::settings::Settings;
use super::unsupported;
use crate::client::{ClientError, InlinePem, Secret, Tls};

pub(super) fn read(settings: &Settings<'_>) -> Result<Tls, ClientError> {
    const CRL: &str = "ssl.crl.location";
    if settings.text(CRL)?.is_some() {
        let fix = "remove it, if you accept that Towpath does not check whether a certificate is revoked";
        return Err(settings.error(CRL, "is not supported", fix));
    }
    let inline = |keys: [&str; 2]| settings.any(&keys).map(|text| text.map(Secret::Literal));
    // librdkafka's `probe` selects the system's authorities.
    let ca = settings.any(&["ssl.truststore.location", "ssl.ca.location"])?.filter(|path| path != "probe");
    let mut tls = Tls {
        ignored: unsupported::of_tls(settings)?,
        ca: ca.map(|path| settings.locate(&path)),
        ca_password: settings.secret("ssl.truststore.password")?,
        cert: settings.path("ssl.certificate.location")?,
        key: settings.path("ssl.key.location")?,
        key_password: settings.secret("ssl.key.password")?,
        keystore: settings.path("ssl.keystore.location")?,
        keystore_password: settings.secret("ssl.keystore.password")?,
        inline: InlinePem {
            ca: inline(["ssl.truststore.certificates", "ssl.ca.pem"])?,
            cert: inline(["ssl.keystore.certificate.chain", "ssl.certificate.pem"])?,
            key: inline(["ssl.keystore.key", "ssl.key.pem"])?,
        },
        ..Tls::default()
    };
    // A file for both kinds of client has the certificate twice. Java reads only the key store.
    if tls.keystore.is_some() {
        (tls.cert, tls.key) = (None, None);
    }
    const NAME_CHECK: &str = "ssl.endpoint.identification.algorithm";
    let is_unchecked = settings.keys().any(|key| key == NAME_CHECK)
        && settings.text(NAME_CHECK)?.is_none_or(|algorithm| algorithm.eq_ignore_ascii_case("none"));
    // The clients that the file was written for accept legacy certificates. Neither exception extends to
    // public authorities.
    let has_ca = tls.has_ca();
    if is_unchecked && !has_ca {
        tls.ignored.push(format!("an empty `{NAME_CHECK}` with the system's trust store"));
    }
    Ok(Tls { legacy_certificates: has_ca, skip_hostname_verification: has_ca && is_unchecked, ..tls })
}
