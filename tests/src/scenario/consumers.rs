//! Consumers that run while steps are done, and the records that they got.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use anyhow::{Context, Result, bail};
use parking_lot::Mutex;
use serde_json::Value;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::task::JoinHandle;
use towpath_env::Env;
use towpath_plans::transition::Repeated;

use super::compare::mark_of;
use super::loads::Fate;
use super::model::{AwaitConsumer, Consume, ExpectDelivered, ExpectQuiet, Repeats, StopConsumer};
use super::world::World;
use crate::clients::protocol::{ConsumeSettings, Event, Settings};
use crate::clients::{Client, ClientKind};
use crate::record::Record;
use crate::wait;

/// A consumer commits and leaves at once, unless its broker is gone.
const LEAVE_MAX: Duration = Duration::from_secs(30);

/// What a consumer reported, in order; the numbers order it among consumers.
#[derive(Debug, Default)]
pub(super) struct ConsumerState {
    events: Vec<(u64, Event)>,
    received: usize,
    /// Partition and time of each record since the last measurement.
    times: Vec<(i32, i64)>,
    assigned: BTreeSet<(String, i32)>,
    ended: bool,
}

/// A running or ended consumer.
pub(super) struct Consuming {
    state: Arc<Mutex<ConsumerState>>,
    orders: UnboundedSender<Order>,
    task: JoinHandle<Result<()>>,
}

enum Order {
    Leave,
    Kill,
}

impl Consuming {
    pub(super) fn take_times(&self) -> Vec<(i32, i64)> {
        std::mem::take(&mut self.state.lock().times)
    }
}

impl Drop for Consuming {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl ConsumerState {
    fn note(&mut self, number: u64, event: Event) {
        match &event {
            Event::Record(record) => {
                self.received += 1;
                self.times.push((record.partition, super::pauses::now_ms()));
            }
            Event::Assigned(partitions) => self.assigned.extend(partitions.iter().cloned()),
            Event::Revoked(partitions) | Event::Lost(partitions) => {
                self.assigned.retain(|owned| !partitions.contains(owned));
            }
            _ => {}
        }
        self.events.push((number, event));
    }

    fn assignments(&self) -> usize {
        self.events.iter().filter(|(_, event)| matches!(event, Event::Assigned(_))).count()
    }

    fn errors(&self) -> impl Iterator<Item = (&str, bool)> {
        self.events.iter().filter_map(|(_, event)| match event {
            Event::Error { message, fatal } => Some((message.as_str(), *fatal)),
            _ => None,
        })
    }
}

async fn listen(
    mut client: Client,
    state: Arc<Mutex<ConsumerState>>,
    clock: Arc<AtomicU64>,
    mut orders: UnboundedReceiver<Order>,
) -> Result<()> {
    loop {
        tokio::select! {
            event = client.listen() => match event {
                Ok(Some(event)) => state.lock().note(clock.fetch_add(1, Ordering::SeqCst), event),
                // A client that was killed may have said half a line.
                Ok(None) | Err(_) => break,
            },
            order = orders.recv() => match order {
                Some(Order::Leave) => client.close_input(),
                Some(Order::Kill) | None => client.process().kill().await?,
            },
        }
    }
    let ended = client.process().ended(LEAVE_MAX).await;
    state.lock().ended = true;
    ended.map(drop)
}

impl World<'_> {
    pub(super) fn consumer(&self, name: &str) -> Result<&Consuming> {
        self.consumers.get(name).with_context(|| format!("no consumer {name:?}"))
    }

    /// Starts a consumer.
    pub(super) async fn consume(&mut self, step: &Consume) -> Result<()> {
        let kind: ClientKind = step.client.parse()?;
        if step.pattern.as_ref().map_or(step.topics.is_empty(), |pattern| !pattern.starts_with('^')) {
            bail!("{} reads nothing; fix: name topics, or a pattern that begins with ^", step.name);
        }
        let topics: Vec<&str> = step.topics.iter().map(String::as_str).collect();
        let (bootstrap, properties) = self.access(&step.on, step.login.as_ref(), &kind, &step.properties)?;
        let settings = ConsumeSettings {
            client_id: step.name.clone(),
            pattern: step.pattern.clone(),
            group: step.group.clone(),
            instance_id: step.instance_id.clone(),
            assign: step.assign,
            isolation: step.isolation.clone(),
            from: step.from.clone(),
            commit: step.commit.clone(),
            protocol: step.protocol.clone(),
            assignor: step.assignor.clone(),
            go_on: step.go_on,
            writes: step.writes.clone(),
            work_ms: step.work_ms,
            properties,
            ..ConsumeSettings::new(&bootstrap, &topics)
        };
        let client = Client::start(&kind, &step.name, &Settings::Consume(settings), self.folder()).await?;
        let state = Arc::<Mutex<ConsumerState>>::default();
        let (orders, received) = unbounded_channel();
        let task = tokio::spawn(listen(client, Arc::clone(&state), Arc::clone(&self.clock), received));
        self.consumers.insert(step.name.clone(), Consuming { state, orders, task });
        Ok(())
    }

