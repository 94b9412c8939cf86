//! The `sasl.*` keys of a properties file.

use super::jaas;
use super::settings::Settings;
use crate::client::{ClientError, Mechanism, Sasl, Secret};

const JAAS: &str = "sasl.jaas.config";
const JAAS_FIX: &str = "write sasl.jaas.config=LOGIN_MODULE required username=\"NAME\" password=\"PASSWORD\"; and \
                        end each line but the last with a backslash";

pub(super) fn read(settings: &Settings<'_>) -> Result<Sasl, ClientError> {
    let module = settings.text(JAAS)?.map(|text| jaas::parse(&text)).transpose();
    let module = module.map_err(|why| settings.error(JAAS, format_args!("is malformed: {why}"), JAAS_FIX))?;
    let name = settings.any(&["sasl.mechanism", "sasl.mechanisms"])?.unwrap_or_default();
    let mechanism = [Mechanism::Plain, Mechanism::ScramSha256, Mechanism::ScramSha512]
        .into_iter()
        .find(|mechanism| mechanism.name().eq_ignore_ascii_case(&name))
        .ok_or_else(|| {
            settings.error("sasl.mechanism", "is not supported", "use PLAIN, SCRAM-SHA-256 or SCRAM-SHA-512")
        })?;
    let (username, password) = match module {
        Some(mut module) if ["PlainLoginModule", "ScramLoginModule"].contains(&module.name.as_str()) => {
            (module.options.remove("username"), module.options.remove("password").map(Secret::Literal))
        }
        _ => (settings.text("sasl.username")?, settings.secret("sasl.password")?),
    };
    let (Some(username), Some(password)) = (username, password) else {
        return Err(settings.error(JAAS, "has no user name and password", JAAS_FIX));
    };
    Ok(Sasl::new(mechanism, username, password))
}
