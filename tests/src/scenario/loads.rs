//! Loads: producers that feed messages and remember what became of each.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use towpath_env::Env;

use super::model::{AwaitAcked, Finish, Produce, TransactionEnd};
use super::nodes::RunningNode;
use super::records::{Messages, messages};
use super::world::World;
use crate::clients::protocol::{Action, Command, Event, ProduceSettings, Settings};
use crate::clients::{Client, ClientKind};
use crate::record::Message;
use crate::wait;

/// Messages sent to a client and not yet acknowledged.
const WINDOW: usize = 2_000;
/// For a flush to a broker that was just killed.
const FLUSH_MAX: Duration = Duration::from_secs(60);

/// What became of a message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Fate {
    /// Not known yet.
    Pending,
    /// Acknowledged.
    Acked {
        /// Where it is.
        partition: i32,
        /// Negative where the client does not learn it.
        offset: i64,
    },
    /// The client gave up on it: it may be in the log or not.
    Failed(String),
}

/// Everything a load has done.
#[derive(Debug, Default)]
pub(super) struct LoadState {
    /// In order; a message's number is its index.
    pub(super) sent: Vec<(Message, Fate)>,
    /// Messages of aborted transactions.
    pub(super) aborted: BTreeSet<u64>,
    pub(super) acked: usize,
    /// When acknowledgements came since the last measurement.
    pub(super) acked_ms: Vec<i64>,
    pub(super) failed: usize,
}

/// A running or ended load.
pub(super) struct Load {
    pub(super) state: Arc<Mutex<LoadState>>,
    stop: watch::Sender<bool>,
    task: Option<JoinHandle<Result<()>>>,
}

impl Drop for Load {
    fn drop(&mut self) {
        if let Some(task) = &self.task {
            task.abort();
        }
    }
}

/// The part of a load that talks to its client.
struct Feeder {
    client: Client,
    messages: Messages,
    state: Arc<Mutex<LoadState>>,
    stop: watch::Receiver<bool>,
    transactions: Option<(u64, Vec<TransactionEnd>)>,
    rate: Option<f64>,
    /// The time between two bursts of a slow load.
    slow_burst_ms: u64,
    env: Env,
}

impl Feeder {
    async fn run(mut self) -> Result<()> {
        let started = self.env.elapsed();
        let between_bursts = Duration::from_millis(self.burst_every_ms());
        let mut in_transaction = false;
        while !*self.stop.borrow() {
            self.hear().await?;
            if self.outstanding() >= WINDOW || self.ahead_of_rate(started) {
                // An acknowledgement, or the time for the next message.
                tokio::select! {
                    event = self.client.listen() => self.heard(event?)?,
                    () = self.env.sleep(between_bursts) => {}
                    _ = self.stop.changed() => {}
                }
                continue;
            }
            let Some(message) = self.messages.next() else { break };
            if let Some((size, _)) = &self.transactions
                && message.n % size == 0
            {
                if in_transaction {
                    self.end_transaction(message.n).await?;
                }
                self.act(Action::Begin).await?;
                in_transaction = true;
            }
            self.state.lock().sent.push((message.clone(), Fate::Pending));
            self.client.tell(&Command::Send(message)).await?;
        }
        if in_transaction {
            let next = self.state.lock().sent.len() as u64;
            self.end_transaction(next).await?;
        }
        self.act(Action::Flush).await?;
        self.client.close_input();
        let status = self.client.process().ended(FLUSH_MAX).await?;
        if !status.success() {
            bail!("the client ended with {status}");
        }
        Ok(())
    }

    /// Ends the transaction whose last message is the one before `next`.
    async fn end_transaction(&mut self, next: u64) -> Result<()> {
        let Some((size, ends)) = self.transactions.clone() else { return Ok(()) };
        let number = (next - 1) / size;
        let end = ends.get(number as usize % ends.len().max(1)).copied().unwrap_or(TransactionEnd::Commit);
        if end == TransactionEnd::Abort {
            self.state.lock().aborted.extend(number * size..next);
            return self.act(Action::Abort).await;
        }
        self.act(Action::Commit).await
    }

    async fn act(&mut self, verb: Action) -> Result<()> {
        let state = Arc::clone(&self.state);
        let mut outcome = Ok(());
        let done = self.client.finish(verb, FLUSH_MAX, |event| {
            if let Err(error) = note(&state, event) {
                outcome = Err(error);
            }
        });
        done.await?;
        outcome
    }

    /// Takes what the client has already said.
    async fn hear(&mut self) -> Result<()> {
        loop {
            tokio::select! {
                biased;
                event = self.client.listen() => self.heard(event?)?,
                () = std::future::ready(()) => return Ok(()),
            }
        }
    }

    fn heard(&self, event: Option<Event>) -> Result<()> {
        note(&self.state, event.context("the client ended by itself")?)
    }

    fn outstanding(&self) -> usize {
        let state = self.state.lock();
        state.sent.len() - state.acked - state.failed
    }

    /// A slow load sends a few records at once. One by one, each would cost a produce, a mirror append,
    /// fetches and a commit.
    fn burst_every_ms(&self) -> u64 {
        match self.rate {
            Some(..=300.0) => self.slow_burst_ms,
            Some(..1_000.0) => 50,
            _ => 5,
        }
    }

