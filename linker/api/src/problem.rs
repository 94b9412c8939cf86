//! Errors, as the API reports them.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The value of `schema` in an error response.
pub const ERROR_SCHEMA: &str = "towpath/error/v1";

/// The body of an error response.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ErrorDocument {
    /// Always `towpath/error/v1`.
    pub schema: String,
    /// The cause and the fix.
    pub error: Problem,
}

/// What failed, and how to fix it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Problem {
    /// Where the fault lies: `caller`, `source`, `target`, `store` or `bug`; `operation` for an operation
    /// that failed.
    pub kind: String,
    /// The cause.
    pub message: String,
    /// The command or setting that fixes the cause.
    #[schema(required)]
    pub fix: Option<String>,
}
