//! Evidence for a migration: the topics that clients request from this broker, and the writes that it
//! rejects. Also the names of the sources' topics, which clients must not create here, and the owners of
//! families.
//!
//! An application that fails for lack of a topic does not repeat its request. So while a topic is linked,
//! each broker saves its table as the object `topic-use/NODE`. The broker reads that object when it starts,
//! and other brokers read it while the broker is down.

mod owners;
mod table;
mod unknown_groups;

use std::sync::Arc;
use std::time::Duration;

use kafka_protocol::ResponseError;
use object_store::path::Path;
use object_store::{ObjectStore, ObjectStoreExt};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use towpath_env::retry::{Failure, RetryPolicy, retry};
use towpath_env::{Env, Problem};
use towpath_wire::private::{FamilyClaim, FamilyOwner, TimedUse, TopicUse, TopicUseRequest};

pub use self::owners::agreed_owners;
use self::table::{Rank, Table};
pub use self::unknown_groups::UnknownGroups;
use crate::client::ClientContext;
use crate::jobs::Job;
use crate::metadata::{Image, Metadata, MirrorState, validate_topic_name};

const SAVES_APART: Duration = Duration::from_secs(2);
const LAST_SAVE_MAX: Duration = Duration::from_secs(2);
const LOAD_MAX: Duration = Duration::from_secs(30);
/// A client ID can have 32 kB.
const TEXT_CHARS_MAX: usize = 255;

pub struct TopicUses {
    pub unknown_groups: UnknownGroups,
    table: Mutex<Table>,
    changed: Notify,
    node_id: i32,
    store: Arc<dyn ObjectStore>,
    metadata: Metadata,
    env: Env,
}

impl TopicUses {
    pub async fn open(
        node_id: i32,
        store: Arc<dyn ObjectStore>,
        metadata: Metadata,
        env: Env,
    ) -> Result<Arc<TopicUses>, Problem> {
        let uses = TopicUses {
            unknown_groups: UnknownGroups::new(env.clone()),
            table: Mutex::default(),
            changed: Notify::new(),
            node_id,
            store,
            metadata,
            env,
        };
        if uses.has_links() {
            let load = || async { uses.load(node_id).await.map_err(Failure::Transient) };
            let mut table = retry(&uses.env, RetryPolicy::within(LOAD_MAX), load).await?;
            table.owners.renew_all(uses.env.elapsed().as_millis() as u64);
            *uses.table.lock() = table;
        }
        Ok(Arc::new(uses))
    }

    /// Records that a client has named a topic, also if it is not authorized: the ACLs of a topic are copied
    /// only with the topic.
    pub fn requested(&self, image: &Image, client: &ClientContext, topic: &str) {
        let is_reserved = || self.table.lock().reserving(topic).next().is_some();
        let rank = match image.topic(topic) {
            Some(found) if found.active_link().is_some() => Rank::Linked,
            _ if is_reserved() => Rank::Reserved,
            None if validate_topic_name(topic).is_ok() => Rank::Unknown,
            _ => return,
        };
        self.record(use_of(client, topic), rank);
    }

    /// Records the error of a write, if the client drops the records and the topic or the error belongs to a
    /// migration.
    pub fn rejected(&self, client: &ClientContext, topic: &str, error: ResponseError) {
        if error == ResponseError::PolicyViolation || (is_final(error) && self.is_linked(topic)) {
            self.record(
                TopicUse { rejected_with: Some(error.code()), ..use_of(client, topic) },
                Rank::Rejected,
            );
        }
    }

    /// Records that a client may not describe a linked topic. A producer then drops its records, and never
    /// sends a Produce request.
    pub fn denied_lookup(&self, client: &ClientContext, topic: &str) {
        if self.is_linked(topic) {
            let rejected_with = Some(ResponseError::TopicAuthorizationFailed.code());
            self.record(
                TopicUse { rejected_with, is_denied_lookup: true, ..use_of(client, topic) },
                Rank::Rejected,
            );
        }
    }

    fn is_linked(&self, topic: &str) -> bool {
        self.metadata.image().topic(topic).is_some_and(|it| it.active_link().is_some())
    }

    fn record(&self, what: TopicUse, rank: Rank) {
        let mut table = self.table.lock();
        table.record(what, rank, self.env.now_ms());
        if table.is_unsaved() {
            self.changed.notify_one();
        }
    }

    /// Whether only a link may create this topic.
    pub fn is_reserved(&self, image: &Image, topic: &str) -> bool {
        let table = self.table.lock();
        table.reserving(topic).any(|source| linked_sources(image).any(|linked| linked == source))
    }

    /// Applies the request to this broker, and returns its evidence.
    pub fn report(&self, request: &TopicUseRequest) -> Vec<TimedUse> {
        let mut table = self.table.lock();
        if let Some(reservation) = &request.reserve {
            table.reserve(&request.source_cluster_id, reservation);
        }
        let uses = table.report(self.env.now_ms());
        if table.is_unsaved() {
            self.changed.notify_one();
        }
        drop(table);
        self.select(uses, request)
    }

