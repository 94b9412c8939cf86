//! Reads the evidence of a family that this service does not append to: cancelled, completed, or not running.

use std::sync::Arc;

use object_store::ObjectStore;
use towpath_env::Env;
use towpath_plans::evidence::{Line, Signer, export, header_line};
use towpath_shared_log::SharedLog;

use super::SOFTWARE;
use super::ledger::FOLDER;
use super::stream::{self, BundleStream};
use super::tail::Tail;
use crate::error::LinkerError;

/// Read-only access to a family's evidence chain.
pub struct Archive {
    log: SharedLog,
    family: String,
    env: Env,
}

impl Archive {
    /// The chain of `family` in the store.
    ///
    /// # Errors
    /// The store fails.
    pub async fn open(store: Arc<dyn ObjectStore>, family: &str, env: Env) -> Result<Archive, LinkerError> {
        let log = SharedLog::open(store, &format!("{FOLDER}/{family}"), env.clone()).await?;
        Ok(Archive { log, family: family.to_owned(), env })
    }

    /// All lines of the chain.
    ///
    /// # Errors
    /// The store fails, or a line does not continue the chain; the error names it.
    pub async fn lines(&self) -> Result<Vec<Line>, LinkerError> {
        let mut lines = Vec::new();
        self.read(|read| lines.extend(read)).await?;
        Ok(lines)
    }

    /// Exports the chain as a bundle for an auditor. If one of `signers` has the chain's active key, it signs
    /// the end. Otherwise the entries after the last signature stay unsigned.
    ///
    /// # Errors
    /// As [`Archive::lines`].
    pub async fn bundle(&self, signers: &[&Signer]) -> Result<String, LinkerError> {
        let mut lines = Vec::new();
        let tail = self.read(|read| lines.extend(read)).await?;
        Ok(export(&self.family, SOFTWARE, self.env.now_ms(), &lines, active_signer(signers, &tail)))
    }

    /// As [`Archive::bundle`], without holding the chain in memory.
    pub async fn stream_bundle(&self, signers: &[&Signer]) -> Result<BundleStream, LinkerError> {
        let tail = self.read(drop).await?;
        let header = header_line(
            &self.family,
            SOFTWARE,
            self.env.now_ms(),
            tail.head(),
            active_signer(signers, &tail),
        );
        Ok(stream::bundle(header, self.log.clone(), tail.slots()))
    }

    /// Checks the chain, and passes the lines of each slot to `visit`.
    async fn read(&self, mut visit: impl FnMut(Vec<Line>)) -> Result<Tail, LinkerError> {
        let mut tail = Tail::new(&self.family);
        loop {
            let stored = self.log.read_from(tail.slots()).await?;
            if stored.is_empty() {
                return Ok(tail);
            }
            for (_, payload) in stored {
                let read = tail.parse(&payload)?;
                tail.take(&read)?;
                visit(read);
            }
        }
    }
}

fn active_signer<'a>(signers: &[&'a Signer], tail: &Tail) -> Option<&'a Signer> {
    signers.iter().find(|signer| tail.key() == Some(signer.public())).copied()
}
