//! Reads the journal up to its end, where a service can take it over.

use std::collections::HashSet;
use std::sync::Arc;

use object_store::ObjectStore;
use towpath_env::Env;
use towpath_shared_log::{Appended, LogError, SharedLog};

use super::journal::{PREFIX, Stamped, read, write};
use super::{Entry, Recorded};
use crate::error::LinkerError;

/// What was read of the journal so far.
pub(super) struct Replay {
    pub(super) log: SharedLog,
    pub(super) env: Env,
    /// Nonce under which this process would write.
    pub(super) instance: String,
    /// Index of the next entry.
    pub(super) next: u64,
    pub(super) recorded: Recorded,
    /// The writer of the last entry that was read. `None` if the journal is empty or ends with a checkpoint.
    pub(super) owner: Option<Owner>,
    /// The nonces of all processes whose entries were read.
    pub(super) writers: HashSet<String>,
}

/// The current or a former owner of the journal.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Owner {
    /// Nonce of its process.
    pub(super) instance: String,
    /// The service's description. Empty if its first entry was not read.
    pub(super) who: String,
    /// Whether its first entry says that it renews the lease.
    pub(super) renews_lease: bool,
}

impl Replay {
    /// Reads everything that the journal has now.
    ///
    /// # Errors
    /// The store fails, or an entry cannot be parsed.
    pub(super) async fn open(store: Arc<dyn ObjectStore>, env: Env) -> Result<Replay, LinkerError> {
        let replay = Replay::of_log(SharedLog::open(store, PREFIX, env.clone()).await?, env).await?;
        replay.log.check_no_hole(replay.next).await?;
        Ok(replay)
    }

    /// Reads up to the first missing entry.
    pub(super) async fn of_log(log: SharedLog, env: Env) -> Result<Replay, LinkerError> {
        let instance = env.uuid().to_string();
        let mut replay = Replay {
            log,
            env,
            instance,
            next: 0,
            recorded: Recorded::default(),
            owner: None,
            writers: HashSet::new(),
        };
        replay.load_checkpoint().await?;
        replay.catch_up().await?;
        Ok(replay)
    }

    /// Reads the entries that were added since the last read. If there are none, this takes one request.
    ///
    /// # Errors
    /// As [`Replay::open`].
    pub(super) async fn catch_up(&mut self) -> Result<(), LinkerError> {
        loop {
            let entries = match self.log.read_from(self.next).await {
                Ok(entries) if entries.is_empty() => return Ok(()),
                Ok(entries) => entries,
                Err(LogError::Trimmed { .. }) => {
                    self.load_checkpoint().await?;
                    continue;
                }
                Err(error) => return Err(error.into()),
            };
            for (index, payload) in entries {
                self.apply(read(index, &payload)?);
                self.next = index + 1;
            }
        }
    }

    /// Takes the journal over as `who`, unless it has an entry that was not read yet.
    ///
    /// # Errors
    /// The store fails.
    pub(super) async fn claim(&mut self, who: &str) -> Result<bool, LinkerError> {
        let opened = Entry::Opened { at_ms: self.env.now_ms(), who: who.to_owned(), renews_lease: true };
        match self.log.append_at(self.next, write(&self.instance, &opened)).await? {
            Appended::Written => {
                self.next += 1;
                Ok(true)
            }
            Appended::Taken => Ok(false),
        }
    }

    async fn load_checkpoint(&mut self) -> Result<(), LinkerError> {
        if let Some((upto, body)) = self.log.latest_checkpoint().await? {
            self.recorded = read(upto, &body)?;
            self.next = upto;
            self.owner = None;
        }
        Ok(())
    }

    fn apply(&mut self, Stamped { by, entry }: Stamped) {
        if !self.writers.contains(&by) {
            self.writers.insert(by.clone());
        }
        match &entry {
            Entry::Opened { who, renews_lease, .. } => {
                self.owner = Some(Owner { instance: by, who: who.clone(), renews_lease: *renews_lease });
            }
            _ if self.owner.as_ref().is_some_and(|owner| owner.instance == by) => {}
            _ => self.owner = Some(Owner { instance: by, ..Owner::default() }),
        }
        self.recorded.apply(&entry);
    }
}
