//! Which records each side keeps: the retention that a topic's owner intends, and the deletions that the link repeats.

pub(crate) mod broker_defaults;
mod delays;
mod deletions;
mod intent;
mod purge_evidence;
pub(crate) mod purges;
pub(crate) mod retained;

use std::sync::Arc;

use towpath_linker_base::evidence::Ledger;
use towpath_linker_base::state::journal::Journal;
use towpath_linker_mirror::Mirror;

use self::delays::Deletions;
use self::purge_evidence::PurgeEvidence;
use self::purges::Purges;
use super::context::SyncContext;

/// Decides which of the active side's deletions a link repeats on the other side, and when.
pub(crate) struct Retention {
    mirror: Arc<Mirror>,
    context: Arc<SyncContext>,
    deletions: Deletions,
    purges: Purges,
    purge_evidence: PurgeEvidence,
}

impl Retention {
    pub fn new(context: Arc<SyncContext>) -> Retention {
        Retention {
            mirror: context.mirror.clone(),
            context,
            deletions: Deletions::default(),
            purges: Purges::default(),
            purge_evidence: PurgeEvidence::default(),
        }
    }

    pub fn with_journal(mut self, journal: Journal, ledger: Ledger) -> Retention {
        self.purge_evidence.ledger = Some(ledger);
        self.deletions.journal = Some(journal);
        self
    }
}
