//! The `sasl.*` keys of a properties file.

use std::collections::BTreeMap;

use super::jaas::{self, LoginModule};
use super::settings::Settings;
use super::unsupported;
use crate::client::{AwsIam, ClientError, Credentials, Kerberos, Mechanism, OauthClient, Sasl, Secret};

const JAAS: &str = "sasl.jaas.config";
const JAAS_FIX: &str = "write sasl.jaas.config=LOGIN_MODULE required username=\"NAME\" password=\"PASSWORD\"; and \
                        end each line but the last with a backslash";
const MECHANISM_FIX: &str =
    "set it to PLAIN, SCRAM-SHA-256, SCRAM-SHA-512, OAUTHBEARER, AWS_MSK_IAM or GSSAPI";

/// The settings, and the options of the login module if the file has one.
struct Login<'a> {
    settings: &'a Settings<'a>,
    module: LoginModule,
}

pub(super) fn read(settings: &Settings<'_>) -> Result<Sasl, ClientError> {
    let module = settings.text(JAAS)?.map(|text| jaas::parse(&text)).transpose();
    let module = module.map_err(|why| settings.error(JAAS, format_args!("is malformed: {why}"), JAAS_FIX))?;
    let login = Login { settings, module: module.unwrap_or_default() };
    let handlers = ["sasl.login.callback.handler.class", "sasl.client.callback.handler.class"];
    let is_iam = settings.any(&handlers)?.is_some_and(|class| class.contains(".msk.auth.iam."));
    let uses_kerberos =
        login.module.name == "Krb5LoginModule" || settings.keys().any(|key| key.contains(".kerberos."));
    // GSSAPI is the default of both kinds of client.
    let name =
        settings.any(&["sasl.mechanism", "sasl.mechanisms"])?.or(uses_kerberos.then(|| "GSSAPI".to_owned()));
    let sasl = match name.map(|name| name.to_uppercase()).as_deref() {
        Some("PLAIN") => login.password(Mechanism::Plain),
        Some("SCRAM-SHA-256") => login.password(Mechanism::ScramSha256),
        Some("SCRAM-SHA-512") => login.password(Mechanism::ScramSha512),
        Some("OAUTHBEARER") if !is_iam => login.oauth(),
        Some("OAUTHBEARER" | "AWS_MSK_IAM") => login.aws(),
        Some("GSSAPI") => login.kerberos(),
        Some(_) => Err(settings.error("sasl.mechanism", "is not supported", MECHANISM_FIX)),
        None => Err(settings.error("sasl.mechanism", "is not set", MECHANISM_FIX)),
    };
    let ignored = unsupported::of_sasl(settings, &login.module)?;
    // A plugin usually supplies the credentials that the file lacks.
    let mut sasl = sasl.map_err(|error| match ignored.first() {
        Some(setting) => settings.unsupported(&format!("{setting}; without it: {error}")),
        None => error,
    })?;
    sasl.ignored = ignored;
    Ok(sasl)
}