    /// Waits until a consumer has done what a step names.
    pub(super) async fn await_consumer(&mut self, step: &AwaitConsumer) -> Result<()> {
        let consumer = self.consumer(&step.name)?;
        let start = consumer.state.lock().received;
        let holds = |state: &ConsumerState| {
            step.received.is_none_or(|count| state.received >= count)
                && step.more.is_none_or(|more| state.received >= start + more)
                && step.assigned.is_none_or(|count| state.assigned.len() == count)
                && step.assignments_max.is_none_or(|most| state.assignments() <= most)
                && step
                    .error
                    .as_ref()
                    .is_none_or(|text| state.errors().any(|(error, _)| error.contains(text)))
                && (!step.ended || state.ended)
        };
        let what = format!("{step:?}");
        let reached = wait::until(&what, Duration::from_secs(step.within_s), async || {
            let state = consumer.state.lock();
            if holds(&state) {
                return Ok(Some(()));
            }
            if state.ended {
                bail!("{} ended", step.name);
            }
            Ok(None)
        });
        reached.await.with_context(|| describe(&step.name, &consumer.state.lock()))
    }

    /// A consumer gets nothing for a while: no record, no fatal error, and it lives.
    pub(super) async fn expect_quiet(&mut self, step: &ExpectQuiet) -> Result<()> {
        let consumer = self.consumer(&step.consumer)?;
        let start = consumer.state.lock().received;
        // The claim is about a span of time: there is no event to wait for.
        Env::real().sleep(Duration::from_millis(step.for_ms)).await;
        let state = consumer.state.lock();
        let fatal = state.errors().find(|(_, fatal)| *fatal);
        if state.received > start || fatal.is_some() || state.ended {
            bail!(
                "not quiet: {} more records, {fatal:?}; {}",
                state.received - start,
                describe(&step.consumer, &state)
            );
        }
        Ok(())
    }

    /// A consumer leaves or dies.
    pub(super) async fn stop_consumer(&mut self, step: &StopConsumer) -> Result<()> {
        let consumer = self.consumer(&step.name)?;
        let order = if step.kill { Order::Kill } else { Order::Leave };
        // Refused when it has ended by itself, which is as good.
        let _ = consumer.orders.send(order);
        wait::until(&format!("the end of {}", step.name), LEAVE_MAX, async || {
            Ok(consumer.state.lock().ended.then_some(()))
        })
        .await
    }

