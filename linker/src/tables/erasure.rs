//! Erasure requests: they are journaled as pseudonyms, executed in batches, and their result is signed.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use towpath_linker_base::state::tables::{ErasedKey, TableChange, TableRecord};
use towpath_plans::evidence::{Actor, PseudonymKind, TableErasure, TableEvent};
use towpath_plans::gates::Verdict;
use towpath_plans::table::KEY;
use towpath_tables::erasure::{self, Erasures, Request, Search};
use towpath_tables::{Error, Result, State};

use super::connections::rules;
use super::{ManagedTable, findings, verdict};

/// Bounds the entries of the journal and of the evidence.
const KEYS_PER_ENTRY: usize = 2_000;

impl ManagedTable {
    /// Each key comes with the timestamp up to which its records are erased. Tombstones have no actor.
    pub(super) async fn request_erasure(&self, keys: Vec<(Bytes, i64)>, actor: Option<Actor>) -> Result<()> {
        let (ledger, rules) = (self.ledger().await?, rules(&self.record()?.file)?);
        // An operator's request also covers all existing rows, whatever their timestamps, so a tombstone must
        // not replace it.
        let (state, suffix) = match actor {
            Some(_) => (self.committed_state().await?, ""),
            None => (None, "/tombstone"),
        };
        for keys in keys.chunks(KEYS_PER_ENTRY) {
            let (mut new, mut named, record) =
                (BTreeMap::<String, ErasedKey>::new(), Vec::new(), self.unless_removed()?);
            for (key, until_ms) in keys {
                let request = match actor {
                    Some(_) => Request::new(&record.secret, &rules, state.as_ref(), key, *until_ms),
                    None => Request::of_tombstone(&record.secret, &rules, key, *until_ms),
                };
                let pseudonym = request.pseudonym.clone() + suffix;
                // A round that is repeated reads its tombstones again.
                let known =
                    new.get(&pseudonym).or(record.erasures.keys.get(&pseudonym).filter(|_| actor.is_none()));
                if known.is_none_or(|known| known.until_ms < *until_ms) {
                    new.insert(
                        pseudonym,
                        ErasedKey { request: serde_json::to_string(&request)?, until_ms: *until_ms },
                    );
                    named.push(ledger.pseudonym(PseudonymKind::Key, key));
                }
            }
            // The journal would otherwise have to copy all earlier requests.
            drop(record);
            if !new.is_empty() {
                self.journal(TableChange::ErasureRequested { at_ms: self.context.env.now_ms(), keys: new })
                    .await?;
                let request = self.record()?.erasures.requests;
                self.sign(actor.clone(), TableEvent::ErasureRequested { request, keys: named }).await?;
            }
        }
        Ok(())
    }

    /// Rejects a key that cannot be a value of the table's `erase.column`.
    pub(super) async fn fit_to_column(&self, keys: Vec<Bytes>) -> Result<Vec<Bytes>> {
        let file = self.record()?.file;
        if keys.is_empty() || file.erase.column == KEY {
            return Ok(keys);
        }
        // A request is recorded even while the catalog is down. The search then reports a key of another
        // form.
        match self.load().await {
            Ok(table) => erasure::fit_to_column(&table, &rules(&file)?, keys).await,
            Err(_) => Ok(keys),
        }
    }

    /// `None` if the catalog does not have the table.
    async fn committed_state(&self) -> Result<Option<State>> {
        if let Some(status) = &self.observed.lock().committed {
            return Ok(Some(status.state.clone()));
        }
        let loaded = self.context.connections.catalog(&self.record()?.file.catalog)?.load(&self.name).await?;
        loaded.map(|table| Ok(table.status()?.state)).transpose()
    }

    pub(super) fn all_erasures(&self) -> Result<Erasures> {
        self.with_key_schemas(self.cached_erasures()?)
    }

    fn with_key_schemas(&self, erasures: Erasures) -> Result<Erasures> {
        let file = self.record()?.file;
        Ok(erasures
            .with_key_schemas(Box::new(self.schemas(&file.cluster, &file.topic).for_keys_of(&file.topic))))
    }