impl Login<'_> {
    fn option(&self, name: &str) -> Option<String> {
        self.module.options.get(name).cloned()
    }

    /// The first of `keys` that is set, or else the first of the login module's `options`.
    fn value(&self, keys: &[&str], options: &[&str]) -> Result<Option<String>, ClientError> {
        Ok(self.settings.any(keys)?.or_else(|| options.iter().find_map(|name| self.option(name))))
    }

    fn password(&self, mechanism: Mechanism) -> Result<Sasl, ClientError> {
        if self.option("tokenauth").is_some_and(|set| set.eq_ignore_ascii_case("true")) {
            return Err(self.settings.error(
                JAAS,
                "uses a delegation token (`tokenauth`), which Towpath does not support",
                "use the credentials of a SCRAM user",
            ));
        }
        // Java ignores the keys of librdkafka.
        let username = self.option("username").or(self.settings.text("sasl.username")?);
        match (username, self.option("password").or(self.settings.text("sasl.password")?)) {
            (None, None) if self.module.name.is_empty() => Err(self.settings.error(
                JAAS,
                "is not set, and Towpath does not read the JAAS file of `java.security.auth.login.config`",
                JAAS_FIX,
            )),
            // Errors quote the user name.
            (Some(username), _) if username.contains("password=") => Err(self.settings.error(
                "sasl.username",
                "contains the password",
                "put each key on a line of its own",
            )),
            (Some(_), None) if self.settings.keys().all(|key| key != JAAS) => {
                Err(self.settings.error("sasl.password", "is not set", "set it beside sasl.username"))
            }
            (Some(username), Some(password)) => Ok(Sasl::new(mechanism, username, Secret::Literal(password))),
            _ => Err(self.settings.error(JAAS, "has no user name and password", JAAS_FIX)),
        }
    }

    /// The keys of Kafka 4.1, of librdkafka, of earlier Java clients, and of Strimzi's callback handler.
    fn oauth(&self) -> Result<Sasl, ClientError> {
        const ENDPOINT: &str = "sasl.oauthbearer.token.endpoint.url";
        let endpoint = self.value(&[ENDPOINT], &["oauth.token.endpoint.uri"])?;
        let token_file = endpoint
            .as_deref()
            .and_then(|url| url::Url::parse(url).ok().filter(|url| url.scheme() == "file"));
        let id = ["sasl.oauthbearer.client.credentials.client.id", "sasl.oauthbearer.client.id"];
        let id = self.value(&id, &["clientId", "oauth.client.id"])?;
        let secret = ["sasl.oauthbearer.client.credentials.client.secret", "sasl.oauthbearer.client.secret"];
        let secret = self.value(&secret, &["clientSecret", "oauth.client.secret"])?;
        let token_file = token_file.and_then(|url| url.to_file_path().ok());
        let token_file =
            self.option("oauth.access.token.location").map(|path| self.settings.locate(&path)).or(token_file);
        let token = token_file.map(Secret::File).or(self.option("oauth.access.token").map(Secret::Literal));
        // Strimzi prefers these grants to the client's credentials, which would log in as another principal.
        let grants = ["oauth.refresh.token", "oauth.refresh.token.location", "oauth.password.grant.username"];
        if let Some(grant) = grants.iter().find(|grant| token.is_none() && self.option(grant).is_some()) {
            return Err(self.settings.unsupported(&format!("`{grant}`")));
        }
        let encodes = self.settings.text("sasl.oauthbearer.header.urlencode")?;
        let encoded = |text: String| {
            if encodes.as_ref().is_some_and(|set| set.eq_ignore_ascii_case("true")) {
                url::form_urlencoded::byte_serialize(text.trim().as_bytes()).collect()
            } else {
                text.trim().to_owned()
            }
        };
        let credentials = match (token, endpoint, id.map(encoded), secret.map(encoded)) {
            (Some(token), ..) => Credentials::Token(token),
            (None, Some(token_endpoint), Some(client_id), Some(secret)) => {
                let ca = self.value(
                    &["https.ca.location"],
                    &["ssl.truststore.location", "oauth.ssl.truststore.location"],
                )?;
                Credentials::Oauth(Box::new(OauthClient {
                    token_endpoint,
                    client_id,
                    client_secret: Secret::Literal(secret),
                    scope: self.value(&["sasl.oauthbearer.scope"], &["scope", "oauth.scope"])?,
                    audience: self.option("oauth.audience"),
                    ca: ca.filter(|path| path != "probe").map(|path| self.settings.locate(&path)),
                    ca_password: self
                        .value(&[], &["ssl.truststore.password", "oauth.ssl.truststore.password"])?
                        .map(Secret::Literal),
                }))
            }
            _ => {
                let fix = "set it, with clientId and clientSecret in sasl.jaas.config; or set it to file:///PATH of a token";
                return Err(self.settings.error(
                    ENDPOINT,
                    "and the client's ID and secret are not all set",
                    fix,
                ));
            }
        };
        let mut sasl = Sasl::from(credentials);
        sasl.extensions = self.extensions()?;
        let claim = self.value(&["sasl.oauthbearer.sub.claim.name"], &["oauth.username.claim"])?;
        if claim.is_some_and(|claim| claim != "sub") {
            *sasl.placeholder.lock() = Some("NAME IN THE TOKEN");
        }
        Ok(sasl)
    }

    fn extensions(&self) -> Result<BTreeMap<String, String>, ClientError> {
        const KEY: &str = "sasl.oauthbearer.extensions";
        let mut extensions = BTreeMap::new();
        for pair in self.settings.text(KEY)?.iter().flat_map(|list| list.split(',')) {
            let malformed = || self.settings.error(KEY, "is malformed", "write NAME=VALUE,NAME=VALUE");
            let (name, value) = pair.split_once('=').ok_or_else(malformed)?;
            extensions.insert(name.trim().to_owned(), value.trim().to_owned());
        }
        for (option, value) in &self.module.options {
            let name = option.strip_prefix("extension_").or(option.strip_prefix("oauth.sasl.extension."));
            extensions.extend(name.map(|name| (name.to_owned(), value.clone())));
        }
        Ok(extensions)
    }

    fn aws(&self) -> Result<Sasl, ClientError> {
        if self.option("awsRoleAccessKeyId").is_some() {
            let fix = "move the keys to an AWS profile, and name it with awsProfileName";
            return Err(self.settings.error(JAAS, "contains AWS access keys (`awsRoleAccessKeyId`)", fix));
        }
        let iam = AwsIam {
            region: None,
            profile: self.option("awsProfileName"),
            role_arn: self.option("awsRoleArn"),
            role_session_name: self.option("awsRoleSessionName"),
            external_id: self.option("awsRoleExternalId"),
        };
        Ok(Credentials::Aws(iam.into()).into())
    }

    fn kerberos(&self) -> Result<Sasl, ClientError> {
        let kerberos = Kerberos {
            principal: self.value(&["sasl.kerberos.principal"], &["principal"])?,
            keytab: self
                .value(&["sasl.kerberos.keytab"], &["keyTab"])?
                .map(|path| self.settings.locate(&path)),
            service_name: self.value(&["sasl.kerberos.service.name"], &["serviceName"])?,
        };
        Ok(Credentials::Kerberos(kerberos.into()).into())
    }
}
