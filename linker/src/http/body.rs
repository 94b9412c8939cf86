//! Rejects request bodies whose command would do more than the caller asked for.

use std::fmt;
use std::marker::PhantomData;

use axum::http::StatusCode;
use serde::de::value::MapAccessDeserializer;
use serde::de::{Deserialize, Deserializer, MapAccess, Visitor};
use towpath_api::{CommandBody, WHEN_READY_MAX_MS};
use towpath_plans::gates::{Acceptance, GatedCommand, Risk};

use super::problem::Refusal;

/// A `T` that was sent as a JSON object. Serde also reads a struct from an array, so `[]` would be a command
/// with all defaults.
pub struct Object<T>(pub T);

impl<'de, T: Deserialize<'de>> Deserialize<'de> for Object<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Object<T>, D::Error> {
        deserializer.deserialize_map(ObjectVisitor(PhantomData))
    }
}

struct ObjectVisitor<T>(PhantomData<T>);

impl<'de, T: Deserialize<'de>> Visitor<'de> for ObjectVisitor<T> {
    type Value = Object<T>;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("a JSON object")
    }

    fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<Object<T>, A::Error> {
        T::deserialize(MapAccessDeserializer::new(map)).map(Object)
    }
}

/// Checks that `command`, the last segment of the route, obeys every field that limits what it changes.
pub fn check_scope(command: &str, body: &CommandBody) -> Result<(), Refusal> {
    let reject = |problem: String, field: &str| {
        Err(Refusal::caller(StatusCode::BAD_REQUEST, problem, format!("remove `{field}` from the request")))
    };
    check_accepted(body.gated_command(command), &body.accept)?;
    let moves_producers = body.producers && matches!(command, "cutover" | "rollback");
    if body.group.is_some() && moves_producers {
        return reject("the producers of a family move together, not by group".into(), "group");
    }
    if body.group.is_some() && matches!(command, "pause" | "resume" | "cancel" | "copy") {
        return reject(format!("{command} applies to the whole family, not to one group"), "group");
    }
    if body.partitions.is_some() && (moves_producers || !matches!(command, "cutover" | "diff")) {
        return reject("only the cutover of a group can be limited to some partitions".into(), "partitions");
    }
    if moves_producers && body.target_lost && command == "rollback" {
        return reject("a rollback without the target moves only consumer groups".into(), "producers");
    }
    if let Some(ms) = body.when_ready_ms {
        if !matches!(command, "cutover" | "rollback" | "complete")
            || body.target_lost
            || body.partitions.is_some()
        {
            return reject(
                "only complete, and an ordinary cutover or rollback of whole groups, can wait".into(),
                "when_ready_ms",
            );
        }
        if body.request.accept_memberless || body.accept.contains(&Risk::Memberless.into()) {
            return reject(
                "an armed move runs later, so you cannot confirm that its consumers have stopped".into(),
                "memberless",
            );
        }
        if !(1..=WHEN_READY_MAX_MS).contains(&ms) {
            let problem = "a move must be armed for a positive time of at most 90 days".to_owned();
            return Err(Refusal::caller(
                StatusCode::BAD_REQUEST,
                problem,
                "specify a time such as --when-ready=7d",
            ));
        }
    }
    Ok(())
}

/// Checks that the command can override each of these gates.
pub fn check_accepted(command: Option<GatedCommand>, accepted: &[Acceptance]) -> Result<(), Refusal> {
    let checked = match command {
        Some(command) => command.check(accepted),
        None if accepted.is_empty() => Ok(()),
        None => Err("this command has no gate to accept".to_owned()),
    };
    checked.map_err(|problem| Refusal::caller(StatusCode::BAD_REQUEST, problem, "remove that override"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(json: &str) -> serde_json::Result<CommandBody> {
        serde_json::from_str::<Object<CommandBody>>(json).map(|Object(body)| body)
    }

    #[test]
    fn only_an_object_with_known_fields_is_a_body() {
        assert_eq!(parse("{}").unwrap(), CommandBody::default());
        assert!(parse("[]").unwrap_err().to_string().contains("a JSON object"));
        assert!(parse(r#"{"grop": "ranker"}"#).unwrap_err().to_string().contains("unknown field"));
    }

    #[test]
    fn a_limit_that_the_command_would_ignore_is_rejected() {
        for (command, json, is_accepted) in [
            ("cutover", r#"{"group": "g", "partitions": 1}"#, true),
            ("cutover", r#"{"producers": true, "group": null}"#, true),
            ("rollback", r#"{"group": "g", "target_lost": true}"#, true),
            ("release", r#"{"group": "g"}"#, true),
            ("cutover", r#"{"producers": true, "group": "g"}"#, false),
            ("cutover", r#"{"producers": true, "partitions": 1}"#, false),
            ("rollback", r#"{"group": "g", "partitions": 1}"#, false),
            ("rollback", r#"{"producers": true, "target_lost": true}"#, false),
            ("complete", r#"{"group": "g", "partitions": 1}"#, false),
            ("rollback", r#"{"when_ready_ms": 1}"#, true),
            ("cutover", r#"{"when_ready_ms": 0}"#, false),
            ("cutover", r#"{"when_ready_ms": 1, "group": "g", "partitions": 1}"#, false),
            ("cutover", r#"{"when_ready_ms": 1, "request": {"accept_memberless": true}}"#, false),
            ("rollback", r#"{"when_ready_ms": 1, "target_lost": true}"#, false),
            ("complete", r#"{"when_ready_ms": 1}"#, true),
            ("cancel", r#"{"when_ready_ms": 1}"#, false),
            ("cutover", r#"{"when_ready_ms": 1, "accept": ["memberless"]}"#, false),
            ("cutover", r#"{"accept": ["direct-writers"], "producers": true}"#, true),
            ("cutover", r#"{"accept": ["direct-writers"]}"#, false),
            ("cancel", r#"{"accept": ["diff"]}"#, false),
            ("pause", r#"{"group": "g"}"#, false),
            ("cancel", r#"{"group": "g"}"#, false),
        ] {
            assert_eq!(check_scope(command, &parse(json).unwrap()).is_ok(), is_accepted, "{command} {json}");
        }
    }
}
