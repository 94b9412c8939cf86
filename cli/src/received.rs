//! An operation as this command received it from the service, which may be of another version.

use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::Value;
use towpath_api::{OperationView, Outcome};

use crate::failure::Failure;
use crate::service::not_understood;

/// An operation whose result is kept as it was sent.
pub type ReceivedOperation = OperationView<ReceivedOutcome>;

/// A result that serializes to the JSON that the service sent, so that `--json` also prints fields that this
/// version does not know. A result that cannot be parsed does not hide the operation's exit code and problem.
#[derive(Clone, Debug)]
pub struct ReceivedOutcome {
    sent: Value,
    parsed: Result<Outcome, Failure>,
}

impl<'de> Deserialize<'de> for ReceivedOutcome {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<ReceivedOutcome, D::Error> {
        let sent = Value::deserialize(deserializer)?;
        let parsed = Outcome::deserialize(&sent).map_err(|error| not_understood(&error));
        Ok(ReceivedOutcome { sent, parsed })
    }
}

impl Serialize for ReceivedOutcome {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.sent.serialize(serializer)
    }
}

/// The operation's result; `None` if the service sent none.
///
/// # Errors
/// This version cannot parse the result.
pub fn outcome_of(view: &ReceivedOperation) -> Result<Option<&Outcome>, &Failure> {
    view.outcome.as_ref().map(|outcome| outcome.parsed.as_ref()).transpose()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn json_output_keeps_fields_and_results_that_this_version_does_not_know() {
        let newer = json!({ "dry_run": true, "would": "pause", "estimate_ms": 12 });
        for (sent, is_parsed) in [(newer, true), (json!({ "rebalanced": 3 }), false)] {
            let received = ReceivedOutcome::deserialize(&sent).unwrap();
            assert_eq!(received.parsed.is_ok(), is_parsed, "{received:?}");
            assert_eq!(json!(received), sent);
        }
    }
}
