//! The evidence of every family that was ever linked, whatever has become of it.

use std::collections::BTreeMap;
use std::sync::Arc;

use object_store::ObjectStore;
use parking_lot::Mutex;
use towpath_env::Env;
use towpath_linker_base::error::LinkerError;
use towpath_linker_base::evidence::{Archive, BundleStream, Ledger, LedgerSpec};
use towpath_linker_base::state::Linked;
use towpath_linker_base::state::journal::Journal;
use towpath_plans::Side;
use towpath_plans::evidence::{ClusterIdentity, Line, PublicKey, Signer};

use crate::family::Families;
use crate::handles::Handles;

/// Where a family's evidence is read from.
enum Source {
    /// This service extends it.
    Ledger(Ledger),
    /// It is only read.
    Archive(Archive),
}

/// Owns the signing keys and the open ledgers.
pub(crate) struct Evidence {
    env: Env,
    store: Arc<dyn ObjectStore>,
    journal: Journal,
    families: Families,
    signer: Arc<Signer>,
    former_signer: Option<Arc<Signer>>,
    /// A ledger outlives its link, so that a completed family can still be measured.
    ledgers: Mutex<BTreeMap<String, Ledger>>,
}

impl Evidence {
    pub(crate) fn new(
        shared: &Handles,
        signer: Arc<Signer>,
        former_signer: Option<Arc<Signer>>,
    ) -> Arc<Evidence> {
        Arc::new(Evidence {
            env: shared.env.clone(),
            store: shared.store.clone(),
            journal: shared.journal.clone(),
            families: shared.families.clone(),
            signer,
            former_signer,
            ledgers: Default::default(),
        })
    }

    /// The current evidence chain of a family.
    ///
    /// # Errors
    /// The family was never linked, the store fails, or the chain is broken; the error names the first
    /// invalid line.
    pub async fn evidence_lines(&self, family: &str) -> Result<Vec<Line>, LinkerError> {
        match self.evidence_of(family).await? {
            Source::Ledger(ledger) => ledger.lines().await,
            Source::Archive(archive) => archive.lines().await,
        }
    }

    /// The family's evidence as one bundle for an auditor.
    ///
    /// # Errors
    /// As [`Evidence::evidence_lines`].
    pub async fn evidence_bundle(&self, family: &str) -> Result<String, LinkerError> {
        match self.evidence_of(family).await? {
            Source::Ledger(ledger) => ledger.bundle().await,
            Source::Archive(archive) => archive.bundle(&self.signers()).await,
        }
    }

    /// As [`Evidence::evidence_bundle`], without holding the chain in memory.
    pub async fn stream_bundle(&self, family: &str) -> Result<BundleStream, LinkerError> {
        match self.evidence_of(family).await? {
            Source::Ledger(ledger) => ledger.stream_bundle().await,
            Source::Archive(archive) => archive.stream_bundle(&self.signers()).await,
        }
    }

    fn signers(&self) -> Vec<&Signer> {
        [&*self.signer].into_iter().chain(self.former_signer.as_deref()).collect()
    }

    /// Opens the family's evidence, and takes it over from the service that wrote it before.
    pub(crate) async fn ledger_of(&self, linked: &Linked) -> Result<Ledger, LinkerError> {
        let ledger = Ledger::open_as_owner_of(
            &self.journal,
            LedgerSpec {
                store: self.store.clone(),
                family: linked.stored_name(),
                clusters: identities(linked),
                signer: self.signer.clone(),
                former_signer: self.former_signer.clone(),
                ownership: self.journal.ownership().clone(),
                env: self.env.clone(),
            },
        )
        .await?;
        self.ledgers.lock().insert(linked.plan.family.clone(), ledger.clone());
        Ok(ledger)
    }

    /// The ledger that this service last opened for the family's latest migration.
    pub fn last_ledger(&self, family: &str) -> Option<Ledger> {
        let name = self.journal.with(|recorded| recorded.evidence_name(family))?;
        self.ledgers.lock().get(family).filter(|ledger| ledger.name() == name).cloned()
    }

    pub fn public_key(&self) -> PublicKey {
        self.signer.public()
    }

    async fn evidence_of(&self, family: &str) -> Result<Source, LinkerError> {
        match self.families.get(family) {
            Ok(running) => {
                // The diff writes equal ranges rarely, and a reader expects all of them.
                running.diff.try_write_evidence().await;
                Ok(Source::Ledger(running.link.ledger.clone()))
            }
            Err(not_running) => {
                let name = self.journal.with(|recorded| recorded.evidence_name(family)).ok_or(not_running)?;
                Ok(Source::Archive(Archive::open(self.store.clone(), &name, self.env.clone()).await?))
            }
        }
    }
}

/// Both clusters, as evidence names them: those that the plan was linked with.
fn identities(linked: &Linked) -> Vec<ClusterIdentity> {
    let identity = |side, name: &str, id: &str| ClusterIdentity {
        side,
        name: name.to_owned(),
        cluster_id: id.to_owned(),
    };
    vec![
        identity(Side::Source, &linked.plan.source, &linked.source_cluster_id),
        identity(Side::Target, &linked.plan.target, &linked.target_cluster_id),
    ]
}
