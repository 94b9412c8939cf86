//! How the commands that query or change a running broker connect to it.

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use towpath_env::Env;
use towpath_linker_base::error::{LinkerError, Side};
use towpath_wire::client::{Client, ClientConfig, ClientProperties};

use crate::failure::Failure;

const DEFAULT_BOOTSTRAP: &str = "127.0.0.1:9092";
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Args)]
pub struct Connection {
    /// Addresses of one or more brokers, separated by commas [default: 127.0.0.1:9092]
    #[arg(long, value_name = "HOST:PORT")]
    bootstrap: Option<String>,
    /// A client.properties file with the TLS and SASL settings
    #[arg(long, value_name = "FILE")]
    command_config: Option<PathBuf>,
}

impl Connection {
    pub async fn open(self) -> Result<Client, Failure> {
        let properties = self.command_config.as_deref().map(ClientProperties::read).transpose();
        let properties = properties.map_err(|error| Failure {
            kind: "caller".into(),
            ..LinkerError::cluster(Side::Target, "--command-config")(error).into()
        })?;
        let ClientProperties { bootstrap: in_file, security, warnings } = properties.unwrap_or_default();
        for warning in warnings.into_iter().chain(security.hostname_warning()) {
            tracing::warn!("{warning}");
        }
        let bootstrap = self.bootstrap.or(in_file).unwrap_or_else(|| DEFAULT_BOOTSTRAP.to_owned());
        let config = ClientConfig::new(&ClientProperties::addresses(&bootstrap), security)
            .with_client_id("towpath-cli")
            .with_request_timeout(REQUEST_TIMEOUT);
        let client = Client::connect(config, Env::real())
            .await
            .map_err(LinkerError::cluster(Side::Target, "connect"))?;
        Ok(client)
    }
}
