//! The Redis probe: one GET or HGET per query, by a key template or in the layout of Feast's online store.

use std::collections::HashMap;

use parking_lot::Mutex;
use redis::aio::MultiplexedConnection;
use redis::{
    AsyncConnectionConfig, Client, Cmd, ConnectionAddr, IntoConnectionInfo, RedisError, TlsCertificates,
};
use towpath_env::Problem;
use towpath_linker_base::config::readiness::{ENTITY, FeastConfig, FeastValueType, RedisProbeConfig};

use super::fields::text_at;
use super::times::time_ms;
use super::{TIMEOUT, not_a_time};

/// A cluster's MOVED, and then the ASK of a slot that is being migrated.
const REDIRECTS_MAX: usize = 2;

pub(super) struct RedisProbe {
    place: String,
    config: RedisProbeConfig,
    /// By the address that a cluster has redirected to; the configured address is empty.
    connections: Mutex<HashMap<String, MultiplexedConnection>>,
}

impl RedisProbe {
    pub fn new(place: &str, config: &RedisProbeConfig) -> RedisProbe {
        RedisProbe { place: format!("{place}.redis"), config: config.clone(), connections: Mutex::default() }
    }

    pub async fn event_time_ms(&self, entity: &[u8]) -> Result<Option<i64>, Problem> {
        let config = &self.config;
        let key = match &config.feast {
            Some(feast) => feast_key(feast, entity)
                .ok_or_else(|| self.misconfigured("an entity is not of the type in value_type"))?,
            None => filled(config.key.as_deref().unwrap_or_default(), entity),
        };
        let of_view = config.feast.as_ref().map(|feast| format!("_ts:{}", feast.view).into_bytes());
        let field = of_view.or_else(|| Some(filled(config.field.as_ref()?, entity)));
        let mut command = redis::cmd(if field.is_some() { "HGET" } else { "GET" });
        command.arg(key).arg(field);
        let Some(value) = self.query(&command).await? else { return Ok(None) };
        let time = match (&config.feast, &config.pointer) {
            (Some(_), _) => protobuf_timestamp_ms(&value),
            (None, Some(pointer)) => serde_json::from_slice(&value)
                .ok()
                .and_then(|json| time_ms(text_at(&json, pointer)?.as_bytes())),
            (None, None) => time_ms(&value),
        };
        time.map(Some).ok_or_else(|| not_a_time(&self.place))
    }

    async fn query(&self, command: &Cmd) -> Result<Option<Vec<u8>>, Problem> {
        let (mut node, mut is_asked, mut redirects) = (String::new(), false, 0);
        loop {
            let known = self.connections.lock().get(&node).cloned();
            let is_reused = known.is_some();
            let mut connection = match known {
                Some(connection) => connection,
                None => self.connect(&node).await?,
            };
            let mut pipeline = redis::pipe();
            if is_asked {
                pipeline.cmd("ASKING").ignore();
            }
            pipeline.add_command(command.clone());
            let result = if is_asked {
                pipeline.query_async(&mut connection).await.map(|(value,)| value)
            } else {
                command.query_async(&mut connection).await
            };
            let error: RedisError = match result {
                Ok(value) => return Ok(value),
                Err(error) => error,
            };
            if let Some((address, _)) = error.redirect_node().filter(|_| redirects < REDIRECTS_MAX) {
                (node, is_asked, redirects) =
                    (address.to_owned(), error.code() == Some("ASK"), redirects + 1);
                continue;
            }
            self.connections.lock().remove(&node);
            // Redis closes idle connections.
            if !(is_reused && error.is_connection_dropped()) {
                return Err(self.failed(&error));
            }
        }
    }

    async fn connect(&self, node: &str) -> Result<MultiplexedConnection, Problem> {
        // Without a provider of TLS, connecting would panic; a second installation is rejected and harmless.
        let _ = rustls::crypto::ring::default_provider().install_default();
        let config = &self.config;
        let info = config.url.as_str().into_connection_info().map_err(|error| self.misconfigured(error))?;
        let mut login = info.redis_settings().clone().set_skip_set_lib_name();
        if let Some(username) = &config.username {
            login = login.set_username(username);
        }
        if let Some(password) = &config.password {
            login = login.set_password(password.reveal().map_err(|error| self.misconfigured(error))?);
        }
        let mut address = info.addr().clone();
        if let (
            ConnectionAddr::Tcp(host, port) | ConnectionAddr::TcpTls { host, port, .. },
            Some((new_host, new_port)),
        ) = (&mut address, node.rsplit_once(':'))
        {
            // An empty host stands for the node that has responded.
            if !new_host.is_empty() {
                *host = new_host.to_owned();
            }
            *port = new_port.parse().unwrap_or(*port);
        }
        let info = info.set_redis_settings(login).set_addr(address);
        let client = match &config.ca {
            Some(path) => {
                let pem = std::fs::read(path)
                    .map_err(|error| self.misconfigured(format!("{}: {error}", path.display())))?;
                Client::build_with_tls(info, TlsCertificates { client_tls: None, root_cert: Some(pem) })
            }
            None => Client::open(info),
        };
        let limits = AsyncConnectionConfig::new()
            .set_connection_timeout(Some(TIMEOUT))
            .set_response_timeout(Some(TIMEOUT));
        let client = client.map_err(|error| self.misconfigured(error))?;
        let connection = client
            .get_multiplexed_async_connection_with_config(&limits)
            .await
            .map_err(|error| self.failed(&error))?;
        self.connections.lock().insert(node.to_owned(), connection.clone());
        Ok(connection)
    }

