//! The HTTP probe.

use reqwest::{Method, StatusCode};
use serde_json::Value;
use towpath_env::Problem;
use towpath_linker_base::config::readiness::{ENTITY, ENTITY_AS_NUMBER, HttpProbeConfig};
use towpath_linker_base::error::LinkerError;
use towpath_plans::Side;

use super::fields::text_at;
use super::times::time_ms;
use super::{TIMEOUT, not_a_time};
use crate::rest::Rest;

pub(super) struct HttpProbe {
    config: HttpProbeConfig,
    rest: Rest,
}

impl HttpProbe {
    pub fn new(place: &str, config: &HttpProbeConfig) -> HttpProbe {
        HttpProbe {
            config: config.clone(),
            rest: Rest::new(&config.server, format!("{place}.http"), Side::Target, TIMEOUT),
        }
    }

    pub async fn event_time_ms(&self, entity: &[u8]) -> Result<Option<i64>, Problem> {
        let (config, place) = (&self.config, self.rest.place());
        // A dot segment would change the path.
        let entity = std::str::from_utf8(entity)
            .ok()
            .filter(|text| !matches!(*text, "" | "." | ".."))
            .ok_or_else(|| {
                Problem::new(
                    format!("{place}: an entity is not usable as text in a request"),
                    "set the probe's `entity` to a field with text",
                )
            })?;
        let (template, query) = config.path.split_once('?').unwrap_or((&config.path, ""));
        let template = template.trim_start_matches('/');
        let path: Vec<String> = template.split('/').map(|segment| segment.replace(ENTITY, entity)).collect();
        let pairs = query
            .split('&')
            .filter(|pair| !pair.is_empty())
            .map(|pair| pair.split_once('=').unwrap_or((pair, "")));
        let query: Vec<(&str, String)> =
            pairs.map(|(name, value)| (name, value.replace(ENTITY, entity))).collect();
        let query: Vec<(&str, &str)> = query.iter().map(|(name, value)| (*name, value.as_str())).collect();
        let body = config.body.as_ref().map(|body| filled(body, entity));
        let method = if body.is_some() { Method::POST } else { Method::GET };
        let without_entity = |error: LinkerError| match error {
            LinkerError::Answer { problem, fix, .. } => Problem::new(
                problem.replacen(&format!(" /{}", path.join("/")), &format!(" /{template}"), 1),
                fix,
            ),
            other => other.problem(),
        };
        let segments: Vec<&str> = path.iter().map(String::as_str).collect();
        let response =
            self.rest.send(method, &segments, &query, body.as_ref()).await.map_err(without_entity)?;
        if response.status == StatusCode::NOT_FOUND {
            return Ok(None);
        }
        let json: Value = self.rest.parse(response).map_err(without_entity)?;
        text_at(&json, &config.pointer)
            .map(|text| time_ms(text.as_bytes()).ok_or_else(|| not_a_time(place)))
            .transpose()
    }
}

/// The entity only ever becomes part of a JSON string, or one number.
fn filled(template: &Value, entity: &str) -> Value {
    match template {
        Value::String(text) if text == ENTITY_AS_NUMBER => {
            entity.parse().map_or_else(|_| entity.into(), Value::Number)
        }
        Value::String(text) => text.replace(ENTITY, entity).into(),
        Value::Array(items) => items.iter().map(|item| filled(item, entity)).collect(),
        Value::Object(fields) => {
            fields.iter().map(|(name, value)| (name.clone(), filled(value, entity))).collect()
        }
        other => other.clone(),
    }
}

#[cfg(test)]
mod tests {
    use axum::Router;
    use axum::http::Uri;
    use serde_json::json;

    use super::*;

    #[tokio::test]
    async fn an_entity_stays_text_in_the_request_and_is_missing_from_errors() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let respond = async |uri: Uri, body: String| match (uri.to_string().as_str(), body.as_str()) {
            ("/u/a%2F%22b%3F?id=a%2F%22b%3F", r#"{"ids":["a/\"b?"]}"#) => {
                (StatusCode::OK, r#"{"at":1767225600}"#)
            }
            _ => (StatusCode::INTERNAL_SERVER_ERROR, ""),
        };
        tokio::spawn(async move { axum::serve(listener, Router::new().fallback(respond)).await });
        let config = json!({ "server": { "url": url }, "path": "/u/{entity}?id={entity}", "body": { "ids": ["{entity}"] }, "pointer": "/at" });
        let probe = HttpProbe::new("probes.p", &serde_json::from_value(config).unwrap());
        assert_eq!(probe.event_time_ms(b"a/\"b?").await, Ok(Some(1_767_225_600_000)));
        let problem = probe.event_time_ms(b"alice").await.unwrap_err();
        assert_eq!(problem.message, "probes.p.http: POST /u/{entity} returned 500 Internal Server Error");
    }
}
