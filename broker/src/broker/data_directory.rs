//! The data directory, which also contains the store unless another one is configured.

use towpath_env::Problem;

use crate::config::BrokerConfig;

/// An empty file. Without it, a forgotten `--store` would start an empty cluster on the address of the real
/// one.
const MARKER: &str = "has-configured-store";

/// Called after a successful start, so that a mistyped store leaves no trace.
pub(super) fn remember_configured_store(config: &BrokerConfig) {
    // A broker with the object WAL needs no writable disk.
    if config.store.is_some()
        && let Err(error) = std::fs::write(config.data.join(MARKER), "")
    {
        tracing::info!(%error, "cannot note in the data directory that a store is configured");
    }
}

/// Also creates the data directory.
pub(super) fn store_url(config: &BrokerConfig) -> Result<String, Problem> {
    towpath_env::files::create_private_folder(&config.data).map_err(|error| unusable(config, &error))?;
    if let Some(url) = &config.store {
        return Ok(url.clone());
    }
    let path = std::path::absolute(config.data.join("store")).map_err(|error| unusable(config, &error))?;
    let marker = config.data.join(MARKER);
    if marker.exists() && !path.exists() {
        return Err(Problem::new(
            format!(
                "no store is configured, but the broker that last used {} had one",
                config.data.display()
            ),
            format!(
                "set --store or `store` again; to start an empty cluster instead, delete {}",
                marker.display()
            ),
        ));
    }
    match url::Url::from_directory_path(&path) {
        Ok(url) => Ok(url.to_string()),
        Err(()) => {
            let message = format!("{} can't be written as a URL", path.display());
            Err(Problem::new(message, "--store"))
        }
    }
}

fn unusable(config: &BrokerConfig, error: &std::io::Error) -> Problem {
    Problem::new(
        format!("cannot use the data directory {}: {error}", config.data.display()),
        "make it writable (under systemd, also with ReadWritePaths) or choose another with --data",
    )
}