    /// Consumers together got every record, and again only those that may repeat.
    pub(super) async fn expect_delivered(&mut self, step: &ExpectDelivered) -> Result<()> {
        let mut expected = BTreeSet::new();
        for name in &step.loads {
            let load = self.loads.get(name).with_context(|| format!("no load {name:?}"))?;
            let state = load.state.lock();
            let kept = state.sent.iter().filter(|(message, _)| !state.aborted.contains(&message.n));
            expected.extend(kept.filter_map(|(message, fate)| match fate {
                Fate::Acked { partition, .. } if step.renumbered => {
                    Some((name.clone(), *partition, message.n as i64))
                }
                Fate::Acked { partition, offset } => Some((message.topic.clone(), *partition, *offset)),
                _ => None,
            }));
        }
        let consumers: Result<Vec<&Consuming>> =
            step.consumers.iter().map(|name| self.consumer(name)).collect();
        let consumers = consumers?;
        // Each event is read once: a consumer cannot report while its state is locked, so repeated scans
        // would starve it.
        let mut events_read = vec![0; consumers.len()];
        let all =
            wait::until("every record to be delivered", Duration::from_secs(step.within_s), async || {
                for (consumer, read) in consumers.iter().zip(&mut events_read) {
                    let state = consumer.state.lock();
                    for (_, event) in &state.events[*read..] {
                        if let Event::Record(record) = event {
                            expected.remove(&place_of(record, step.renumbered));
                        }
                    }
                    *read = state.events.len();
                }
                Ok(expected.is_empty().then_some(()))
            });
        let described = || {
            let each = step.consumers.iter().zip(&consumers);
            let each: Vec<String> =
                each.map(|(name, consumer)| describe(name, &consumer.state.lock())).collect();
            each.join("; ")
        };
        all.await.with_context(|| {
            format!("{} missing, first {:?}; {}", expected.len(), expected.first(), described())
        })?;
        let errors = |consumer: &&Consuming| consumer.state.lock().errors().count();
        let errors: usize = consumers.iter().map(errors).sum();
        if step.errors_max.is_some_and(|most| errors > most) {
            bail!("{errors} errors; {}", described());
        }
        let mut log: Vec<Reported> = Vec::new();
        for (name, consumer) in step.consumers.iter().zip(&consumers) {
            let state = consumer.state.lock();
            log.extend(state.events.iter().map(|(number, event)| (*number, name.as_str(), event.clone())));
        }
        log.sort_by_key(|(number, ..)| *number);
        let (records, repeats) = if step.renumbered {
            check_repeats(&by_marks(&log), step.repeats, &step.evicted)?
        } else {
            check_repeats(&log, step.repeats, &step.evicted)?
        };
        if repeats > 0 {
            self.note(&format!("{repeats} repeats of {records} records"));
        }
        match &step.repeats_within {
            Some(file) => {
                let said = std::fs::read(self.folder().join(file)).with_context(|| file.clone())?;
                check_within(&log, &serde_json::from_slice(&said)?, step.renumbered)
            }
            None => Ok(()),
        }
    }
}

/// Records that were delivered again are among those that a verb has announced.
fn check_within(log: &[Reported], said: &Value, renumbered: bool) -> Result<()> {
    let moves = said.pointer("/outcome/moves").and_then(Value::as_array).context("it moved no group")?;
    let announced: Vec<Repeated> = moves
        .iter()
        .map(|one| serde_json::from_value::<Vec<Repeated>>(one["repeated"].clone()))
        .collect::<Result<Vec<_>, _>>()?
        .concat();
    let mut delivered = BTreeSet::new();
    for (_, name, event) in log {
        let Event::Record(record) = event else { continue };
        let place = (&record.topic, record.partition, record.offset);
        let is_announced = announced.iter().any(|at| {
            (&at.topic, at.partition) == (place.0, place.1) && (at.from..at.to).contains(&record.offset)
        });
        if !delivered.insert(place_of(record, renumbered)) && !is_announced {
            bail!("{place:?} was delivered again, to {name}, and is not in {announced:?}");
        }
    }
    Ok(())
}

type Place = (String, i32, i64);
/// What a consumer reported, with its number among the reports of all, and the consumer's name.
type Reported<'a> = (u64, &'a str, Event);

/// What a record is known by: its topic and offset, or its load and number.
fn place_of(record: &Record, renumbered: bool) -> Place {
    match renumbered.then(|| mark_of(record)) {
        Some(Ok((load, n))) => (load, record.partition, n as i64),
        _ => (record.topic.clone(), record.partition, record.offset),
    }
}

/// The same reports as if each load were a topic, with its numbers as offsets.
fn by_marks<'a>(log: &[Reported<'a>]) -> Vec<Reported<'a>> {
    let mut uncommitted: BTreeMap<&str, Vec<&Record>> = BTreeMap::new();
    let each = log.iter().map(|(number, name, event)| {
        let uncommitted = uncommitted.entry(name).or_default();
        let event = match event {
            Event::Record(record) => {
                uncommitted.push(record);
                let (topic, _, offset) = place_of(record, true);
                Event::Record(Record { topic, offset, ..record.clone() })
            }
            Event::Committed(offsets) => {
                let is_before = |record: &mut &Record| {
                    offsets.iter().any(|(topic, partition, next)| {
                        (topic, *partition) == (&record.topic, record.partition) && record.offset < *next
                    })
                };
                let committed = uncommitted.extract_if(.., is_before).map(|record| place_of(record, true));
                Event::Committed(committed.map(|(load, partition, n)| (load, partition, n + 1)).collect())
            }
            other => other.clone(),
        };
        (*number, *name, event)
    });
    each.collect()
}

