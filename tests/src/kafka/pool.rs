//! Apache Kafkas that tests use one after the other: a JVM's start costs more than most tests.

use std::sync::OnceLock;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use parking_lot::Mutex;
use towpath_wire::client::Client;
use towpath_wire::client::admin::{
    delete_groups, delete_topics, describe_client_quotas, describe_groups, leave_group, list_groups,
};

use super::{Kafka, KafkaOptions};
use crate::{mirroring, wait};

const EMPTY_MAX: Duration = Duration::from_secs(30);
/// An idle Kafka takes as much processor time in a minute or two as its start.
const IDLE_MAX: usize = 4;

/// Clusters that are not in use, the longest idle first.
#[derive(Debug, Default)]
pub struct Pool {
    idle: Mutex<Vec<Kafka>>,
}

impl Pool {
    /// The one of this process.
    pub fn shared() -> &'static Pool {
        static SHARED: OnceLock<Pool> = OnceLock::new();
        SHARED.get_or_init(Pool::default)
    }

    /// A running cluster with these options and without topics, groups and quotas.
    ///
    /// # Errors
    /// As [`Kafka::start_with`].
    pub async fn lease(&self, options: KafkaOptions) -> Result<Kafka> {
        while let Some(mut kafka) = self.idle(&options) {
            // Any other cluster is stopped.
            if prepare_for_reuse(&mut kafka).await.is_ok() {
                return Ok(kafka);
            }
        }
        Kafka::start_with(options).await
    }

    /// Keeps a cluster for the next test with the same options, or stops it.
    pub fn give_back(&self, kafka: Kafka) {
        let options = &kafka.options;
        // ACLs would deny access to the next test. On ZooKeeper, a deleted topic's name is still taken when
        // Metadata no longer lists it.
        if options.has_acls() || options.has_zookeeper() {
            return;
        }
        // No other test has the ports of these listeners, and each idle broker takes processor time.
        if !options.listeners.is_empty() || options.brokers > 1 {
            return;
        }
        let mut idle = self.idle.lock();
        // Few tests share other options than the defaults, so only the latest such cluster is kept.
        if !options.is_default() {
            idle.retain(|other| other.options.is_default());
        }
        idle.push(kafka);
        if idle.len() > IDLE_MAX {
            idle.remove(0);
        }
    }

    fn idle(&self, options: &KafkaOptions) -> Option<Kafka> {
        let mut idle = self.idle.lock();
        let at = idle.iter().rposition(|kafka| kafka.options == *options)?;
        Some(idle.remove(at))
    }
}

async fn prepare_for_reuse(kafka: &mut Kafka) -> Result<()> {
    kafka.start_again().await?;
    let client = mirroring::connect(&kafka.bootstrap()).await?;
    ensure!(describe_client_quotas(&client).await?.is_empty(), "its quotas would throttle the next test");
    empty(&kafka.bootstrap()).await
}

/// Deletes all groups and topics, and waits until they are gone.
///
/// # Errors
/// The cluster does not answer in time.
pub async fn empty(bootstrap: &str) -> Result<()> {
    let client = mirroring::connect(bootstrap).await?;
    wait::until("all groups to be deleted", EMPTY_MAX, async || {
        let groups = list_groups(&client).await?;
        let names: Vec<&str> = groups.iter().map(|listing| listing.group.as_str()).collect();
        if !names.is_empty() {
            evict_all(&client, &names).await?;
            delete_groups(&client, &names).await?;
        }
        Ok(names.is_empty().then_some(()))
    })
    .await?;
    wait::until("all topics to be deleted", EMPTY_MAX, async || {
        let topics = client.metadata_all().await?.topics;
        // Kafka's own stay.
        let names: Vec<&str> =
            topics.keys().map(String::as_str).filter(|name| !name.starts_with("__")).collect();
        if !names.is_empty() {
            delete_topics(&client, &names).await?;
        }
        Ok(names.is_empty().then_some(()))
    })
    .await
    .context("empty a cluster")
}

/// Members that were killed, and fences of services that are gone, would linger until their sessions end.
async fn evict_all(client: &Client, groups: &[&str]) -> Result<()> {
    for (group, described) in describe_groups(client, groups).await? {
        let members: Vec<String> =
            described.into_iter().flat_map(|group| group.members).map(|member| member.member_id).collect();
        if !members.is_empty() {
            leave_group(client, &group, &members, "the test has ended").await?;
        }
    }
    Ok(())
}
