//! Keeps the filling's abort markers out of the log segment that gets the first mirrored records.
//!
//! A marker has the broker's time, and mirrored records are older. Kafka searches a timestamp only in the
//! first segment whose largest timestamp reaches it, so a deleted marker would hide the records of all later
//! segments from `offsetsForTimes`. Fillers have a very old timestamp, and `segment.ms` is suspended while
//! they are written. The first mirrored record then begins a new segment, and the broker deletes the previous
//! one.

use std::time::Duration;

use towpath_linker_base::cluster::removal::alter_topic;
use towpath_linker_base::error::{LinkerError, Side};
use towpath_wire::client::Client;
use towpath_wire::client::admin::{ConfigChange, ConfigSource, describe_topic_configs};

use crate::link::configs::settings::Configs;
use crate::link::rejections::is_rejection;

const KEY: &str = "segment.ms";
/// Added to the topic's own value, or to 0 if it has none. So a restart can restore the value without any
/// state in the service.
const SUSPENDED: i64 = 1 << 61;
/// The time for a config to reach the leaders.
const SETTLE: Duration = Duration::from_secs(1);

pub(super) async fn configs(target: &Client, topic: &str) -> Result<Configs, LinkerError> {
    let failed = || LinkerError::cluster(Side::Target, format!("describe configs of {topic}"));
    let mut described = describe_topic_configs(target, &[topic]).await.map_err(failed())?;
    Ok(described.remove(topic).transpose().map_err(failed())?.unwrap_or_default())
}

pub(super) async fn suspend_rolling(target: &Client, topic: &str) -> Result<(), LinkerError> {
    match own_value(target, topic).await? {
        ms @ 0..SUSPENDED => {
            change(target, topic, ConfigChange::Set(KEY.into(), (SUSPENDED + ms).to_string())).await
        }
        _ => Ok(()),
    }
}

pub(super) async fn resume_rolling(target: &Client, topic: &str) -> Result<(), LinkerError> {
    match own_value(target, topic).await?.saturating_sub(SUSPENDED) {
        0 => change(target, topic, ConfigChange::Unset(KEY.into())).await,
        ms @ 1..SUSPENDED => change(target, topic, ConfigChange::Set(KEY.into(), ms.to_string())).await,
        _ => Ok(()),
    }
}

async fn own_value(target: &Client, topic: &str) -> Result<i64, LinkerError> {
    let own =
        configs(target, topic).await?.remove(KEY).filter(|config| config.source == ConfigSource::Resource);
    Ok(own.and_then(|config| config.value?.parse().ok()).unwrap_or(0))
}

async fn change(target: &Client, topic: &str, change: ConfigChange) -> Result<(), LinkerError> {
    match alter_topic(target, topic, &[change], &[]).await {
        Ok(()) => target.env().sleep(SETTLE).await,
        Err(error) if is_rejection(&error) => {
            tracing::warn!(topic, %error, "the target rejects {KEY}; searches by timestamp may miss the mirrored backlog");
        }
        Err(error) => {
            return Err(LinkerError::cluster(Side::Target, format!("change {KEY} of {topic}"))(error));
        }
    }
    Ok(())
}
