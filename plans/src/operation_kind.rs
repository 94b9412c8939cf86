//! The kinds of operations. The API and the evidence call them `verb`.

use std::fmt;

use serde::{Deserialize, Serialize};

use self::OperationKind::*;
use crate::transition::MoveKind;

/// The command that an operation runs. Its name is the variant in kebab case.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum OperationKind {
    Link,
    Pause,
    Resume,
    Diff,
    StraysCopy,
    Cutover,
    Rollback,
    Migrate,
    Complete,
    Cancel,
    FenceRelease,
    ConnectorsCutover,
    ConnectorsRollback,
    DrillReplay,
    DrillBurst,
    DrillRollback,
    DrillRecovery,
    ErasureCheck,
    Cost,
    Attest,
    TableApply,
    TableDiff,
    TableMove,
    TableErase,
    TablePause,
    TableResume,
    TableRemove,
    /// A kind that only another version knows.
    #[serde(untagged)]
    Other(String),
}

impl OperationKind {
    pub fn is_move(&self) -> bool {
        matches!(self, Cutover | Rollback)
    }

    pub fn is_drill(&self) -> bool {
        matches!(self, DrillReplay | DrillBurst | DrillRollback | DrillRecovery)
    }

    pub fn is_of_table(&self) -> bool {
        matches!(
            self,
            TableApply | TableDiff | TableMove | TableErase | TablePause | TableResume | TableRemove
        )
    }

    /// Whether it shows that somebody needs the rollback window.
    pub fn rolls_back(&self) -> bool {
        matches!(self, Rollback | ConnectorsRollback | DrillRollback)
    }

    /// Whether a migration must begin no move while it runs.
    pub fn opposes_migration(&self) -> bool {
        self.rolls_back() || self.is_drill()
    }
}

impl From<MoveKind> for OperationKind {
    fn from(kind: MoveKind) -> OperationKind {
        match kind {
            MoveKind::Cutover => Cutover,
            MoveKind::Rollback => Rollback,
        }
    }
}

impl From<&str> for OperationKind {
    fn from(name: &str) -> OperationKind {
        serde_json::from_value(name.into()).unwrap_or_else(|_| Other(name.to_owned()))
    }
}

impl fmt::Display for OperationKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(serde_json::to_value(self).unwrap_or_default().as_str().unwrap_or_default())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_name_survives_a_round_trip() {
        for (name, kind) in [("strays-copy", StraysCopy), ("cost", Cost), ("later", Other("later".into()))] {
            assert_eq!((OperationKind::from(name), kind.to_string()), (kind, name.to_owned()));
        }
    }
}