    fn cached_erasures(&self) -> Result<Erasures> {
        let (record, mut cached) = (self.record()?, self.erasures.lock());
        if let Some((_, all)) = cached.as_ref().filter(|(requests, _)| *requests == record.erasures.requests)
        {
            return Ok(all.clone());
        }
        Ok(cached.insert((record.erasures.requests, erasures(&record, |_| true)?)).1.clone())
    }

    /// Executes the pending requests, if there are any. The caller has locked `scanning`.
    pub(super) async fn erase(&self, actor: Option<Actor>) -> Result<Option<TableErasure>> {
        let mut turn = self.turn().await;
        let writer = turn.writer().await?;
        let record = self.record()?;
        let (request, keys) = (record.erasures.requests, record.erasures.pending.len() as u64);
        if keys == 0 {
            return Ok(None);
        }
        let due = erasures(&record, |pseudonym| record.erasures.pending.contains_key(pseudonym))?;
        // A failed attempt has already removed the rows of its keys, which are still pending.
        let failed = record.erasures.last.as_ref().filter(|last| last.verdict == Verdict::Fail);
        let matched_before = failed.map_or(0, |last| last.keys.saturating_sub(last.unmatched_keys));
        drop(record);
        let erased = erasure::erase(writer, &self.with_key_schemas(due)?).await?;
        let unmatched_keys = erased.search.unmatched_keys.min(keys.saturating_sub(matched_before));
        let result = TableErasure {
            request,
            keys,
            unmatched_keys,
            rows_removed: erased.rows_removed,
            ..self.found(erased.search)
        };
        self.sign(actor, TableEvent::Erased(result.clone())).await?;
        self.journal(TableChange::Erased(result.clone())).await?;
        Ok(Some(result))
    }

    pub(super) async fn erase_due(&self) -> Result<()> {
        self.erase(None).await?.as_ref().map_or(Ok(()), check_finished)
    }

    /// Searches every object of the table for a key; `None` if the catalog does not have the table.
    pub async fn search(self: &Arc<Self>, key: &[u8]) -> Result<Option<TableErasure>> {
        let (this, TableRecord { file, secret, .. }) = (self.clone(), self.record()?);
        if self.context.connections.catalog(&file.catalog)?.load(&self.name).await?.is_none() {
            return Ok(None);
        }
        let rules = rules(&file)?;
        let keys = Erasures::new(secret, &[Request::new(&secret, &rules, None, key, i64::MAX)]);
        let keys = self.with_key_schemas(keys)?;
        let search = async move {
            let _locks = (this.scanning.lock().await, this.permits.scans.acquire().await);
            Ok(Some(this.found(erasure::search(&this.load().await?, &rules, &keys).await?)))
        };
        self.context.isolated(Box::pin(search)).await
    }

    fn found(&self, search: Search) -> TableErasure {
        TableErasure {
            verdict: verdict(search.verdict),
            at_ms: self.context.env.now_ms(),
            request: 0,
            keys: 1,
            rows_removed: 0,
            unmatched_keys: search.unmatched_keys,
            searched: search.searched,
            rows_without_column: Some(search.rows_without_column),
            unchecked: search.unchecked,
            objects: search.objects,
            matches: search.matches,
            newer_rows: search.newer_rows,
            mentions: search.mentions,
            findings: findings(search.findings),
        }
    }
}

/// The requests of a failed erasure stay pending, so its job must back off and raise an alarm.
pub(super) fn check_finished(erasure: &TableErasure) -> Result<()> {
    match (erasure.verdict, erasure.findings.first()) {
        (Verdict::Fail, Some(cause)) => Err(Error::rejected(&cause.message, &cause.fix)),
        (Verdict::Fail, None) => {
            Err(Error::rejected(erasure.to_string(), "run `towpath table erase` with --now"))
        }
        _ => Ok(()),
    }
}

fn erasures(record: &TableRecord, is_wanted: impl Fn(&str) -> bool) -> Result<Erasures> {
    let wanted = record.erasures.keys.iter().filter(|(pseudonym, _)| is_wanted(pseudonym));
    let requests: serde_json::Result<Vec<Request>> =
        wanted.map(|(_, key)| serde_json::from_str(&key.request)).collect();
    Ok(Erasures::new(record.secret, &requests?))
}
