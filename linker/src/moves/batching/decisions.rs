//! Batches the journal writes of a family's groups. A write of many decisions takes no longer than a write of
//! one, so concurrent decisions become one entry.

use tokio::sync::Mutex;
use towpath_linker_base::error::LinkerError;
use towpath_linker_base::state::Entry;
use towpath_linker_base::state::journal::Journal;
use towpath_shared_log::Queue;

pub struct Decisions {
    journal: Journal,
    queue: Queue<Entry>,
    writing: Mutex<()>,
}

impl Decisions {
    pub fn new(journal: Journal) -> Decisions {
        Decisions { journal, queue: Queue::default(), writing: Mutex::new(()) }
    }

    /// Writes an entry together with all other queued entries. The entry is durable when this returns.
    ///
    /// # Errors
    /// As [`Journal::append`]. Either all of the entries were written, or none.
    pub async fn append(&self, entry: Entry) -> Result<(), LinkerError> {
        let own = self.queue.join(entry);
        let _writing = self.writing.lock().await;
        if own.is_written() {
            return Ok(());
        }
        let all = self.queue.waiting();
        let entry = match all.as_slice() {
            [_] => own.item.clone(),
            all => Entry::Together(all.iter().map(|one| one.item.clone()).collect()),
        };
        self.journal.append(entry).await?;
        self.queue.written(&all);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::time::Duration;

    use futures::future::join_all;
    use object_store::ObjectStore;
    use object_store::memory::InMemory;
    use towpath_env::Env;
    use towpath_linker_base::state::Linked;
    use towpath_plans::Plan;
    use towpath_plans::transition::GroupMove;
    use towpath_shared_log::fault::{Faults, FaultyStore};

    use super::*;

    /// A single entry gets its own journal slot, as in version 0.1.0.
    #[tokio::test(start_paused = true)]
    async fn decisions_of_one_moment_take_one_slot_and_continue_a_journal_with_one_in_each() {
        let delays = Faults { delay_max: Duration::from_millis(50), ..Faults::NONE };
        let faulty = FaultyStore::new(Arc::new(InMemory::new()), Env::seeded(3, 0), delays);
        let store: Arc<dyn ObjectStore> = faulty.clone();
        let journal = Journal::open(store.clone(), Env::seeded(1, 0), "one").await.unwrap();
        let linked = Linked::of(Plan::new("views", "legacy", "towpath"));
        journal.append(Entry::Linked(Box::new(linked))).await.unwrap();
        let decisions = Decisions::new(journal.clone());
        let group = |number| Entry::Group(Box::new(GroupMove::new("views", format!("g{number}"), 5)));
        decisions.append(group(0)).await.unwrap();
        let before = faulty.requests().puts;
        let all = join_all((1..=100).map(|number| decisions.append(group(number)))).await;
        assert!(all.iter().all(Result::is_ok));
        assert_eq!(faulty.requests().puts - before, 2, "the first one goes alone");
        let again = Journal::open(store, Env::seeded(2, 0), "two").await.unwrap().recorded();
        assert_eq!(again, journal.recorded());
        assert_eq!(again.families["views"].groups.len(), 101);
    }
}
