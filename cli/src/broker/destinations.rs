//! Opens the destinations of backups that a repair searches.

use std::time::Duration;

use towpath_broker::backup::{Location, destinations, has_backups};

use super::stores;
use crate::failure::Failure;

/// A destination that no longer exists must not delay a repair by the usual retries.
const RESPONSE_MAX: Duration = Duration::from_secs(15);

/// `None` unless the URL can be read, and has backups.
pub async fn open(url: &str) -> Option<Location> {
    let destination = stores::open_if_present(url, stores::open_backups).await?;
    let found = tokio::time::timeout(RESPONSE_MAX, has_backups(&destination)).await;
    matches!(found, Ok(Ok(true))).then_some(destination)
}

#[derive(Default)]
pub struct Destinations {
    pub opened: Vec<Location>,
    /// The URLs at which the store knows of backups, but none can be found, as in an empty mount point.
    pub unreadable: Vec<String>,
}

impl Destinations {
    /// The `named` one, and all that the store knows.
    pub async fn open(store: &Location, named: Option<&str>) -> Result<Destinations, Failure> {
        let known = destinations(store).await.map_err(stores::failed)?;
        let mut found = Destinations::default();
        if let Some(url) = named {
            stores::require_existing(url)?;
            let destination = stores::open_backups(url).await?;
            if has_backups(&destination).await.map_err(stores::failed)? {
                found.opened.push(destination);
            } else if known.iter().any(|known| known == url) {
                found.unreadable.push(url.to_owned());
            } else {
                return Err(Failure::caller(
                    format!("{url} has no backups"),
                    "pass the URL that `towpath broker backup --to` had; to use another store, back it up first",
                ));
            }
        }
        for url in known.into_iter().filter(|url| Some(url.as_str()) != named) {
            match open(&url).await {
                Some(destination) => found.opened.push(destination),
                None => found.unreadable.push(url),
            }
        }
        Ok(found)
    }
}
