//! Distributes an application's tasks over its held instances, as standby tasks.
//!
//! A task stays with the instance that has its state, as far as the balance allows. Other tasks are assigned
//! round-robin in the order of process IDs. The default assignor of Kafka Streams does the same, so it
//! usually activates each task where its state is.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::{StreamThread, Task, passive_assignment};
use crate::consumer::Subscription;

struct Member<'a> {
    id: &'a str,
    thread: StreamThread,
    subscription: Subscription,
    tasks: Vec<&'a Task>,
}

impl Member<'_> {
    /// A thread closes its active tasks before it gets standby tasks: converting one leaves a stale cache in
    /// older versions (KAFKA-14172). A thread with another topology would fail on a task that it does not
    /// know.
    fn accepts(&self, task: &Task) -> bool {
        let Subscription { topics, owned } = &self.subscription;
        owned.is_empty() && task.topics.iter().all(|topic| topics.contains(topic))
    }
}

#[derive(Default)]
struct Instance {
    threads: usize,
    tasks: usize,
    /// Its tasks of the subtopology that is being distributed.
    of_subtopology: usize,
}

/// The assignment of each member whose subscription is that of a stream thread, by member ID. `tasks` are
/// sorted.
pub fn standby_assignments<'a>(
    subscriptions: impl IntoIterator<Item = (&'a str, Bytes)>,
    tasks: &'a [Task],
) -> BTreeMap<String, Bytes> {
    let read = |(id, bytes)| {
        let (thread, subscription) = (StreamThread::read(&bytes)?, Subscription::read(&bytes)?);
        Some(Member { id, thread, subscription, tasks: Vec::new() })
    };
    let mut members: Vec<Member<'_>> = subscriptions.into_iter().filter_map(read).collect();
    members.sort_by_key(|member| (member.thread.process, member.id));
    let mut instances = BTreeMap::<_, Instance>::new();
    for member in &members {
        let has_topics = !member.subscription.topics.is_empty();
        instances.entry(member.thread.process).or_default().threads += usize::from(has_topics);
    }
    let threads: usize = instances.values().map(|instance| instance.threads).sum();
    for subtopology in tasks.chunk_by(|a, b| a.id.subtopology == b.id.subtopology) {
        instances.values_mut().for_each(|instance| instance.of_subtopology = 0);
        let mut unassigned: Vec<&Task> = subtopology.iter().collect();
        for requires_state in [true, false] {
            unassigned.retain(|task| {
                // Every member's process is in `instances`.
                let instance = |member: &Member<'_>| &instances[&member.thread.process];
                let is_full = |it: &Instance| it.of_subtopology * threads >= subtopology.len() * it.threads;
                let state = |member: &Member<'_>| member.thread.offset_sums.get(&task.id).copied();
                let candidates = members.iter_mut().filter(|member| member.accepts(task));
                let chosen = if requires_state {
                    candidates
                        .filter(|member| state(member).is_some() && !is_full(instance(member)))
                        .max_by_key(|member| state(member))
                } else {
                    candidates.min_by_key(|member| {
                        let it = instance(member);
                        (is_full(it), it.of_subtopology, it.tasks, member.thread.process, member.tasks.len())
                    })
                };
                let Some(member) = chosen else { return true };
                member.tasks.push(task);
                let instance = instances.entry(member.thread.process).or_default();
                instance.tasks += 1;
                instance.of_subtopology += 1;
                false
            });
        }
    }
    let assignment = |mut member: Member<'_>| {
        member.tasks.sort_unstable();
        (member.id.to_owned(), passive_assignment(member.thread.version, &member.tasks))
    };
    members.into_iter().map(assignment).collect()
}