/// Replays what consumers of one group reported: a record that comes again must be allowed to. Returns the
/// number of records, and of repeats.
fn check_repeats(log: &[Reported], allowed: Repeats, evicted: &[String]) -> Result<(usize, usize)> {
    let mut repeats = 0;
    let mut delivered: BTreeMap<Place, (u64, &str)> = BTreeMap::new();
    let mut committed: BTreeMap<(String, i32), i64> = BTreeMap::new();
    let mut last_assignment: BTreeMap<&str, u64> = BTreeMap::new();
    for (number, name, event) in log {
        match event {
            Event::Assigned(_) => {
                last_assignment.insert(name, *number);
            }
            Event::Committed(offsets) => {
                for (topic, partition, offset) in offsets {
                    let known = committed.entry((topic.clone(), *partition)).or_insert(0);
                    *known = (*known).max(*offset);
                }
            }
            Event::Record(record) => {
                let (topic, partition, offset) = (record.topic.clone(), record.partition, record.offset);
                let was_committed =
                    committed.get(&(topic.clone(), partition)).is_some_and(|next| offset < *next);
                let before = delivered.insert((topic.clone(), partition, offset), (*number, name));
                let again = before.is_some();
                repeats += usize::from(again);
                // After a new assignment, a consumer must begin at the committed offset.
                let has_old_assignment = |since: u64| last_assignment.get(name).is_some_and(|at| *at < since);
                let overlaps = evicted.iter().any(|one| one == name)
                    && before.is_some_and(|(at, first)| first != *name && has_old_assignment(at));
                let fault = match allowed {
                    Repeats::Any => false,
                    Repeats::None => again,
                    Repeats::Uncommitted => again && was_committed && !overlaps,
                };
                if fault {
                    let (first, to) = before.unwrap_or_default();
                    let is_between = |(at, _, event): &&Reported| {
                        (first..=*number).contains(at) && !matches!(event, Event::Record(_))
                    };
                    let between =
                        log.iter().filter(is_between).map(|(_, name, event)| format!("{name}: {event:?}"));
                    bail!(
                        "{topic}-{partition}@{offset} was delivered again (committed: {was_committed}), to {to} and to \
                         {name}; between: {}",
                        between.collect::<Vec<_>>().join("; ")
                    );
                }
            }
            _ => {}
        }
    }
    Ok((delivered.len(), repeats))
}

fn describe(name: &str, state: &ConsumerState) -> String {
    let errors: Vec<&str> = state.errors().map(|(message, _)| message).collect();
    let last = errors.iter().rev().take(3).rev().copied().collect::<Vec<_>>().join("; ");
    let (received, assigned, count) = (state.received, state.assigned.len(), errors.len());
    let event = state.events.iter().map(|(_, event)| event).rfind(|event| !matches!(event, Event::Record(_)));
    format!("{name}: {received} records, {assigned} partitions, {count} errors: {last}, last event {event:?}")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record(offset: i64) -> Event {
        Event::Record(Record {
            topic: "t".to_owned(),
            partition: 0,
            offset,
            timestamp_ms: 0,
            timestamp_type: 0,
            key: None,
            value: None,
            headers: Vec::new(),
        })
    }

    fn check(events: &[Event], allowed: Repeats) -> bool {
        let log: Vec<Reported> =
            events.iter().cloned().enumerate().map(|(n, e)| (n as u64, "one", e)).collect();
        check_repeats(&log, allowed, &[]).is_ok()
    }

    #[test]
    fn an_evicted_consumer_may_repeat_its_successor_only_under_its_old_assignment() {
        let assigned = Event::Assigned(vec![("t".to_owned(), 0)]);
        let commit = Event::Committed(vec![("t".to_owned(), 0, 1)]);
        let passes = |assigned_at: u64, evicted: &[String]| {
            let mut log = vec![(1, "new", record(0)), (2, "new", commit.clone()), (4, "old", record(0))];
            log.push((assigned_at, "old", assigned.clone()));
            log.sort_by_key(|(number, ..)| *number);
            check_repeats(&log, Repeats::Uncommitted, evicted).is_ok()
        };
        assert!(passes(0, &["old".to_owned()]));
        assert!(!passes(3, &["old".to_owned()]));
        assert!(!passes(0, &[]));
    }

    #[test]
    fn a_repeat_is_a_fault_only_after_its_commit() {
        let commit = |offset| Event::Committed(vec![("t".to_owned(), 0, offset)]);
        let uncommitted = [record(0), commit(1), record(1), record(1)];
        assert!(check(&uncommitted, Repeats::Uncommitted) && !check(&uncommitted, Repeats::None));
        let committed = [record(0), commit(1), record(0)];
        assert!(!check(&committed, Repeats::Uncommitted) && check(&committed, Repeats::Any));
    }
}
