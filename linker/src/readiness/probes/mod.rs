//! Probes read the event time of an entity's latest features from a feature store or a ranker. They only
//! read, and no error contains an entity.

mod fields;
mod http;
mod redis;
mod times;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use towpath_env::Problem;
use towpath_plans::model::RecordField;
use towpath_wire::batch::RecordView;

pub(crate) use self::fields::Fields;
use towpath_linker_base::config::readiness::ProbeConfig;

use self::http::HttpProbe;
use self::redis::RedisProbe;

/// The time limit of one query.
const TIMEOUT: Duration = Duration::from_secs(3);
/// How far the clock of a producer may be ahead.
pub(crate) const CLOCK_SKEW_MS_MAX: i64 = 60_000;

pub(crate) struct Probe {
    /// Its key in the service configuration.
    place: String,
    config: ProbeConfig,
    client: ProbeClient,
    fields: Arc<Fields>,
    has_found_value: AtomicBool,
}

enum ProbeClient {
    Redis(Box<RedisProbe>),
    Http(Box<HttpProbe>),
}

impl Probe {
    /// Connects on first use. `None` if the configuration has not been checked.
    pub fn new(name: &str, config: &ProbeConfig, fields: Arc<Fields>) -> Option<Probe> {
        let place = format!("probes.{name}");
        let client = match (&config.redis, &config.http) {
            (Some(redis), _) => ProbeClient::Redis(Box::new(RedisProbe::new(&place, redis))),
            (None, http) => ProbeClient::Http(Box::new(HttpProbe::new(&place, http.as_ref()?))),
        };
        Some(Probe { place, config: config.clone(), client, fields, has_found_value: AtomicBool::new(false) })
    }

    /// Whether the record updates the features that this probe reads. A tombstone does not. A record that
    /// cannot be decoded is selected, so that [`Probe::entity`] reports the cause.
    pub fn selects(&self, topic: &str, record: &RecordView) -> bool {
        let topics = &self.config.topics;
        (topics.is_empty() || topics.iter().any(|listed| listed == topic))
            && record.value.is_some()
            && self.has_required_values(topic, record).unwrap_or(true)
    }

    fn has_required_values(&self, topic: &str, record: &RecordView) -> Result<bool, Problem> {
        let mut result = Ok(true);
        for (field, value) in &self.config.only {
            match self.fields.read(topic, record, field) {
                Ok(Some(found)) if found == value.as_bytes() => {}
                Ok(_) => return Ok(false),
                Err(problem) => result = Err(problem),
            }
        }
        result
    }

    pub fn entity_field(&self) -> &RecordField {
        self.config.entity.as_ref().unwrap_or(&RecordField::Key)
    }

    pub fn entity(&self, topic: &str, record: &RecordView) -> Result<Bytes, Problem> {
        let (place, field) = (&self.place, self.entity_field());
        self.has_required_values(topic, record).map_err(|problem| problem.within(place))?;
        let entity = self.fields.read(topic, record, field).map_err(|problem| problem.within(place))?;
        entity.ok_or_else(|| {
            Problem::new(
                format!("{place}: a record of {topic} has no entity in {field}"),
                format!(
                    "correct {place}.entity, or exclude such records with {place}.topics or {place}.only"
                ),
            )
        })
    }

    /// Whether the entity's features include an event of this time, or a later one.
    pub async fn has_event(&self, entity: &[u8], event_ms: i64) -> Result<bool, Problem> {
        let stored_ms = match &self.client {
            ProbeClient::Redis(redis) => redis.event_time_ms(entity).await?,
            ProbeClient::Http(http) => http.event_time_ms(entity).await?,
        };
        // Feast's feature server reports the epoch for an entity that it does not have.
        let Some(stored_ms) = stored_ms.filter(|stored_ms| *stored_ms > 0) else { return Ok(false) };
        // With a time such as an expiry, every event would appear to have arrived at once.
        if stored_ms > self.fields.env().now_ms().max(event_ms).saturating_add(CLOCK_SKEW_MS_MAX) {
            return Err(Problem::new(
                format!("{}: the value is a time in the future", self.place),
                format!("point {} at the time of the latest event, and check the clocks", self.place),
            ));
        }
        self.has_found_value.store(true, Ordering::Relaxed);
        // Many stores keep whole seconds.
        Ok(stored_ms >= event_ms || stored_ms == event_ms - event_ms.rem_euclid(1_000))
    }

    /// Until the probe has found some entity, a missing one more likely shows a wrong key than stale
    /// features.
    pub fn doubt(&self) -> Option<Problem> {
        (!self.has_found_value.load(Ordering::Relaxed)).then(|| {
            let mut fix =
                format!("check that the application runs, and that {} describes its keys", self.place);
            if *self.entity_field() == RecordField::Key {
                fix.push_str("; a record key with a schema needs the cluster's schema_registry");
            }
            Problem::new(format!("{}: no sampled entity has been found", self.place), fix)
        })
    }
}

/// The problem of a value that is not a time. It does not repeat the value, which may be personal.
fn not_a_time(place: &str) -> Problem {
    Problem::new(
        format!("{place}: the value is not an event time"),
        format!("point {place} at RFC 3339 text, or at a number of seconds or milliseconds since the epoch"),
    )
}
