//! One broker's bounded table of topic uses, and its reservations.

use std::collections::BTreeMap;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use towpath_wire::private::{FamilyClaim, Reservation, TimedUse, TopicUse};

use super::owners::Owners;

const ENTRIES_MAX: usize = 10_000;
/// Per topic. One application with changing client IDs must not displace the evidence about other topics.
const CLIENTS_MAX: usize = 500;
const KEPT_MS: i64 = 7 * 24 * 3_600_000;
/// Counted from the first report, so that a linking service that was down still raises the alarm.
const REJECTION_KEPT_MS: i64 = 15 * 60_000;
/// A repeated use is saved again once in this time.
const SAVED_PRECISION_MS: i64 = 5 * 60_000;

/// A full table drops the lowest rank first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) enum Rank {
    /// The request has succeeded, and the client repeats it. It is not saved.
    Linked,
    /// Neither this cluster nor a known source has the topic.
    Unknown,
    Reserved,
    Rejected,
}

#[derive(Clone, Copy, Serialize, Deserialize)]
struct Entry {
    rank: Rank,
    last_ms: i64,
    reported_ms: Option<i64>,
}

#[derive(Default)]
pub(super) struct Table {
    /// By the source's cluster ID.
    reservations: BTreeMap<String, Reservation>,
    entries: BTreeMap<TopicUse, Entry>,
    pub owners: Owners,
    /// The number of changes that must be saved, and how many of them the store has.
    pub changes: u64,
    pub saved_changes: u64,
}

#[derive(Serialize, Deserialize)]
struct Saved {
    reservations: BTreeMap<String, Reservation>,
    entries: Vec<(TopicUse, Entry)>,
    #[serde(default)]
    owners: Owners,
}

impl Table {
    pub fn is_unsaved(&self) -> bool {
        self.saved_changes < self.changes
    }

    /// The sources that have this topic, unless a plan of any service ignores it.
    pub fn reserving(&self, topic: &str) -> impl Iterator<Item = &str> {
        self.reservations
            .iter()
            .filter(move |(_, it)| it.topics.contains(topic))
            .map(|(source, _)| source.as_str())
            .filter(move |source| {
                !self
                    .owners
                    .current()
                    .any(|it| it.source_cluster_id == *source && it.ignored_topics.contains(topic))
            })
    }

    pub fn claim(&mut self, claim: &FamilyClaim, now_ms: u64) {
        if self.owners.claim(claim, now_ms) {
            self.entries.retain(|what, _| !is_sent_by(claim, what));
            self.changes += 1;
        }
    }

    pub fn reserve(&mut self, source: &str, reservation: &Reservation) {
        if self.reservations.get(source) != Some(reservation) {
            self.entries.retain(|what, _| !reservation.own_client_ids.contains(&what.client_id));
            self.reservations.insert(source.to_owned(), reservation.clone());
            self.changes += 1;
        }
    }

    pub fn record(&mut self, what: TopicUse, rank: Rank, now_ms: i64) {
        if self.reservations.values().any(|it| it.own_client_ids.contains(&what.client_id))
            || (self.owners.may_use(&what.client_id)
                && self.owners.current().any(|claim| is_sent_by(claim, &what)))
        {
            return;
        }
        let before = self.entries.insert(what, Entry { rank, last_ms: now_ms, reported_ms: None });
        let is_repeated = before.is_some_and(|it| {
            it.rank == rank && it.last_ms / SAVED_PRECISION_MS == now_ms / SAVED_PRECISION_MS
        });
        self.changes += u64::from(rank != Rank::Linked && !is_repeated);
        if self.entries.len() > ENTRIES_MAX {
            self.shrink();
        }
    }

    /// Frees a quarter of the table at once, so that the cost of sorting is spread over many requests.
    fn shrink(&mut self) {
        let mut entries = Vec::from_iter(std::mem::take(&mut self.entries));
        entries.sort_by_key(|(_, entry)| std::cmp::Reverse((entry.rank, entry.last_ms)));
        let mut clients: BTreeMap<String, usize> = BTreeMap::new();
        entries.retain(|(what, _)| {
            let count = clients.entry(what.topic.clone()).or_default();
            *count += 1;
            *count <= CLIENTS_MAX
        });
        self.entries = entries.into_iter().take(ENTRIES_MAX * 3 / 4).collect();
    }

