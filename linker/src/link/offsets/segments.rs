//! Keeps the filling's abort markers out of the log segment that gets the first mirrored records.
//!
//! A marker has the broker's time, and mirrored records are older. Kafka searches a timestamp only in the
//! first segment whose largest timestamp reaches it, so a deleted marker would hide the records of all later
//! segments from `offsetsForTimes`. Fillers have a very old timestamp, and `segment.ms` is suspended while
//! they are written. The first mirrored record then begins a new segment, and the broker deletes the previous
//! one.
//!
//! In a compacted topic, the fillers' segment must instead be closed, so that the log cleaner can remove them.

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
/// Shorter than [`SETTLE`], so that the next batch begins a new segment. It cannot carry the topic's own value,
/// so a crash within those two seconds leaves the topic with the cluster's default.
const ROLLING: i64 = 997;
/// The time for a config to reach the leaders.
const SETTLE: Duration = Duration::from_secs(1);

pub(super) async fn configs(target: &Client, topic: &str) -> Result<Configs, LinkerError> {
    let failed = || LinkerError::cluster(Side::Target, format!("describe configs of {topic}"));
    let mut described = describe_topic_configs(target, &[topic]).await.map_err(failed())?;
    Ok(described.remove(topic).transpose().map_err(failed())?.unwrap_or_default())
}

pub(super) async fn suspend_rolling(target: &Client, topic: &str) -> Result<(), LinkerError> {
    let current = own_value(target, topic).await?;
    if current >= SUSPENDED {
        return Ok(());
    }
    set(target, topic, current, SUSPENDED + original(current)).await
}

pub(super) async fn resume_rolling(target: &Client, topic: &str) -> Result<(), LinkerError> {
    let current = own_value(target, topic).await?;
    set(target, topic, current, original(current)).await
}

/// Runs `write`, whose first batch in each partition then begins a new segment.
pub(super) async fn roll(
    target: &Client,
    topic: &str,
    write: impl Future<Output = Result<(), LinkerError>>,
) -> Result<(), LinkerError> {
    // If the target rejects so short a time, the old timestamp of the first filler still closes its segment.
    resume_rolling(target, topic).await?;
    let own = own_value(target, topic).await?;
    set(target, topic, own, ROLLING).await?;
    let written = write.await;
    set(target, topic, ROLLING, own).await?;
    written
}

/// The topic's value before the link has changed it.
fn original(current: i64) -> i64 {
    match current {
        ROLLING => 0,
        // An operator's `Long.MAX_VALUE` is not the link's.
        SUSPENDED.. if current - SUSPENDED < SUSPENDED => current - SUSPENDED,
        _ => current,
    }
}

/// A value of 0 removes the config.
async fn set(target: &Client, topic: &str, current: i64, value: i64) -> Result<(), LinkerError> {
    if value == current {
        return Ok(());
    }
    if value == 0 {
        return change(target, topic, ConfigChange::Unset(KEY.into())).await;
    }
    change(target, topic, ConfigChange::Set(KEY.into(), value.to_string())).await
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
