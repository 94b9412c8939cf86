//! Errors of the API: a document, and the HTTP status for it.

use axum::Json;
use axum::extract::rejection::{JsonRejection, QueryRejection};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use towpath_api::{ERROR_SCHEMA, ErrorDocument, Problem};
use towpath_linker_base::error::LinkerError;
use towpath_plans::discovery::printable;

/// An answer that is not a success.
#[derive(Debug, PartialEq, Eq)]
pub struct Refusal {
    status: StatusCode,
    problem: Problem,
}

impl Refusal {
    /// The caller's fault.
    pub fn caller(status: StatusCode, message: impl Into<String>, fix: impl Into<String>) -> Refusal {
        let problem = Problem { kind: "caller".into(), message: message.into(), fix: Some(fix.into()) };
        Refusal { status, problem }
    }

    /// Not found.
    pub fn unknown(what: &str, fix: &str) -> Refusal {
        Refusal::caller(StatusCode::NOT_FOUND, format!("{what} was not found"), fix)
    }

    /// Too busy now; a later request may succeed.
    pub fn busy(message: impl Into<String>) -> Refusal {
        Refusal::caller(StatusCode::SERVICE_UNAVAILABLE, message, "retry in a few seconds")
    }
}

impl From<LinkerError> for Refusal {
    fn from(error: LinkerError) -> Refusal {
        let status = match &error {
            LinkerError::Config { .. } | LinkerError::Plan(_) => StatusCode::UNPROCESSABLE_ENTITY,
            LinkerError::Refused { .. } => StatusCode::CONFLICT,
            LinkerError::Cluster { .. } | LinkerError::Answer { .. } => StatusCode::BAD_GATEWAY,
            LinkerError::Log(_)
            | LinkerError::Store(_)
            | LinkerError::Evidence(_)
            | LinkerError::Superseded { .. }
            | LinkerError::Cache { .. } => StatusCode::SERVICE_UNAVAILABLE,
            LinkerError::Bug(_) => StatusCode::INTERNAL_SERVER_ERROR,
        };
        let (mut message, mut fix) = error.message_and_fix();
        // The problems of a plan have a line each. Any other line break comes from a name.
        if !matches!(error, LinkerError::Plan(_)) {
            (message, fix) = (printable(&message), printable(&fix));
        }
        Refusal { status, problem: Problem { kind: error.kind().as_str().into(), message, fix: Some(fix) } }
    }
}

impl From<Refusal> for Problem {
    fn from(refusal: Refusal) -> Problem {
        refusal.problem
    }
}

impl From<JsonRejection> for Refusal {
    fn from(rejection: JsonRejection) -> Refusal {
        Refusal::caller(
            rejection.status(),
            rejection.body_text(),
            "send the JSON body that the command requires",
        )
    }
}

impl From<QueryRejection> for Refusal {
    fn from(rejection: QueryRejection) -> Refusal {
        Refusal::caller(rejection.status(), rejection.body_text(), "specify topic, partition and offset")
    }
}

impl IntoResponse for Refusal {
    fn into_response(self) -> Response {
        let document = ErrorDocument { schema: ERROR_SCHEMA.into(), error: self.problem };
        (self.status, Json(document)).into_response()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_fix_is_a_field_of_its_own_and_the_status_says_whose_fault_it_is() {
        let refusal = Refusal::from(LinkerError::refused("a group is away", "roll it back"));
        assert_eq!(refusal.status, StatusCode::CONFLICT);
        assert_eq!(refusal.problem.message, "a group is away");
        assert_eq!(refusal.problem.fix.as_deref(), Some("roll it back"));
        assert_eq!(Refusal::from(LinkerError::Bug("x".into())).status, StatusCode::INTERNAL_SERVER_ERROR);
    }
}
