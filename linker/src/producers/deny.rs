//! `--deny-direct`: deny ACLs keep forgotten producers from writing to the source, until the producers are
//! rolled back.
//!
//! Each principal is denied by name. A deny ACL for `User:*` overrides every grant, so it would stop the link
//! and forwarding too.

use std::collections::BTreeSet;

use towpath_linker_base::cluster::acls::{add_acls, list_acls, remove_acls};
use towpath_linker_base::cluster::authorizer::{Authorizer, CONFLUENT_PRINCIPAL_FIX, UNIDENTIFIED};
use towpath_linker_base::error::{LinkerError, Side};
use towpath_plans::acls::{Acl, EVERYBODY, Operation, ResourceType, has_acl, worker_principals, writers};
use towpath_plans::gates::Risk;
use towpath_plans::transition::{DeniedWriter, ProducersEvent};
use towpath_wire::client::{ManagedService, Sasl};

use super::route::described;
use super::{Direct, Producers};

impl Producers {
    /// The principals that the source's ACLs allow to write the topics, except this service, its workers and
    /// the target's broker.
    ///
    /// # Errors
    /// The ACLs do not distinguish the applications from those principals.
    pub(super) async fn direct_writers(
        &self,
        direct: &Direct,
        operation: &towpath_linker_base::operation::Operation,
    ) -> Result<Vec<DeniedWriter>, LinkerError> {
        if !self.link.mirror.features.forwards_producers {
            let problem = "--deny-direct would stop every producer: with a Kafka target, producers change clusters only after \
                 this command";
            return Err(LinkerError::refused(problem, "omit --deny-direct"));
        }
        let (source, topics) = (&self.link.source, Vec::from_iter(self.link.mirror.topics()));
        let refused = |why: String, fix: &str| {
            LinkerError::overridable(
                Risk::DirectWriters,
                format!("--deny-direct: {why}"),
                format!("{fix}; or use --accept direct-writers"),
            )
        };
        let mut ours = vec![source.config.security.sasl.as_ref().and_then(Sasl::principal)];
        ours.extend(described(&self.link, topics.clone()).await?.topics.pop().map(|topic| topic.forwards_as));
        // The ACLs are listed by resource ID, such as `sa-1a2b`, so an API key or an integer ID would not
        // exempt Towpath.
        let are_resource_ids = ours.iter().all(|own| own.as_ref().is_some_and(|own| own.contains('-')));
        if source.client.managed_service() == Some(ManagedService::ConfluentCloud) && !are_resource_ids {
            return Err(refused(
                format!("Towpath's own account on {} is unknown", source.name),
                CONFLUENT_PRINCIPAL_FIX,
            ));
        }
        // The flag waives the gate for direct writes, which is safe only if every writer has an ACL.
        let limit = "--deny-direct stops only producers that depend on an ACL";
        match Authorizer::of_source(&source.client, &topics).await {
            Authorizer::Other(other) if !direct.accept => {
                return Err(LinkerError::overridable(
                    Risk::DirectWriters,
                    format!("{limit}: {}", other.cause),
                    "point every producer at the target, and omit --deny-direct; or add --accept direct-writers, and copy the other \
                     producers' records with `towpath strays copy`",
                ));
            }
            Authorizer::Unidentified => {
                operation.step(None, format!("{limit}: {UNIDENTIFIED}"));
            }
            _ => {}
        }
        let Some(mut ours) = ours.into_iter().collect::<Option<Vec<String>>>() else {
            let why = format!("{} cannot distinguish Towpath from other producers", source.name);
            return Err(refused(
                why,
                "configure SASL authentication to the source, for the service and in the broker's `sources:`, \
                 and set `principal` there if the login has no user name",
            ));
        };
        let acls = list_acls(source, Side::Source).await?;
        let acls = acls
            .ok_or_else(|| refused(format!("{} has no authorizer", source.name), "enable its authorizer"))?;
        let reported = self.link.mirror.worker_pool().reported_principals(&source.id);
        for worker in worker_principals(&acls, &reported) {
            if !ours.contains(&worker) {
                operation.step(None, format!("--deny-direct omits {worker}, which is a worker's principal"));
                ours.push(worker);
            }
        }
        let mut denied = Vec::new();
        for topic in topics {
            let writers = writers(&acls, &topic);
            if writers.is_empty() || writers.contains(EVERYBODY) {
                return Err(refused(
                    format!("no ACL grants Write on {topic} to a named principal"),
                    "grant Write to each producer's principal",
                ));
            }
            let others = writers.into_iter().filter(|principal| !ours.contains(principal));
            denied.extend(others.map(|principal| DeniedWriter { topic: topic.clone(), principal }));
        }
        Ok(denied)
    }

    pub(super) async fn deny(&self, denied: &[DeniedWriter]) -> Result<(), LinkerError> {
        add_acls(&self.link.source, Side::Source, &acls_of(denied)).await
    }

    /// The owner may have removed a topic's other ACLs since the cutover. Without any ACL,
    /// `allow.everyone.if.no.acl.found` would open the topic, so the service first grants itself Describe.
    async fn keep_topics_closed(&self, denials: &[Acl]) -> Result<(), LinkerError> {
        let source = &self.link.source;
        let acls = list_acls(source, Side::Source).await?.unwrap_or_default();
        let (removed, remaining): (Vec<Acl>, Vec<Acl>) =
            acls.into_iter().partition(|acl| denials.contains(acl));
        let mut topics = BTreeSet::from_iter(removed.iter().map(|acl| acl.name.as_str()));
        topics.retain(|topic| !has_acl(&remaining, topic));
        let Some(first) = topics.first() else { return Ok(()) };
        let Some(own) = source.config.security.sasl.as_ref().and_then(Sasl::principal) else {
            return Err(LinkerError::refused(
                format!("topic {first} would lose its last ACL on {}", source.name),
                "grant Write to each producer's principal",
            ));
        };
        let grant = |topic| Acl::allowing(&own, Operation::Describe, (ResourceType::Topic, topic));
        let grants = Vec::from_iter(topics.into_iter().map(grant));
        add_acls(source, Side::Source, &grants).await
    }

    /// Removes the deny ACLs after a producer rollback. [`Producers::watch`] retries after a failure.
    pub(super) async fn lift_denials(&self) {
        let record = self.record();
        let lifted = async {
            let denials = acls_of(&record.denied);
            Box::pin(self.keep_topics_closed(&denials)).await?;
            remove_acls(&self.link.source, Side::Source, &denials).await?;
            self.decide(&record, &ProducersEvent::Allowed).await
        };
        if record.has_stale_denials()
            && let Err(error) = lifted.await
        {
            tracing::info!(
                family = record.family,
                error = error.one_line(),
                "cannot remove the producers' deny ACLs on the source; retrying"
            );
        }
    }
}

fn acls_of(denied: &[DeniedWriter]) -> Vec<Acl> {
    let acl = |DeniedWriter { topic, principal }| Acl {
        kind: ResourceType::Topic,
        name: topic,
        is_prefix: false,
        principal,
        host: "*".into(),
        operation: Operation::Write,
        allows: false,
    };
    denied.iter().cloned().map(acl).collect()
}
