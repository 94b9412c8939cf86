//! Finds out whether a cluster accepts clients without a login.

use kafka_protocol::ResponseError;

use super::{ConfigResource, describe_configs};
use crate::client::{Client, ClientError};

/// A cluster that does not show its listeners is assumed to have none for anonymous clients.
pub async fn has_anonymous_listener(client: &Client) -> Result<bool, ClientError> {
    let broker = Vec::from_iter(client.brokers().first().map(|broker| ConfigResource::Broker(broker.id)));
    let is_permanent = |code: ResponseError| !code.is_retriable();
    let described = match describe_configs(client, &broker).await {
        Ok(described) => described,
        Err(ClientError::Unsupported { .. }) => return Ok(false),
        Err(error) if error.code().is_some_and(is_permanent) => return Ok(false),
        Err(error) => return Err(error),
    };
    match described.into_values().next() {
        Some(Ok(configs)) => Ok(accepts_anonymous(|name| configs.get(name)?.value.clone())),
        Some(Err(error)) if !error.code().is_some_and(is_permanent) => Err(error),
        Some(Err(_)) | None => Ok(false),
    }
}

/// `config` returns the value of a broker config.
fn accepts_anonymous(config: impl Fn(&str) -> Option<String>) -> bool {
    let list = |name: &str| -> Vec<String> {
        config(name).unwrap_or_default().split(',').map(|item| item.trim().to_uppercase()).collect()
    };
    let protocols = list("listener.security.protocol.map");
    let controllers = list("controller.listener.names");
    list("listeners").iter().any(|listener| {
        let Some((name, _address)) = listener.split_once("://") else { return false };
        if controllers.iter().any(|controller| controller == name) {
            return false;
        }
        let mapped = protocols.iter().find_map(|pair| pair.strip_prefix(name)?.strip_prefix(':'));
        match mapped.unwrap_or(name) {
            "PLAINTEXT" => true,
            "SSL" => {
                let of_listener = config(&format!("listener.name.{}.ssl.client.auth", name.to_lowercase()));
                let client_auth = of_listener.or_else(|| config("ssl.client.auth"));
                client_auth.is_some_and(|value| !value.eq_ignore_ascii_case("required"))
            }
            _ => false,
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_listener_for_clients_without_a_login_counts() {
        let cases = [
            ("listeners=SASL_SSL://:9093,PLAINTEXT://:9092", true),
            ("listeners=SASL_SSL://:9093", false),
            (
                "listeners=in://:1,INSIDE://:2 listener.security.protocol.map=INSIDE:SASL_SSL,in:PLAINTEXT",
                true,
            ),
            (
                "listeners=SASL_SSL://:1,C://:2 listener.security.protocol.map=C:PLAINTEXT controller.listener.names=C",
                false,
            ),
            ("listeners=SSL://:1 ssl.client.auth=requested", true),
            ("listeners=SSL://:1 ssl.client.auth=none listener.name.ssl.ssl.client.auth=required", false),
            ("", false),
        ];
        for (configs, expected) in cases {
            let config = |name: &str| {
                let value = configs.split(' ').find_map(|line| line.strip_prefix(name)?.strip_prefix('='));
                value.map(str::to_owned)
            };
            assert_eq!(accepts_anonymous(config), expected, "{configs}");
        }
    }
}
