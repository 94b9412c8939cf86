//! Stores `initial_defaults` as the cluster-wide broker configs of a new cluster. All brokers then use the same
//! retention, and a configuration file that lacks the key or has other values deletes no records.

use towpath_env::Problem;

use crate::metadata::config::{Configs, InvalidConfig, validate_broker};
use crate::metadata::entry::{ConfigResource, ConfigsAltered};
use crate::metadata::{Entry, Metadata};

pub(super) fn check(defaults: &Configs) -> Result<(), Problem> {
    validate_broker(defaults).map_err(|error| {
        let message = match error {
            InvalidConfig::Unknown { name, .. } | InvalidConfig::ReadOnly { name } => {
                format!("{name} cannot be set")
            }
            InvalidConfig::Value { .. } => error.to_string(),
        };
        Problem::new(format!("initial_defaults: {message}"), "correct or remove that entry")
    })
}

pub(super) async fn apply(defaults: &Configs, metadata: &Metadata) -> Result<(), Problem> {
    let image = metadata.image();
    let stored = image.broker_configs.get("");
    let set = missing(defaults, stored);
    if set.is_empty() {
        return Ok(());
    }
    if image.topics_by_name.values().any(|topic| !topic.internal) {
        tracing::warn!(
            "the cluster has topics, so these `initial_defaults` are not applied: {set:?}; fix: set them with \
             kafka-configs.sh --entity-type brokers --entity-default, or remove them from the file"
        );
        return Ok(());
    }
    let altered =
        ConfigsAltered { resource: ConfigResource::Broker(String::new()), set, removed: Vec::new() };
    let proposed = metadata.propose(Entry::ConfigsAltered(altered)).await;
    proposed
        .map(drop)
        .map_err(|error| error.problem().within("the broker could not store `initial_defaults`"))
}

/// A stored default stays as it is, because an operator may have set it.
fn missing(defaults: &Configs, stored: Option<&Configs>) -> Configs {
    let mut missing = defaults.clone();
    missing.retain(|name, _| stored.is_none_or(|stored| !stored.contains_key(name)));
    missing
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stored_default_is_not_overwritten() {
        let one = |name: &str, value: &str| Configs::from([(name.to_owned(), value.to_owned())]);
        let defaults = one("log.retention.ms", "1");
        assert!(missing(&defaults, Some(&one("log.retention.ms", "9"))).is_empty());
        assert_eq!(missing(&defaults, Some(&one("log.retention.bytes", "9"))), defaults);
        assert_eq!(missing(&defaults, None), defaults);
    }
}
