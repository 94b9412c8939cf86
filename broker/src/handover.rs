//! Buffers produce requests while the producers of a link's topics change the cluster that they write to, so
//! that they see no error.
//!
//! Each Produce request for such a topic passes the topic's gate. [`Handover::hold`] closes the gate of a
//! single broker, and in a cluster a gate is closed while the image has a hold for its topic. An opened gate
//! resumes its requests in arrival order, before any new one.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{oneshot, watch};
use towpath_env::Env;

use crate::metadata::entry::ProducersHeld;
use crate::metadata::{Entry, Metadata};

/// How often a broker checks whether a hold of the cluster has timed out.
const EXPIRY_POLL: Duration = Duration::from_millis(250);

/// The gates of all topics that links write, or write back.
pub struct Handover {
    /// An operation of a link keeps this lock until it has taken effect.
    pub operations: tokio::sync::Mutex<()>,
    env: Env,
    gates: Mutex<HashMap<String, Gate>>,
    /// Only in a cluster.
    metadata: Option<Metadata>,
}

#[derive(Default)]
struct Gate {
    /// How many admitted requests are still in flight.
    passing: watch::Sender<usize>,
    pause: Option<Pause>,
    /// The buffered requests, in arrival order.
    waiting: Vec<Box<dyn FnOnce(Passing) + Send>>,
}

impl Gate {
    fn resume(&mut self) {
        for append in std::mem::take(&mut self.waiting) {
            append(Passing::counted_by(&self.passing));
        }
    }
}

/// The state of a closed gate on a single broker.
struct Pause {
    /// The link's attempt.
    attempt: u64,
    /// When the pause times out, on the monotonic clock.
    until: Duration,
    /// The route is being changed, so the pause does not time out.
    is_moving: bool,
}

/// Counts an admitted request as in flight until this guard is dropped.
pub struct Passing(watch::Sender<usize>);

impl Passing {
    pub fn counted_by(counter: &watch::Sender<usize>) -> Passing {
        counter.send_modify(|count| *count += 1);
        Passing(counter.clone())
    }
}

impl Drop for Passing {
    fn drop(&mut self) {
        self.0.send_modify(|count| *count -= 1);
    }
}

/// The result of [`Handover::admit`].
pub enum Admitted<T> {
    /// The gate was open.
    Now(T),
    /// The request is buffered. The channel closes if the request is dropped.
    Later(oneshot::Receiver<T>),
}

impl Handover {
    /// Every gate is open.
    pub fn new(env: Env, metadata: Option<Metadata>) -> Handover {
        Handover { operations: Default::default(), env, gates: Mutex::default(), metadata }
    }

    fn is_held_in_cluster(&self, topic: &str) -> bool {
        self.metadata
            .as_ref()
            .is_some_and(|metadata| metadata.image().holds().any(|(_, hold)| hold.topics.contains(topic)))
    }

