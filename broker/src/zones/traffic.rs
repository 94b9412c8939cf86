//! Counts the bytes that cross zones.

use prometheus::{IntCounter, IntCounterVec, Opts, Registry};
use towpath_wire::private::RecordBytes;

#[derive(Clone)]
pub(crate) struct Traffic {
    zone: Option<String>,
    same: IntCounter,
    other: IntCounter,
    unknown: IntCounter,
    pub control_bytes: IntCounter,
}

impl Traffic {
    pub fn new(zone: Option<String>, registry: &Registry) -> prometheus::Result<Traffic> {
        let help = "Bytes of records in produce requests and fetch responses, by the client's zone: same, other or unknown";
        let records =
            IntCounterVec::new(Opts::new("towpath_broker_zone_record_bytes_total", help), &["client_zone"])?;
        let help = "Bytes of the messages that this broker has exchanged with partition owners in other zones, instead of records";
        let control_bytes = IntCounter::new("towpath_broker_zone_control_bytes_total", help)?;
        registry.register(Box::new(records.clone()))?;
        registry.register(Box::new(control_bytes.clone()))?;
        let [same, other, unknown] =
            ["same", "other", "unknown"].map(|label| records.with_label_values(&[label]));
        Ok(Traffic { zone, same, other, unknown, control_bytes })
    }

    /// Counts records that this broker has received from a client, or sends to it.
    pub fn count(&self, client_zone: Option<&str>, bytes: usize) {
        let counter = match (self.zone.as_deref(), client_zone) {
            (Some(own), Some(client)) if own == client => &self.same,
            (Some(_), Some(_)) => &self.other,
            _ => &self.unknown,
        };
        counter.inc_by(bytes as u64);
    }

    pub fn record_bytes(&self) -> RecordBytes {
        let (cross_zone, unknown_zone) = (self.other.get(), self.unknown.get());
        RecordBytes { total: self.same.get() + cross_zone + unknown_zone, cross_zone, unknown_zone }
    }
}
