//! [`Security`] as a properties file for Kafka's own tools, with gaps in the place of its secrets.

use std::io::Read;
use std::path::Path;

use crate::client::credentials::redact::redact_url;
use crate::client::{Credentials, Sasl, Security, Tls};

const MODULES: &str = "org.apache.kafka.common.security";

impl Security {
    /// The lines of a file for `--command-config`. Each secret is written as `...`.
    pub fn java_properties(&self) -> Vec<String> {
        let protocol = [format!("security.protocol={}", self.protocol)];
        protocol
            .into_iter()
            .chain(self.sasl.iter().flat_map(sasl))
            .chain(self.tls.iter().flat_map(tls))
            .collect()
    }
}

fn sasl(sasl: &Sasl) -> Vec<String> {
    let option = |name: &str, value: &str| format!(" {name}=\"{value}\"");
    let optional = |name: &str, value: &Option<String>| {
        value.as_ref().map(|value| option(name, value)).unwrap_or_default()
    };
    let password = option("username", &sasl.username) + &option("password", "...");
    // Kafka's tools open a token endpoint only if the system property allows it.
    let endpoint = |url: &str| {
        vec![
            format!("# needs KAFKA_OPTS=-Dorg.apache.kafka.sasl.oauthbearer.allowed.urls={url}"),
            format!(
                "sasl.login.callback.handler.class={MODULES}.oauthbearer.OAuthBearerLoginCallbackHandler"
            ),
            format!("sasl.oauthbearer.token.endpoint.url={url}"),
        ]
    };
    let bearer = format!("{MODULES}.oauthbearer.OAuthBearerLoginModule");
    let mut extension = "extension_";
    let (mut lines, module, options) = match &sasl.credentials {
        Credentials::Plain(_) => (Vec::new(), format!("{MODULES}.plain.PlainLoginModule"), password),
        Credentials::ScramSha256(_) | Credentials::ScramSha512(_) => {
            (Vec::new(), format!("{MODULES}.scram.ScramLoginModule"), password)
        }
        Credentials::Token(_) => (endpoint("file:///PATH/TO/TOKEN"), bearer, String::new()),
        // Kafka's own callback handler cannot request an audience.
        Credentials::Oauth(client) if client.audience.is_some() => {
            let lines = [
                "# needs Strimzi's kafka-oauth-client library in CLASSPATH",
                "sasl.login.callback.handler.class=io.strimzi.kafka.oauth.client.JaasClientOauthLoginCallbackHandler",
            ];
            let options = option("oauth.token.endpoint.uri", &redact_url(&client.token_endpoint))
                + &option("oauth.client.id", &client.client_id)
                + &option("oauth.client.secret", "...")
                + &optional("oauth.scope", &client.scope)
                + &optional("oauth.audience", &client.audience);
            extension = "oauth.sasl.extension.";
            (lines.map(str::to_owned).to_vec(), bearer, options)
        }
        Credentials::Oauth(client) => {
            let options = option("clientId", &client.client_id)
                + &option("clientSecret", "...")
                + &optional("scope", &client.scope);
            (endpoint(&redact_url(&client.token_endpoint)), bearer, options)
        }
        Credentials::Aws(iam) => {
            let lines = [
                "# needs the aws-msk-iam-auth library in CLASSPATH, and AWS_REGION",
                "sasl.login.callback.handler.class=software.amazon.msk.auth.iam.IAMOAuthBearerLoginCallbackHandler",
            ];
            let options = optional("awsProfileName", &iam.profile)
                + &optional("awsRoleArn", &iam.role_arn)
                + &optional("awsRoleSessionName", &iam.role_session_name)
                + &optional("awsRoleExternalId", &iam.external_id);
            (lines.map(str::to_owned).to_vec(), bearer, options)
        }
        Credentials::Kerberos(login) => {
            let source = match &login.keytab {
                Some(keytab) => format!(" useKeyTab=true{}", option("keyTab", &keytab.to_string_lossy())),
                None => " useTicketCache=true".to_owned(),
            };
            let service = vec![format!("sasl.kerberos.service.name={}", login.service_name())];
            (
                service,
                "com.sun.security.auth.module.Krb5LoginModule".to_owned(),
                source + &optional("principal", &login.principal),
            )
        }
    };
    let extensions: String =
        sasl.extensions.iter().map(|(name, value)| option(&format!("{extension}{name}"), value)).collect();
    lines.push(format!("sasl.mechanism={}", sasl.mechanism_name()));
    lines.push(format!("sasl.jaas.config={module} required{options}{extensions};"));
    lines
}

fn tls(tls: &Tls) -> Vec<String> {
    let mut lines = Vec::new();
    for (store, path, password) in [
        ("truststore", tls.ca.as_ref(), &tls.ca_password),
        ("keystore", tls.keystore.as_ref().or(tls.cert.as_ref()), &tls.keystore_password),
    ] {
        let Some(path) = path else { continue };
        lines.push(format!("ssl.{store}.type={}", store_type(path)));
        lines.push(format!("ssl.{store}.location={}", path.display()));
        lines.extend(password.iter().map(|_| format!("ssl.{store}.password=...")));
    }
    lines.extend(
        tls.key.iter().map(|key| format!("# this file must also contain the private key: {}", key.display())),
    );
    for (key, secret) in [
        ("ssl.key.password", &tls.key_password),
        ("ssl.truststore.type=PEM\nssl.truststore.certificates", &tls.inline.ca),
        ("ssl.keystore.type=PEM\nssl.keystore.certificate.chain", &tls.inline.cert),
        ("ssl.keystore.key", &tls.inline.key),
    ] {
        lines.extend(secret.iter().map(|_| format!("{key}=...")));
    }
    lines.extend(tls.skip_hostname_verification.then(|| "ssl.endpoint.identification.algorithm=".to_owned()));
    lines
}

fn store_type(path: &Path) -> &'static str {
    let mut start = [0; 2];
    match std::fs::File::open(path).and_then(|mut file| file.read_exact(&mut start)).map(|()| start) {
        Ok([0xfe, 0xed]) => "JKS",
        // A long DER sequence.
        Ok([0x30, 0x80..=0xff]) => "PKCS12",
        _ => "PEM",
    }
}