    /// Applies the claims to this broker, and returns the owners that it knows, of one family or of all.
    pub fn claim(&self, claims: &[FamilyClaim], family: Option<&str>) -> Vec<FamilyOwner> {
        let (mut table, now_ms) = (self.table.lock(), self.env.elapsed().as_millis() as u64);
        claims.iter().for_each(|claim| table.claim(claim, now_ms));
        if table.is_unsaved() {
            self.changed.notify_one();
        }
        table.owners.report(family, now_ms)
    }

    /// The claim on the family of a mirror topic.
    pub fn claim_on(&self, mirror: &MirrorState) -> Option<FamilyClaim> {
        self.table.lock().owners.get(&mirror.link, &mirror.source_cluster_id).cloned()
    }

    /// Applies releases that other brokers have received. A release never replaces a later term.
    pub fn learn_releases(&self, released: &[FamilyClaim]) {
        let mut missed = released.to_vec();
        let table = self.table.lock();
        missed.retain(|claim| {
            let known = table.owners.get(&claim.family, &claim.source_cluster_id);
            known.is_none_or(|known| !known.is_released)
        });
        drop(table);
        self.claim(&missed, None);
    }

    /// The saved evidence of a broker that does not respond.
    pub async fn report_of(&self, node_id: i32, request: &TopicUseRequest) -> Result<Vec<TimedUse>, Problem> {
        let mut table = self.load(node_id).await?;
        table.assume_reported();
        Ok(self.select(table.report(self.env.now_ms()), request))
    }

    fn select(&self, mut uses: Vec<TimedUse>, request: &TopicUseRequest) -> Vec<TimedUse> {
        let image = self.metadata.image();
        let is_linked = |topic: &str| image.topic(topic).is_some_and(|it| it.active_link().is_some());
        uses.retain(|one| {
            request.with_linked || one.what.rejected_with.is_some() || !is_linked(&one.what.topic)
        });
        uses
    }

    /// Saves the table after each change, until `stopping`.
    pub async fn keep_saved(self: Arc<Self>, stopping: CancellationToken) {
        let saving = async {
            loop {
                self.changed.notified().await;
                self.save().await;
                self.env.sleep(SAVES_APART).await;
            }
        };
        stopping.run_until_cancelled(saving).await;
        let _ = timeout(LAST_SAVE_MAX, self.save()).await;
    }

    async fn save(&self) {
        if !self.table.lock().is_unsaved() || !self.has_links() {
            return;
        }
        let changes = self.table.lock().changes;
        let bytes = self.table.lock().encode();
        let saved = self.store.put(&path(self.node_id), bytes.into()).await;
        self.metadata.jobs().record(Job::TopicUse, &saved);
        match saved {
            Ok(_) => self.table.lock().saved_changes = changes,
            Err(error) => {
                tracing::debug!(%error, "cannot save which topics clients use; retrying");
                self.changed.notify_one();
            }
        }
    }

    async fn load(&self, node_id: i32) -> Result<Table, Problem> {
        let path = path(node_id);
        let read = async { self.store.get(&path).await?.bytes().await };
        match read.await {
            Ok(bytes) => Ok(Table::decode(&bytes).unwrap_or_else(|error| {
                // Running clients repeat their requests, so the table is no reason to keep the broker down.
                tracing::warn!(%path, %error, "ignoring a damaged object; fix: delete it");
                Table::default()
            })),
            Err(object_store::Error::NotFound { .. }) => Ok(Table::default()),
            Err(error) => Err(Problem::new(format!("cannot read {path}: {error}"), "check the object store")),
        }
    }

    fn has_links(&self) -> bool {
        let image = self.metadata.image();
        linked_sources(&image).next().is_some()
    }
}

fn use_of(client: &ClientContext, topic: &str) -> TopicUse {
    let short = |text: &str| text.chars().take(TEXT_CHARS_MAX).collect::<String>();
    TopicUse {
        topic: short(topic),
        rejected_with: None,
        is_denied_lookup: false,
        client_id: short(&client.client_id),
        client_host: client.client_host.to_string(),
        principal: short(&client.principal.to_string()),
    }
}

fn path(node_id: i32) -> Path {
    Path::from(format!("topic-use/{node_id}"))
}

/// The source's cluster ID of each linked topic.
pub(crate) fn linked_sources(image: &Image) -> impl Iterator<Item = &str> {
    let linked = image.topics_by_name.values().filter(|topic| topic.active_link().is_some());
    linked.filter_map(|topic| Some(topic.mirror.as_ref()?.source_cluster_id.as_str()))
}

/// Whether the records are lost unless the application handles the error. Clients recover from the errors of
/// idempotence, and a move fences producers and aborts their transactions on purpose.
fn is_final(error: ResponseError) -> bool {
    use ResponseError as E;
    !error.is_retriable()
        && !matches!(
            error,
            E::OutOfOrderSequenceNumber
                | E::DuplicateSequenceNumber
                | E::UnknownProducerId
                | E::InvalidProducerEpoch
                | E::InvalidProducerIdMapping
                | E::ProducerFenced
                | E::InvalidTxnState
                | E::ConcurrentTransactions
                | E::TransactionAbortable
                | E::OperationNotAttempted
        )
}
