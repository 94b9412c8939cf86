//! How a client logs in where a listener speaks TLS, by the names that its implementation has for it.

use std::collections::BTreeMap;
use std::path::Path;

use serde_json::{Value, json};

use super::ClientKind;

/// What a client proves who it is with.
#[derive(Clone, Copy, Debug)]
pub enum Credentials<'a> {
    /// A password, by SASL.
    Password {
        /// As `sasl.mechanism` has it.
        mechanism: &'a str,
        user: &'a str,
        /// The user's password, or a wrong one.
        password: &'a str,
    },
    /// The certificate of this name.
    Certificate(&'a str),
}

impl Credentials<'_> {
    /// The native properties of a client of `kind`, with files of the [`crate::authority::Authority`] in
    /// `folder`.
    pub fn properties(self, kind: &ClientKind, folder: &Path) -> BTreeMap<String, Value> {
        use ClientKind::{FranzGo, Java, KafkaJs, KafkaPython, Rdkafka};
        use Credentials::{Certificate, Password};

        let file = |name: &str| folder.join(name).display().to_string();
        let ca = file("ca.pem");
        let properties = match (kind, self) {
            (Java(_), Password { mechanism, user, password }) => {
                let module = if mechanism == "PLAIN" { "plain.Plain" } else { "scram.Scram" };
                json!({
                    "security.protocol": "SASL_SSL", "ssl.truststore.type": "PEM", "ssl.truststore.location": ca,
                    "sasl.mechanism": mechanism,
                    "sasl.jaas.config": format!(
                        "org.apache.kafka.common.security.{module}LoginModule required username=\"{user}\" \
                         password=\"{password}\";"
                    ),
                })
            }
            (Java(_), Certificate(name)) => json!({
                "security.protocol": "SSL", "ssl.truststore.type": "PEM", "ssl.truststore.location": ca,
                "ssl.keystore.type": "PEM", "ssl.keystore.location": file(&format!("{name}.keystore")),
            }),
            (KafkaPython, Password { mechanism, user, password }) => json!({
                "security_protocol": "SASL_SSL", "ssl_cafile": ca,
                "sasl_mechanism": mechanism, "sasl_plain_username": user, "sasl_plain_password": password,
            }),
            (KafkaPython, Certificate(name)) => json!({
                "security_protocol": "SSL", "ssl_cafile": ca,
                "ssl_certfile": file(&format!("{name}.pem")), "ssl_keyfile": file(&format!("{name}.key")),
            }),
            (Rdkafka | FranzGo | KafkaJs, Password { mechanism, user, password }) => json!({
                "security.protocol": "SASL_SSL", "ssl.ca.location": ca,
                "sasl.mechanism": mechanism, "sasl.username": user, "sasl.password": password,
            }),
            (Rdkafka | FranzGo | KafkaJs, Certificate(name)) => json!({
                "security.protocol": "SSL", "ssl.ca.location": ca,
                "ssl.certificate.location": file(&format!("{name}.pem")),
                "ssl.key.location": file(&format!("{name}.key")),
            }),
        };
        let Value::Object(properties) = properties else { return BTreeMap::new() };
        properties.into_iter().collect()
    }
}