    pub fn report(&mut self, now_ms: i64) -> Vec<TimedUse> {
        let before = self.entries.len();
        self.entries.retain(|_, entry| match entry.rank {
            Rank::Rejected => now_ms - *entry.reported_ms.get_or_insert(now_ms) < REJECTION_KEPT_MS,
            _ => now_ms - entry.last_ms < KEPT_MS,
        });
        self.changes += u64::from(self.entries.len() < before);
        self.entries
            .iter()
            .map(|(what, entry)| TimedUse { what: what.clone(), age_ms: now_ms - entry.last_ms })
            .collect()
    }

    /// Lets the rejections expire in a table that no broker updates.
    pub fn assume_reported(&mut self) {
        for entry in self.entries.values_mut() {
            entry.reported_ms.get_or_insert(entry.last_ms);
        }
    }

    pub fn encode(&self) -> Bytes {
        let entries = self.entries.iter().filter(|(_, entry)| entry.rank != Rank::Linked);
        let entries = entries.map(|(what, entry)| (what.clone(), *entry)).collect();
        serde_json::to_vec(&Saved {
            reservations: self.reservations.clone(),
            entries,
            owners: self.owners.clone(),
        })
        .unwrap_or_default()
        .into()
    }

    pub fn decode(bytes: &[u8]) -> Result<Table, serde_json::Error> {
        let Saved { reservations, entries, owners } = serde_json::from_slice(bytes)?;
        Ok(Table { reservations, entries: entries.into_iter().collect(), owners, ..Table::default() })
    }
}

fn is_sent_by(claim: &FamilyClaim, what: &TopicUse) -> bool {
    matches!(what.client_id.strip_prefix(claim.client_id.as_str()), Some("" | "-diff"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(topic: &str, client_id: &str) -> TopicUse {
        let (client_host, principal) = ("/10.0.0.1".to_owned(), "User:shop".to_owned());
        TopicUse {
            topic: topic.into(),
            rejected_with: None,
            is_denied_lookup: false,
            client_id: client_id.into(),
            client_host,
            principal,
        }
    }

    #[test]
    fn neither_many_names_nor_many_clients_displace_the_request_for_a_source_topic() {
        let mut table = Table::default();
        table.record(of("prices", "enricher"), Rank::Reserved, 0);
        for number in 1..=ENTRIES_MAX as i64 {
            table.record(of(&format!("unknown-{number}"), "tool"), Rank::Unknown, number);
            table.record(of("views", &format!("job-{number}")), Rank::Reserved, number);
        }
        let uses = Table::decode(&table.encode()).unwrap().report(20_000);
        assert!(uses.len() <= ENTRIES_MAX && uses.iter().any(|one| one.what == of("prices", "enricher")));
    }

    #[test]
    fn a_reservation_respects_the_plans_and_the_clients_of_other_services() {
        let mut table = Table::default();
        let claim = FamilyClaim {
            source_cluster_id: "legacy".into(),
            client_id: "east-link".into(),
            ignored_topics: ["logs".to_owned()].into(),
            ..FamilyClaim::default()
        };
        table.claim(&claim, 0);
        let topics = ["logs".to_owned(), "prices".to_owned()].into();
        table.reserve("legacy", &Reservation { topics, own_client_ids: ["west-link".to_owned()].into() });
        let mut table = Table::decode(&table.encode()).unwrap();
        assert_eq!(["logs", "prices"].map(|topic| table.reserving(topic).count()), [0, 1]);
        for client_id in ["east-link", "east-link-diff", "west-link", "shop"] {
            table.record(of("prices", client_id), Rank::Reserved, 0);
        }
        assert_eq!(table.report(0), [TimedUse { what: of("prices", "shop"), age_ms: 0 }]);
    }

    #[test]
    fn a_rejected_write_expires_only_after_it_was_reported() {
        let mut table = Table::default();
        table.record(of("orders", "shop"), Rank::Rejected, 0);
        let times = [KEPT_MS, KEPT_MS + REJECTION_KEPT_MS - 1, KEPT_MS + REJECTION_KEPT_MS];
        assert_eq!(times.map(|now_ms| table.report(now_ms).len()), [1, 1, 0]);
    }
}