    fn failed(&self, error: &RedisError) -> Problem {
        let (place, url) = (&self.place, &self.config.url);
        // The text of a server's error may contain the key.
        match error.code() {
            Some("WRONGTYPE") => {
                self.misconfigured("the key has another type; a hash needs `field`, and a string has none")
            }
            Some(code @ ("NOAUTH" | "NOPERM" | "WRONGPASS")) => Problem::new(
                format!("{place}: {url} denies access ({code})"),
                format!("check the credentials in {place}; the user needs GET or HGET on the keys"),
            ),
            Some(code) => {
                Problem::new(format!("{place}: {url} returned {code}"), "the log of Redis has the cause")
            }
            None => Problem::new(
                format!("{place}: cannot query {url}: {error}"),
                format!("check that Redis is running and reachable, and the credentials in {place}"),
            ),
        }
    }

    fn misconfigured(&self, problem: impl std::fmt::Display) -> Problem {
        Problem::new(
            format!("{}: {problem}", self.place),
            format!("correct {} in the service configuration", self.place),
        )
    }
}

fn filled(template: &str, entity: &[u8]) -> Vec<u8> {
    template.split(ENTITY).map(str::as_bytes).collect::<Vec<_>>().join(entity)
}

/// Feast's `serialize_entity_key`, followed by the project. All numbers are little-endian.
fn feast_key(feast: &FeastConfig, entity: &[u8]) -> Option<Vec<u8>> {
    /// Feast's `ValueType.STRING`.
    const STRING: u32 = 2;
    // A number is text, or comes from Kafka's `LongSerializer` or `IntegerSerializer`.
    let number = || {
        let text = std::str::from_utf8(entity).ok().and_then(|text| text.parse::<i64>().ok());
        text.or(entity.try_into().ok().map(i64::from_be_bytes)).or(entity
            .try_into()
            .ok()
            .map(i32::from_be_bytes)
            .map(i64::from))
    };
    let (value_type, value) = match feast.value_type.unwrap_or(FeastValueType::String) {
        FeastValueType::Bytes => (1, entity.to_vec()),
        FeastValueType::String => (STRING, entity.to_vec()),
        FeastValueType::Int32 => (3, i32::try_from(number()?).ok()?.to_le_bytes().into()),
        FeastValueType::Int64 => (4, number()?.to_le_bytes().into()),
    };
    let numbers =
        |numbers: &[u32]| numbers.iter().flat_map(|number| number.to_le_bytes()).collect::<Vec<u8>>();
    let name = feast.join_key.as_bytes();
    let before_name = if feast.key_version == Some(2) {
        numbers(&[STRING])
    } else {
        // Feast counts the name's characters, not its bytes.
        numbers(&[1, STRING, feast.join_key.chars().count() as u32])
    };
    Some(
        [&before_name, name, &numbers(&[value_type, value.len() as u32]), &value, feast.project.as_bytes()]
            .concat(),
    )
}

/// A `google.protobuf.Timestamp`: the varint fields 1 (seconds) and 2 (nanoseconds), each omitted if it is
/// zero.
fn protobuf_timestamp_ms(mut bytes: &[u8]) -> Option<i64> {
    let mut ms = 0_i64;
    while let Some(tag) = bytes.split_off_first() {
        let number =
            towpath_wire::varint::read_u64(|| bytes.split_off_first().copied().ok_or(())).ok()?? as i64;
        ms = ms.checked_add(match tag {
            0x08 => number.checked_mul(1_000)?,
            0x10 => number / 1_000_000,
            _ => return None,
        })?;
    }
    Some(ms)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_and_timestamps_have_the_layout_of_feast() {
        let mut feast = FeastConfig {
            project: "p".into(),
            view: "v".into(),
            join_key: "id".into(),
            value_type: None,
            key_version: None,
        };
        assert_eq!(
            feast_key(&feast, b"42").unwrap(),
            b"\x01\0\0\0\x02\0\0\0\x02\0\0\0id\x02\0\0\0\x02\0\0\x0042p"
        );
        (feast.value_type, feast.key_version) = (Some(FeastValueType::Int64), Some(2));
        let expected = b"\x02\0\0\0id\x04\0\0\0\x08\0\0\0\x2a\0\0\0\0\0\0\0p";
        assert_eq!(feast_key(&feast, b"42").unwrap(), expected);
        assert_eq!(feast_key(&feast, &42_i64.to_be_bytes()).unwrap(), expected);
        assert_eq!(feast_key(&feast, b"sku"), None);
        let accented = FeastConfig { join_key: "clé".into(), key_version: None, ..feast };
        assert_eq!(feast_key(&accented, b"42").unwrap()[8], 3);
        assert_eq!(protobuf_timestamp_ms(b"\x08\xac\x02\x10\x80\x89\x7a"), Some(300_002));
        assert_eq!(protobuf_timestamp_ms(b"text"), None);
    }
}