    /// Calls `append` when the gate of `topic` is open: now, or after the requests that are already buffered.
    pub fn admit<T: Send + 'static>(
        &self,
        topic: &str,
        append: impl FnOnce(Passing) -> T + Send + 'static,
    ) -> Admitted<T> {
        let passing = {
            let mut gates = self.gates.lock();
            let gate = gates.entry(topic.to_owned()).or_default();
            // The image is read under the lock, so `is_settled` counts every request that has missed a hold.
            if gate.pause.is_some() || self.is_held_in_cluster(topic) {
                let (sender, receiver) = oneshot::channel();
                gate.waiting.push(Box::new(move |passing| {
                    // A producer that no longer waits for the response retries the request.
                    if !sender.is_closed() {
                        let _ = sender.send(append(passing));
                    }
                }));
                return Admitted::Later(receiver);
            }
            gate.resume();
            Passing::counted_by(&gate.passing)
        };
        Admitted::Now(append(passing))
    }

    /// Closes the gates of these topics for `limit`.
    pub fn hold(&self, topics: &[String], attempt: u64, limit: Duration) {
        let (until, mut gates) = (self.env.elapsed() + limit, self.gates.lock());
        for topic in topics {
            gates.entry(topic.clone()).or_default().pause = Some(Pause { attempt, until, is_moving: false });
        }
    }

    /// Whether every request that has passed these gates is appended, or has its response from the source.
    pub fn is_settled(&self, topics: &[String]) -> bool {
        let gates = self.gates.lock();
        topics.iter().filter_map(|topic| gates.get(topic)).all(|gate| *gate.passing.borrow() == 0)
    }

    /// In a cluster: resumes the requests whose hold has ended, and ends the holds that have timed out.
    pub async fn follow_holds(self: Arc<Self>) {
        let Some(metadata) = &self.metadata else { return };
        let (mut changes, mut seen_at) = (metadata.changes(), HashMap::new());
        loop {
            self.release_all();
            let (image, now) = (metadata.image(), self.env.elapsed());
            seen_at.retain(|id, _| image.holds().any(|(_, hold)| hold.id == *id));
            for (link, hold) in image.holds() {
                let until = *seen_at.entry(hold.id).or_insert(now) + Duration::from_millis(hold.for_ms);
                let end = ProducersHeld { link: link.clone(), hold: None, expected: Some(hold.id) };
                if until <= now && metadata.propose(Entry::ProducersHeld(end)).await.is_ok() {
                    tracing::warn!(
                        link,
                        "the producer pause timed out; producers continue on their previous cluster"
                    );
                }
            }
            drop(image);
            tokio::select! {
                biased;
                _ = changes.changed() => {}
                () = self.env.sleep(EXPIRY_POLL), if !seen_at.is_empty() => {}
            }
        }
    }

    /// Opens the gates that `attempt` has closed, when the pause times out.
    pub async fn expire(&self, topics: &[String], attempt: u64) {
        loop {
            let now = self.env.elapsed();
            let (mut over, mut next) = (Vec::new(), None);
            for topic in topics {
                let gates = self.gates.lock();
                let pause = gates.get(topic).and_then(|gate| gate.pause.as_ref());
                match pause.filter(|pause| pause.attempt == attempt && !pause.is_moving) {
                    Some(pause) if pause.until <= now => over.push(topic.clone()),
                    Some(pause) => next = next.max(Some(pause.until)),
                    None => {}
                }
            }
            if !over.is_empty() {
                tracing::warn!(
                    topics = over.join(", "),
                    "the producer pause timed out; producers continue on their previous cluster"
                );
                self.release(&over);
            }
            let Some(next) = next else { return };
            self.env.sleep(next.saturating_sub(now)).await;
        }
    }

    /// Whether all gates have been closed since the hold of this attempt. Then they stay closed until
    /// [`Handover::release`].
    pub fn keep(&self, topics: &[String], attempt: u64) -> bool {
        let mut gates = self.gates.lock();
        let is_held = |topic: &String| {
            gates
                .get(topic)
                .and_then(|gate| gate.pause.as_ref())
                .is_some_and(|pause| pause.attempt == attempt)
        };
        let all = topics.iter().all(is_held);
        for topic in topics.iter().filter(|_| all) {
            if let Some(pause) = gates.get_mut(topic).and_then(|gate| gate.pause.as_mut()) {
                pause.is_moving = true;
            }
        }
        all
    }

    /// Opens the gates. The buffered requests resume before any new request.
    pub fn release(&self, topics: &[String]) {
        let mut gates = self.gates.lock();
        for topic in topics {
            let Some(gate) = gates.get_mut(topic) else { continue };
            gate.pause = None;
            if !self.is_held_in_cluster(topic) {
                gate.resume();
            }
        }
    }

    /// Opens every gate but those whose route is being changed, or which the cluster holds.
    pub fn release_all(&self) {
        let moving = |gate: &Gate| gate.pause.as_ref().is_some_and(|pause| pause.is_moving);
        let gates = self.gates.lock();
        let topics: Vec<String> = gates
            .iter()
            .filter(|(_, gate)| !moving(gate) && (gate.pause.is_some() || !gate.waiting.is_empty()))
            .map(|(topic, _)| topic.clone())
            .collect();
        drop(gates);
        self.release(&topics);
    }

    /// Whether the producers of this topic wait.
    pub fn is_held(&self, topic: &str) -> bool {
        self.gates.lock().get(topic).is_some_and(|gate| gate.pause.is_some())
            || self.is_held_in_cluster(topic)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn handover() -> (Handover, Vec<String>, Arc<Mutex<Vec<u32>>>) {
        (Handover::new(Env::seeded(1, 0), None), vec!["views".to_owned()], Arc::default())
    }

    fn send(handover: &Handover, log: &Arc<Mutex<Vec<u32>>>, number: u32) -> Admitted<u32> {
        let log = Arc::clone(log);
        handover.admit("views", move |_| {
            log.lock().push(number);
            number
        })
    }

    #[tokio::test(start_paused = true)]
    async fn buffered_requests_resume_in_order_unless_they_were_dropped() {
        let (handover, topics, log) = handover();
        assert!(matches!(send(&handover, &log, 1), Admitted::Now(1)));
        handover.hold(&topics, 7, Duration::from_secs(5));
        let Admitted::Later(second) = send(&handover, &log, 2) else { panic!("the gate is open") };
        drop(send(&handover, &log, 3));
        let _fourth = send(&handover, &log, 4);
        assert!(handover.is_held("views") && !handover.is_held("carts"));
        assert!(!handover.keep(&topics, 6) && handover.keep(&topics, 7));
        // The route is being changed, so the pause does not time out.
        handover.expire(&topics, 7).await;
        assert_eq!(*log.lock(), [1]);
        handover.release(&topics);
        assert_eq!((second.await, &*log.lock()), (Ok(2), &vec![1, 2, 4]));
        assert!(matches!(send(&handover, &log, 5), Admitted::Now(5)));
    }

    #[tokio::test(start_paused = true)]
    async fn a_gate_is_not_settled_while_a_request_is_in_flight() {
        let (handover, topics, _) = handover();
        let Admitted::Now(in_flight) = handover.admit("views", |passing| passing) else { panic!() };
        handover.hold(&topics, 1, Duration::from_secs(5));
        assert!(!handover.is_settled(&topics));
        drop(in_flight);
        assert!(handover.is_settled(&topics));
    }

    #[tokio::test(start_paused = true)]
    async fn producers_resume_when_the_pause_times_out() {
        let (handover, topics, log) = handover();
        handover.hold(&topics, 1, Duration::from_secs(5));
        let _waits = send(&handover, &log, 1);
        handover.expire(&topics, 1).await;
        assert_eq!(*log.lock(), [1]);
        assert!(!handover.keep(&topics, 1));
    }
}
