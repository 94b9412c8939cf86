//! The errors of a plan, all reported together, each with its line, column and fix.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::discovery::printable;

/// One thing that is wrong, at one position of one file. Lines and columns count from 1; 0 means the whole
/// file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Problem {
    /// The file's name, as it was given.
    pub file: String,
    pub line: u64,
    /// The column, in characters.
    pub column: u64,
    /// What is wrong.
    pub message: String,
    /// What to do.
    pub fix: String,
}

impl Problem {
    /// What is wrong, after its place: `FILE:LINE:COLUMN: MESSAGE`.
    pub fn placed(&self) -> String {
        format!("{}:{}:{}: {}", self.file, self.line, self.column, printable(&self.message))
    }
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}; fix: {}", self.placed(), printable(&self.fix))
    }
}

/// A plan that was refused, with every problem that was found, in the file's order. Never empty.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PlanError {
    pub problems: Vec<Problem>,
}

impl fmt::Display for PlanError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, problem) in self.problems.iter().enumerate() {
            if index > 0 {
                f.write_str("\n")?;
            }
            write!(f, "{problem}")?;
        }
        Ok(())
    }
}

impl std::error::Error for PlanError {}
