//! A producer, a feature builder and a ranker, each with a delay that a test sets.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::Path;
use axum::http::StatusCode;
use axum::{Json, Router, routing};
use parking_lot::Mutex;
use serde_json::json;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};
use towpath_env::Env;
use towpath_plans::readiness::FreshnessStage;
use towpath_wire::batch::BatchBuilder;
use towpath_wire::client::admin::{CommitAs, CommittedOffset, offset_commit};
use towpath_wire::client::{Client, Records, To, TopicPartition};
use towpath_wire::private::MIRROR_APPEND;

const PRODUCE_EVERY: Duration = Duration::from_millis(150);

/// What a test changes while the pipeline runs.
#[derive(Default)]
pub struct Controls {
    pub delay: Mutex<Option<(FreshnessStage, Duration)>>,
    pub is_idle: Mutex<bool>,
    /// Until this time, no request reaches the target.
    pub frozen_until: Mutex<Option<Instant>>,
}

impl Controls {
    fn delay_of(&self, stage: FreshnessStage) -> Duration {
        self.delay.lock().filter(|(delayed, _)| *delayed == stage).map_or(Duration::ZERO, |(_, delay)| delay)
    }
}

struct Event {
    key: String,
    at_ms: i64,
    offset: i64,
}

/// Delivers each item after the delay that was set when it was sent.
struct DelayLine<T>(UnboundedReceiver<(Instant, T)>);

impl<T> DelayLine<T> {
    fn new() -> (UnboundedSender<(Instant, T)>, DelayLine<T>) {
        let (sender, receiver) = unbounded_channel();
        (sender, DelayLine(receiver))
    }

    async fn next(&mut self) -> Option<T> {
        let (due, item) = self.0.recv().await?;
        sleep_until(due).await;
        Some(item)
    }
}

/// Returns the record's offset.
pub async fn produce(client: &Client, key: &str, value: &[u8], at_ms: i64) -> i64 {
    let mut batch = BatchBuilder::new(0);
    batch.append(at_ms, Some(key.as_bytes()), Some(value), &[]);
    let records = Records { topic: "views".into(), partition: 0, batches: batch.build().unwrap().freeze() };
    let connection = client.connection(To::Leader("views".into(), 0)).await.unwrap();
    let pending = connection.begin_produce(-1, Duration::from_secs(30), [&records]).await.unwrap();
    let response = pending.wait().await.unwrap().responses.remove(0).partition_responses.remove(0);
    assert_eq!(response.error_code, 0);
    response.base_offset
}

pub async fn commit(client: &Client, group: &str, offset: i64) {
    let offsets =
        [(TopicPartition::new("views", 0), CommittedOffset { offset, leader_epoch: -1, metadata: None })]
            .into();
    offset_commit(client, group, &CommitAs::NonMember, &offsets).await.unwrap();
}

pub struct Pipeline {
    pub client: Client,
    pub controls: Arc<Controls>,
    pub redis: redis::aio::MultiplexedConnection,
    pub ranker: TcpListener,
    /// The feature builder is down while this file exists.
    pub outage: PathBuf,
}

impl Pipeline {
    pub fn start(self, tasks: &mut JoinSet<()>) {
        let Pipeline { client, controls, mut redis, ranker, outage } = self;
        let ((to_commit, mut commits), (to_store, mut stores), (to_rank, mut ranks)) =
            (DelayLine::new(), DelayLine::new(), DelayLine::new());
        let (producer, of_producer, of_builder, of_store) =
            (client.clone(), controls.clone(), controls.clone(), controls);
        tasks.spawn(async move {
            let (env, mut ticks) = (Env::real(), tokio::time::interval(PRODUCE_EVERY));
            for number in 0.. {
                ticks.tick().await;
                if !*of_producer.is_idle.lock() {
                    let (key, at_ms) = (
                        format!("user-{number}"),
                        env.now_ms() - of_producer.delay_of(FreshnessStage::Append).as_millis() as i64,
                    );
                    let offset = produce(&producer, &key, b"{}", at_ms).await;
                    let _ = to_commit.send((
                        Instant::now() + of_producer.delay_of(FreshnessStage::Commit),
                        Event { key, at_ms, offset },
                    ));
                }
            }
        });
        tasks.spawn(async move {
            let mut polls = tokio::time::interval(Duration::from_millis(20));
            while let Some::<Event>(event) = commits.next().await {
                while outage.exists() {
                    polls.tick().await;
                }
                commit(&client, "features", event.offset + 1).await;
                let _ = to_store
                    .send((Instant::now() + of_builder.delay_of(FreshnessStage::FeatureStore), event));
            }
        });
        tasks.spawn(async move {
            while let Some::<Event>(event) = stores.next().await {
                // One test stops Redis.
                let _ = redis::cmd("HSET")
                    .arg(format!("features:{}", event.key))
                    .arg("at")
                    .arg(event.at_ms)
                    .exec_async(&mut redis)
                    .await;
                let _ = to_rank.send((Instant::now() + of_store.delay_of(FreshnessStage::Ranker), event));
            }
        });
        let served = Arc::new(Mutex::new(HashMap::new()));
        let cached = served.clone();
        tasks.spawn(async move {
            while let Some::<Event>(event) = ranks.next().await {
                cached.lock().insert(event.key, event.at_ms);
            }
        });
        let rank = async move |Path(key): Path<String>| {
            served.lock().get(&key).map(|at| Json(json!({ "at": at }))).ok_or(StatusCode::NOT_FOUND)
        };
        tasks.spawn(async move {
            axum::serve(ranker, Router::new().route("/rank/{key}", routing::get(rank))).await.unwrap()
        });
    }
}

/// Forwards connections to the target, and delays the mirror's appends.
pub async fn delay_mirror(listener: TcpListener, broker: SocketAddr, controls: Arc<Controls>) {
    let mut connections = JoinSet::new();
    while let Ok((client, _)) = listener.accept().await {
        let Ok(broker) = TcpStream::connect(broker).await else { return };
        [&client, &broker].iter().for_each(|socket| socket.set_nodelay(true).unwrap());
        let ((mut from_client, mut to_client), (mut from_broker, mut to_broker)) =
            (client.into_split(), broker.into_split());
        let (controls, (sender, mut requests)) = (controls.clone(), DelayLine::new());
        connections.spawn(async move { tokio::io::copy(&mut from_broker, &mut to_client).await.map(drop) });
        connections.spawn(async move {
            while let Some::<Vec<u8>>(frame) = requests.next().await {
                to_broker.write_all(&frame).await?;
            }
            Ok(())
        });
        connections.spawn(async move {
            loop {
                let size = from_client.read_u32().await?;
                let mut frame = [&size.to_be_bytes()[..], &vec![0; size as usize]].concat();
                from_client.read_exact(&mut frame[4..]).await?;
                let is_append = frame[4..6] == MIRROR_APPEND.to_be_bytes();
                let delay =
                    if is_append { controls.delay_of(FreshnessStage::Mirror) } else { Duration::ZERO };
                let due = Instant::now() + delay;
                let _ =
                    sender.send((controls.frozen_until.lock().map_or(due, |until| until.max(due)), frame));
            }
        });
    }
}
