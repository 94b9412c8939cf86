//! A cluster's security as the settings of librdkafka, and the credentials that it requests later.

use std::io::{PipeReader, Write};
use std::os::fd::AsRawFd;

use rdkafka::config::ClientConfig as Settings;
use towpath_env::Env;
use towpath_wire::client::{AccessToken, ClientConfig, ClientError, Credentials, Sasl, Tls, TlsPem};

/// The optional features that this build has.
pub const HAS_KERBEROS: bool = cfg!(feature = "kerberos");
pub const HAS_OAUTH_EXTENSIONS: bool = cfg!(feature = "oauth-extensions");

/// The secrets that librdkafka reads only once. `None` if a secret is absent or unreadable.
#[derive(PartialEq, Eq)]
pub(super) struct Secrets {
    username: Option<String>,
    sasl: Option<String>,
    tls: Option<Vec<Option<Vec<u8>>>>,
}

impl Secrets {
    pub(super) fn read(config: &ClientConfig) -> Secrets {
        let security = config.security.current();
        Secrets {
            username: security.sasl.as_ref().map(|sasl| sasl.username.clone()),
            sasl: security.sasl.as_ref().and_then(lasting_secret),
            tls: security.tls.as_ref().map(Tls::contents),
        }
    }
}

/// The secret that a consumer keeps for as long as it lives. Before an access token expires, librdkafka
/// requests the next one.
fn lasting_secret(sasl: &Sasl) -> Option<String> {
    match &sasl.credentials {
        Credentials::Token(secret) => {
            let token = AccessToken::read(secret).ok()?;
            token.expires_at_ms.is_none().then_some(token.text)
        }
        Credentials::Oauth(client) if !sasl.extensions.is_empty() => client.client_secret.reveal().ok(),
        _ => sasl.reveal_password().ok()?,
    }
}

/// Renews the Kerberos ticket that librdkafka finds in the credential cache, if it is due.
pub(super) fn ensure_ticket(config: &ClientConfig) -> Result<(), ClientError> {
    match config.security.sasl.as_ref().map(|sasl| &sasl.credentials) {
        Some(Credentials::Kerberos(login)) => login.ensure_ticket(),
        _ => Ok(()),
    }
}

/// [`Sasl::access_token`] for librdkafka's callback, which blocks. It has its own thread, because the
/// caller's may be running tasks.
pub(super) fn access_token(sasl: &Sasl, address: &str) -> Result<AccessToken, String> {
    let request = || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        let runtime = runtime.map_err(|error| error.to_string())?;
        runtime
            .block_on(async { sasl.current().access_token(address, &Env::real()).await })
            .map_err(|error| error.to_string())
    };
    std::thread::scope(|scope| scope.spawn(request).join())
        .map_err(|_| "the token request panicked".to_owned())?
}

pub(super) fn configure(settings: &mut Settings, config: &ClientConfig) -> Result<(), ClientError> {
    let security = config.security.current();
    settings.set("security.protocol", security.protocol.to_string());
    if let Some(sasl) = &security.sasl {
        configure_sasl(settings, sasl)?;
    }
    if security.protocol.is_tls() {
        configure_tls(settings, &security.tls.clone().unwrap_or_default())?;
    }
    Ok(())
}

fn configure_sasl(settings: &mut Settings, sasl: &Sasl) -> Result<(), ClientError> {
    settings.set("sasl.mechanism", sasl.mechanism_name());
    if let Some(password) = sasl.reveal_password()? {
        settings.set("sasl.username", &sasl.username).set("sasl.password", password);
    }
    if !sasl.extensions.is_empty() {
        return configure_extensions(settings, sasl);
    }
    match &sasl.credentials {
        // librdkafka requests the token from the consumer's context. Now it is only checked.
        Credentials::Token(secret) => drop(AccessToken::read(secret)?),
        // Amazon MSK limits the rate of new IAM connections.
        Credentials::Aws(_) => {
            settings.set("reconnect.backoff.ms", "500");
        }
        Credentials::Kerberos(login) => {
            login.ensure_ticket()?;
            // 0: librdkafka does not run kinit itself.
            settings
                .set("sasl.kerberos.service.name", login.service_name())
                .set("sasl.kerberos.min.time.before.relogin", "0");
        }
        _ => {}
    }
    Ok(())
}

