//! Keeps the backups that a command reads from expiring.
//!
//! The oldest backup can have the only copy of deleted records, and it is also the next one that the schedule deletes. A
//! reader therefore writes an empty object, `reading-UNTIL-FIRST-LAST-READER`, before it reads. With read-only
//! credentials for the destination, it writes that object to the store that is backed up, where the schedule looks too.
//!
//! The name has all information, and is in no folder. In a destination that is a folder, the schedule's user can then
//! honor and delete a pin that root has written.

use std::ops::RangeInclusive;
use std::time::Duration;

use bytes::Bytes;
use towpath_env::Problem;

use super::{Backup, Location};

const PREFIX: &str = "reading-";
/// Long enough for an operator to repeat a restore that has failed or crashed.
const LIFETIME_MS: i64 = 24 * 3_600_000;
const RENEWAL_INTERVAL: Duration = Duration::from_hours(1);

pub(crate) fn is_pin(key: &str) -> bool {
    StoredPin::parse(key).is_some()
}

/// A reader's pin of the backups that began within a range of time.
pub(crate) struct Pin<'a> {
    /// `None` if the reader can write to neither store.
    at: Option<&'a Location>,
    began_ms: RangeInclusive<i64>,
    reader: String,
}

impl<'a> Pin<'a> {
    /// The caller must list the backups afterwards, because one may have expired just before. A command that continues
    /// the work of a failed one passes the same `reader`, and so releases the pin of that command too.
    pub async fn place(
        destination: &'a Location,
        store: Option<&'a Location>,
        began_ms: RangeInclusive<i64>,
        reader: &[u8],
    ) -> Pin<'a> {
        let reader = blake3::hash(reader).to_hex()[..16].to_owned();
        let mut pin = Pin { at: None, began_ms, reader };
        for at in std::iter::once(destination).chain(store) {
            if pin.write(at).await {
                pin.at = Some(at);
                break;
            }
        }
        pin
    }

    pub fn is_placed(&self) -> bool {
        self.at.is_some()
    }

    async fn write(&self, at: &Location) -> bool {
        let until_ms = at.env.now_ms() + LIFETIME_MS;
        let (first_ms, last_ms) = (self.began_ms.start().max(&0), self.began_ms.end());
        at.put(&format!("{PREFIX}{until_ms}-{first_ms}-{last_ms}-{}", self.reader), Bytes::new())
            .await
            .is_ok()
    }

    /// A renewal deletes no earlier object, because a concurrent listing could miss both.
    pub async fn renew_during<T>(pins: &[Pin<'_>], work: impl Future<Output = T>) -> T {
        let Some(env) = pins.iter().find_map(|pin| pin.at).map(|at| &at.env) else { return work.await };
        let renewals = async {
            loop {
                env.sleep(RENEWAL_INTERVAL).await;
                for pin in pins {
                    if let Some(at) = pin.at {
                        // The pin outlasts many failed renewals.
                        pin.write(at).await;
                    }
                }
            }
        };
        tokio::select! {
            biased;
            output = work => output,
            never = renewals => never,
        }
    }

    /// A pin that cannot be deleted ends by itself.
    pub async fn release(self) {
        let Some(at) = self.at else { return };
        let mut keys = at.list_top_level().await.unwrap_or_default();
        keys.retain(|key| is_pin(key) && key.ends_with(&self.reader));
        let _ = at.delete(&keys).await;
    }
}

struct StoredPin {
    until_ms: i64,
    began_ms: RangeInclusive<i64>,
}

impl StoredPin {
    fn parse(key: &str) -> Option<StoredPin> {
        let mut parts = key.strip_prefix(PREFIX)?.split('-');
        let mut number = || parts.next()?.parse::<i64>().ok();
        Some(StoredPin { until_ms: number()?, began_ms: number()?..=number()? })
    }
}

/// The pins of all readers of one destination.
pub(super) struct Pins(Vec<StoredPin>);

impl Pins {
    /// Also deletes the pins that have ended.
    pub async fn read(destination: &Location, store: &Location, now_ms: i64) -> Result<Pins, Problem> {
        let mut active = Vec::new();
        for at in [destination, store] {
            for key in at.list_top_level().await? {
                match StoredPin::parse(&key) {
                    Some(pin) if pin.until_ms > now_ms => active.push(pin),
                    // The next backup repeats a failed deletion.
                    Some(_) => drop(at.delete(&[key]).await),
                    None => {}
                }
            }
        }
        Ok(Pins(active))
    }

    pub fn contain(&self, backup: &Backup) -> bool {
        self.0.iter().any(|pin| pin.began_ms.contains(&backup.began_ms))
    }
}
