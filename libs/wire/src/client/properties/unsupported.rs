//! The settings that change how a Java client logs in, and that Towpath does not implement.
//!
//! A login often succeeds without them, for example if a plugin only reloads certificates. So Towpath warns
//! and tries, and names the setting if the login fails.

use super::jaas::LoginModule;
use super::settings::Settings;
use crate::client::{ClientError, Security};

pub(super) const FIX: &str = "give Towpath a login that does not need it: a password, a key store, OAuth client credentials, a token file, IAM or \
    a keytab";

const SASL_PLUGINS: [&str; 4] = [
    "sasl.login.callback.handler.class",
    "sasl.client.callback.handler.class",
    "sasl.login.class",
    "sasl.oauthbearer.jwt.retriever.class",
];

/// The classes whose behavior Towpath has, without their packages, which shaded clients change.
const KNOWN_CLASSES: [&str; 20] = [
    "ClientCredentialsJwtRetriever",
    "DefaultJwtRetriever",
    "DefaultLogin",
    "DefaultSslEngineFactory",
    "FileJwtRetriever",
    "IAMClientCallbackHandler",
    "IAMLoginModule",
    "IAMOAuthBearerLoginCallbackHandler",
    "JaasClientOauthLoginCallbackHandler",
    "KerberosClientCallbackHandler",
    "KerberosLogin",
    "Krb5LoginModule",
    "OAuthBearerLoginCallbackHandler",
    "OAuthBearerLoginModule",
    "OAuthBearerRefreshingLogin",
    "OAuthBearerSaslClientCallbackHandler",
    "PlainLoginModule",
    "SaslClientCallbackHandler",
    "ScramLoginModule",
    "SunJSSE",
];

/// Prefixes of login module options. Options that only tune timeouts, retries or logging are not listed.
const OPTIONS: [&str; 10] = [
    "oauth.client.assertion",
    "oauth.client.credentials.grant.type",
    "oauth.ssl.endpoint.identification.algorithm",
    "oauth.ssl.truststore.certificates",
    "ssl.endpoint.identification.algorithm",
    "ssl.keystore.key",
    "ssl.keystore.location",
    "ssl.truststore.certificates",
    "ticketCache",
    "unsecuredLogin",
];

pub(super) fn of_sasl(settings: &Settings<'_>, module: &LoginModule) -> Result<Vec<String>, ClientError> {
    let mut found = plugins(settings, &SASL_PLUGINS)?;
    if !module.name.is_empty() && !KNOWN_CLASSES.contains(&module.name.as_str()) {
        found.push("the login module in `sasl.jaas.config`".to_owned());
    }
    let options = module.options.keys().map(String::as_str);
    let options = options.filter(|option| OPTIONS.iter().any(|prefix| option.starts_with(prefix)));
    let assertion = settings.keys().find(|key| key.starts_with("sasl.oauthbearer.assertion."));
    found.extend(options.chain(assertion).map(|name| format!("`{name}`")));
    Ok(found)
}

pub(super) fn of_tls(settings: &Settings<'_>) -> Result<Vec<String>, ClientError> {
    let mut found = plugins(settings, &["ssl.engine.factory.class", "ssl.provider", "security.providers"])?;
    for (key, supported) in [
        ("ssl.enabled.protocols", &["TLSv1.2", "TLSv1.3"][..]),
        ("ssl.keymanager.algorithm", &["X509", "PKIX"][..]),
        ("ssl.trustmanager.algorithm", &["X509", "PKIX"][..]),
    ] {
        if settings.text(key)?.is_some_and(|value| !supported.iter().any(|name| value.contains(name))) {
            found.push(format!("the value of `{key}`"));
        }
    }
    // rustls has only the suites of TLS 1.3, and those of TLS 1.2 with ECDHE and authenticated encryption.
    let is_supported = |suite: &str| {
        !suite.contains("_WITH_")
            || (suite.contains("ECDHE") && (suite.contains("GCM") || suite.contains("CHACHA20")))
    };
    if settings.text("ssl.cipher.suites")?.is_some_and(|suites| !suites.split(',').any(is_supported)) {
        found.push("the value of `ssl.cipher.suites`".to_owned());
    }
    for key in ["ssl.keystore.type", "ssl.truststore.type"] {
        let is_known = |kind: &str| ["JKS", "JCEKS", "PKCS12", "PEM"].contains(&kind);
        if settings.text(key)?.is_some_and(|kind| !is_known(&kind.to_uppercase())) {
            found.push(format!("the value of `{key}`"));
        }
    }
    Ok(found)
}

fn plugins(settings: &Settings<'_>, keys: &[&str]) -> Result<Vec<String>, ClientError> {
    let mut found = Vec::new();
    for key in keys {
        let is_known = |class: &str| KNOWN_CLASSES.contains(&class.rsplit('.').next().unwrap_or_default());
        if settings.text(key)?.is_some_and(|class| !is_known(&class)) {
            found.push(format!("the Java plugin in `{key}`"));
        }
    }
    Ok(found)
}

/// Names the ignored settings that may have caused a failed login to the broker at `broker`.
pub(in crate::client) fn blame_ignored(
    mut error: ClientError,
    broker: &str,
    security: &Security,
) -> ClientError {
    let sasl = security.sasl.as_ref().map(|sasl| sasl.ignored.clone()).unwrap_or_default();
    let tls = security.tls.as_ref().map(|tls| tls.ignored.clone()).unwrap_or_default();
    let (fix, ignored) = match &mut error {
        ClientError::Authentication { fix, .. } => (fix, sasl),
        // Another address is that of a token endpoint.
        ClientError::Unreachable { address, fix, .. } if address.as_str() != broker => (fix, sasl),
        ClientError::Tls { fix, .. } | ClientError::WrongProtocol { fix, .. } => (fix, tls),
        ClientError::Config { fix, .. } => (fix, [sasl, tls].concat()),
        _ => return error,
    };
    if !ignored.is_empty() {
        *fix = format!(
            "use a login without {}, which Towpath does not support; or {fix}",
            ignored.join(" and ")
        );
    }
    error
}