    fn ahead_of_rate(&self, started: Duration) -> bool {
        let ms = (self.env.elapsed() - started).as_millis() as u64;
        let due = self.rate.map(|rate| (ms - ms % self.burst_every_ms()) as f64 / 1e3 * rate);
        due.is_some_and(|due| self.state.lock().sent.len() as f64 > due)
    }
}

fn note(state: &Mutex<LoadState>, event: Event) -> Result<()> {
    let mut state = state.lock();
    let (n, fate) = match event {
        Event::Acked { n, partition, offset } => (n, Fate::Acked { partition, offset }),
        Event::Failed { n, error } => (n, Fate::Failed(error)),
        Event::Error { message, fatal: true } => bail!("the client: {message}"),
        _ => return Ok(()),
    };
    match fate {
        Fate::Acked { .. } => {
            state.acked += 1;
            state.acked_ms.push(super::pauses::now_ms());
        }
        _ => state.failed += 1,
    }
    let (_, known) =
        state.sent.get_mut(n as usize).with_context(|| format!("an outcome of {n}, never sent"))?;
    if *known != Fate::Pending {
        bail!("message {n} has two outcomes: {known:?} and {fate:?}");
    }
    *known = fate;
    Ok(())
}

impl World<'_> {
    /// Produces, to the end or in the background.
    pub(super) async fn produce(&mut self, step: &Produce) -> Result<()> {
        let kind: ClientKind = step.client.parse()?;
        let (messages, said) = messages(&step.name, &step.topic, &step.records)?;
        if let Some(said) = said {
            self.note(said);
        }
        if step.records.count.is_none() && !step.background {
            bail!("a load without a count must be in the background");
        }
        let (bootstrap, properties) = self.access(&step.on, step.login.as_ref(), &kind, &step.properties)?;
        let settings = ProduceSettings {
            client_id: step.name.clone(),
            codec: step.codec.clone(),
            acks: step.acks.clone(),
            idempotent: step.idempotent,
            transactional_id: step.transactions.as_ref().map(|_| format!("transactions-of-{}", step.name)),
            properties,
            ..ProduceSettings::new(&bootstrap)
        };
        let client = Client::start(&kind, &step.name, &Settings::Produce(settings), self.folder()).await?;
        let (stop, stopped) = watch::channel(false);
        let state = Arc::<Mutex<LoadState>>::default();
        let feeder = Feeder {
            client,
            messages,
            state: Arc::clone(&state),
            stop: stopped,
            transactions: step.transactions.as_ref().map(|all| (all.size.max(1), all.ends.clone())),
            rate: step.rate,
            slow_burst_ms: self.slow_burst_ms(step)?,
            env: Env::real(),
        };
        let task = Some(tokio::spawn(feeder.run()));
        self.loads.insert(step.name.clone(), Load { state, stop, task });
        if step.background {
            return Ok(());
        }
        let finish = Finish { load: step.name.clone(), failed_max: 0, within_s: u64::MAX / 2_000 };
        self.finish_by(&finish, false).await
    }

    /// Apache Kafka spends its processor time on requests, so `tests/run` sends it fewer and larger bursts. A
    /// load on the bundled broker keeps frequent bursts, which must coincide with moves of producers.
    fn slow_burst_ms(&self, step: &Produce) -> Result<u64> {
        if let Some(RunningNode::Kafka(_)) = self.nodes.get(&step.on)
            && step.transactions.is_none()
            && let Ok(ms) = std::env::var("TOWPATH_TEST_KAFKA_BURST_MS")
        {
            return ms.parse().context("TOWPATH_TEST_KAFKA_BURST_MS");
        }
        Ok(100)
    }

    /// Waits for more acknowledgements.
    pub(super) async fn await_acked(&mut self, step: &AwaitAcked) -> Result<()> {
        let load = self.loads.get_mut(&step.load).with_context(|| format!("no load {:?}", step.load))?;
        let start = load.state.lock().acked;
        let what = format!("{} more acknowledgements of {}", step.more, step.load);
        let outcome = wait::until(&what, Duration::from_secs(step.within_s), async || {
            if load.state.lock().acked >= start + step.more {
                return Ok(Some(()));
            }
            match &mut load.task {
                Some(task) if task.is_finished() => task.await?.and_then(|()| bail!("the load has ended")),
                _ => Ok(None),
            }
        });
        outcome.await
    }

    /// Ends a load.
    pub(super) async fn finish(&mut self, step: &Finish) -> Result<()> {
        self.finish_by(step, true).await
    }

    /// `stop`: not to the end of its messages, but now.
    async fn finish_by(&mut self, step: &Finish, stop: bool) -> Result<()> {
        let load = self.loads.get_mut(&step.load).with_context(|| format!("no load {:?}", step.load))?;
        // A load with a count has more to send only until then.
        if stop {
            load.stop.send_replace(true);
        }
        let task = load.task.as_mut().context("the load has ended before")?;
        let ended = tokio::time::timeout(Duration::from_secs(step.within_s), task).await;
        ended.with_context(|| format!("{} doesn't end", step.load))???;
        load.task = None;
        let state = load.state.lock();
        if state.failed > step.failed_max {
            let first = state.sent.iter().find_map(|(message, fate)| match fate {
                Fate::Failed(error) => Some(format!("message {}: {error}", message.n)),
                _ => None,
            });
            bail!("{} messages of {} failed, first {}", state.failed, step.load, first.unwrap_or_default());
        }
        Ok(())
    }
}
