//! A librdkafka member of the tests' group.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use rdkafka::Message;
use rdkafka::consumer::{BaseConsumer, Consumer};
use tokio::task::JoinHandle;
use towpath_tests::estate::cluster::Cluster;
use towpath_tests::wait;
use towpath_wire::client::admin::describe_groups;

use super::{GROUP, LIMIT};

/// Consumes until it is stopped or dropped.
pub struct Member {
    delivered: Arc<Mutex<Vec<i64>>>,
    stop: Arc<AtomicBool>,
    task: JoinHandle<()>,
}

impl Member {
    /// Returns when the group lists the member under the client id `name`.
    pub async fn join(cluster: &Cluster, name: &str, assignor: &str, topics: &[&str]) -> Member {
        let consumer: BaseConsumer = rdkafka::ClientConfig::new()
            .set("bootstrap.servers", cluster.address.to_string())
            .set("group.id", GROUP)
            .set("client.id", name)
            .set("partition.assignment.strategy", assignor)
            .set("auto.offset.reset", "earliest")
            .set("auto.commit.interval.ms", "900")
            // Much longer than the proxy takes to read ahead: otherwise a rebalance may complete first.
            .set("heartbeat.interval.ms", "900")
            .set("fetch.wait.max.ms", "50")
            .create()
            .unwrap();
        consumer.subscribe(topics).unwrap();
        let (delivered, stop) = (Arc::<Mutex<Vec<i64>>>::default(), Arc::<AtomicBool>::default());
        let (offsets, stopped) = (delivered.clone(), stop.clone());
        let task = tokio::task::spawn_blocking(move || {
            while !stopped.load(Ordering::Relaxed) {
                if let Some(Ok(record)) = consumer.poll(Duration::from_millis(50)) {
                    offsets.lock().push(record.offset());
                }
            }
        });
        let member = Member { delivered, stop, task };
        wait::until("the member to join", LIMIT, async || {
            let group = describe_groups(&cluster.client, &[GROUP]).await?.remove(GROUP).and_then(Result::ok);
            Ok(group.filter(|group| group.members.iter().any(|member| member.client_id == name)))
        })
        .await
        .unwrap();
        member
    }

    pub async fn await_delivered(&self, count: usize) {
        let is_delivered = async || Ok((self.delivered.lock().len() >= count).then_some(()));
        wait::until("the records to be delivered", LIMIT, is_delivered).await.unwrap();
    }

    /// Returns the offsets of the delivered records.
    pub async fn stop(mut self) -> Vec<i64> {
        self.stop.store(true, Ordering::Relaxed);
        (&mut self.task).await.unwrap();
        std::mem::take(&mut *self.delivered.lock())
    }
}

impl Drop for Member {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
    }
}
