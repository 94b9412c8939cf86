//! The `ssl.*` keys of a properties file.

use super::settings::Settings;
use crate::client::{ClientError, Tls};

pub(super) fn read(settings: &Settings<'_>) -> Result<Tls, ClientError> {
    let keystore = settings.path("ssl.keystore.location")?;
    Ok(Tls {
        ca: settings.path("ssl.truststore.location")?.or(settings.path("ssl.ca.location")?),
        cert: keystore.clone().or(settings.path("ssl.certificate.location")?),
        key: keystore.or(settings.path("ssl.key.location")?),
        ..Tls::default()
    })
}
