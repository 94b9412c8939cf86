//! What ends an alarm: a text for people, and the Towpath command in it as a value.

use std::fmt;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::gates::{Acceptance, shell_option, shell_word};
use crate::transition::MoveKind;

/// What an operator must do about an alarm.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Fix {
    /// The whole instruction, including the command.
    pub text: String,
    /// The Towpath command of the instruction; absent if the fix is applied outside Towpath. The text says
    /// what must be checked or done first.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub command: Option<FixCommand>,
}

/// A command of the CLI.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct FixCommand {
    /// The command, with the option that selects what it does.
    pub action: FixAction,
    /// The family, or the table of a table command.
    pub name: String,
    /// The value of `--group`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub group: Option<String>,
    /// Whether the command has `--when-ready`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub when_ready: bool,
    /// The values of `--accept`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schema(value_type = Vec<String>)]
    pub accept: Vec<Acceptance>,
}

/// The commands that fixes name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum FixAction {
    Cutover,
    CutoverProducers,
    Rollback,
    RollbackProducers,
    RollbackTargetLost,
    Resume,
    ResumeMigration,
    Cancel,
    Complete,
    CopyDirectWrites,
    ReleaseFence,
    Diff,
    TableResume,
    TableDiff,
    TableErase,
}

impl Fix {
    /// A fix that consists of the command.
    pub fn run(command: FixCommand) -> Fix {
        Fix::with(command, |command| format!("run {command}"))
    }

    /// `text` receives the command in backticks, and places it in the instruction.
    pub fn with(command: FixCommand, text: impl FnOnce(&str) -> String) -> Fix {
        Fix { text: text(&format!("`{command}`")), command: Some(command) }
    }
}

impl From<String> for Fix {
    fn from(text: String) -> Fix {
        Fix { text, command: None }
    }
}

impl From<&str> for Fix {
    fn from(text: &str) -> Fix {
        Fix::from(text.to_owned())
    }
}

impl fmt::Display for Fix {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

impl FixAction {
    /// This command for a family or a table.
    pub fn of(self, name: impl Into<String>) -> FixCommand {
        FixCommand { action: self, name: name.into(), group: None, when_ready: false, accept: Vec::new() }
    }

    pub fn move_group(kind: MoveKind) -> FixAction {
        match kind {
            MoveKind::Cutover => FixAction::Cutover,
            MoveKind::Rollback => FixAction::Rollback,
        }
    }

    pub fn move_producers(kind: MoveKind) -> FixAction {
        match kind {
            MoveKind::Cutover => FixAction::CutoverProducers,
            MoveKind::Rollback => FixAction::RollbackProducers,
        }
    }

    /// The words before the name, and the option after it.
    fn words(self) -> (&'static str, &'static str) {
        match self {
            FixAction::Cutover => ("cutover", ""),
            FixAction::CutoverProducers => ("cutover", " --producers"),
            FixAction::Rollback => ("rollback", ""),
            FixAction::RollbackProducers => ("rollback", " --producers"),
            FixAction::RollbackTargetLost => ("rollback", " --target-lost"),
            FixAction::Resume => ("resume", ""),
            FixAction::ResumeMigration => ("migrate", " --resume"),
            FixAction::Cancel => ("cancel", ""),
            FixAction::Complete => ("complete", ""),
            FixAction::CopyDirectWrites => ("strays copy", ""),
            FixAction::ReleaseFence => ("fence release", ""),
            FixAction::Diff => ("diff", ""),
            FixAction::TableResume => ("table resume", ""),
            FixAction::TableDiff => ("table diff", ""),
            FixAction::TableErase => ("table erase", " --now"),
        }
    }
}

impl FixCommand {
    pub fn for_group(self, group: impl Into<String>) -> FixCommand {
        FixCommand { group: Some(group.into()), ..self }
    }

    pub fn accepting(mut self, risk: impl Into<Acceptance>) -> FixCommand {
        self.accept.push(risk.into());
        self
    }

    pub(super) fn advances_migration(&self) -> bool {
        matches!(self.action, FixAction::Cutover | FixAction::CutoverProducers | FixAction::Complete)
    }
}

/// The command line for a shell.
impl fmt::Display for FixCommand {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (words, option) = self.action.words();
        write!(f, "towpath {words} {}{option}", shell_word(&self.name))?;
        if let Some(group) = &self.group {
            write!(f, " {}", shell_option("--group", group))?;
        }
        if self.when_ready {
            f.write_str(" --when-ready")?;
        }
        self.accept.iter().try_for_each(|risk| write!(f, " {}", risk.option()))
    }
}