/// The token callback of the `rdkafka` crate cannot pass extensions, so librdkafka requests these tokens
/// itself, with libcurl.
fn configure_extensions(settings: &mut Settings, sasl: &Sasl) -> Result<(), ClientError> {
    let Credentials::Oauth(client) = &sasl.credentials else {
        return Err(ClientError::Config {
            message: "the diff consumer sends SASL extensions only with client credentials".into(),
            fix: "replace `sasl.token` with `sasl.oauth`".into(),
        });
    };
    if !HAS_OAUTH_EXTENSIONS {
        return Err(ClientError::Config {
            message: "the diff consumer of this build of Towpath cannot send SASL extensions".into(),
            fix: "install the Debian package, or build with `--features oauth-extensions`".into(),
        });
    }
    let escaped = |value: &str| value.replace('\\', "\\\\").replace(',', "\\,");
    let extensions: Vec<_> =
        sasl.extensions.iter().map(|(name, value)| format!("{name}={}", escaped(value))).collect();
    settings
        .set("sasl.oauthbearer.method", "oidc")
        .set("sasl.oauthbearer.token.endpoint.url", &client.token_endpoint)
        .set("sasl.oauthbearer.client.id", &client.client_id)
        .set("sasl.oauthbearer.client.secret", client.client_secret.reveal()?)
        .set("sasl.oauthbearer.extensions", extensions.join(","));
    if let Some(scope) = client.librdkafka_scope() {
        settings.set("sasl.oauthbearer.scope", scope);
    }
    if let Some(ca) = client.ca_pem()? {
        settings.set("https.ca.pem", ca);
    } else if let Some(location) = authorities_in_environment() {
        settings.set("https.ca.location", location);
    }
    Ok(())
}

/// OpenSSL and Towpath's own client read these variables, but libcurl and librdkafka's search for authorities
/// do not.
fn authorities_in_environment() -> Option<String> {
    let mut named = ["SSL_CERT_FILE", "SSL_CERT_DIR"].into_iter().filter_map(|name| std::env::var(name).ok());
    named.find(|location| !location.is_empty())
}

fn configure_tls(settings: &mut Settings, tls: &Tls) -> Result<(), ClientError> {
    // librdkafka verifies either the host name that it connected to, or no name. A certificate from a private
    // CA is sufficient proof without a name, but anyone can get one from a public CA.
    if let Some(name) = tls.server_name.as_ref().filter(|_| !tls.has_ca()) {
        return Err(ClientError::Config {
            message: format!(
                "tls.server_name is {name}, but tls.ca is not set: the diff consumer cannot verify that name"
            ),
            fix: "set `tls.ca` to the CA certificate, or connect with the host name in the broker's certificate".into(),
        });
    }
    if tls.server_name.is_some() || tls.skip_hostname_verification {
        settings.set("ssl.endpoint.identification.algorithm", "none");
    }
    // As text, because librdkafka reads neither JKS files nor PKCS#12 trust stores.
    let TlsPem { ca, cert, key } = tls.to_pem()?;
    if let Some(ca) = ca {
        settings.set("ssl.ca.pem", ca);
    } else if authorities_in_environment().is_none() {
        // A built-in OpenSSL does not know where the system keeps its authorities.
        settings.set("ssl.ca.location", "probe");
    }
    if let (Some(cert), Some(key)) = (cert, key) {
        settings.set("ssl.certificate.pem", cert).set("ssl.key.pem", key);
    }
    Ok(())
}

/// Lets librdkafka use a trust store without a root CA. It reads trust marks only from a file, and the
/// service may have no writable temporary folder, so the file is a pipe. The result must stay open until the
/// consumer has been created.
pub(super) fn trust_partial_chains(
    settings: &mut Settings,
    config: &ClientConfig,
) -> Result<Option<PipeReader>, ClientError> {
    let tls = config.security.tls.as_ref().map(Tls::current);
    let partial = tls.as_ref().map(Tls::partial_chains).transpose()?.unwrap_or_default();
    if partial.pem.is_empty() {
        return Ok(None);
    }
    if let Some(warning) = &partial.warning {
        tracing::warn!(bootstrap = config.bootstrap.join(","), "{warning}");
    }
    let failed = |error: std::io::Error| ClientError::Config {
        message: format!("cannot pass the trust store to the diff consumer: {error}"),
        fix: towpath_env::files::FIX.into(),
    };
    let (reader, mut writer) = std::io::pipe().map_err(failed)?;
    std::thread::Builder::new().spawn(move || writer.write_all(partial.pem.as_bytes())).map_err(failed)?;
    settings.set("ssl.ca.location", format!("/dev/fd/{}", reader.as_raw_fd()));
    Ok(Some(reader))
}
