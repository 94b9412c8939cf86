//! Scans ACLs and client quotas.

use std::collections::BTreeMap;

use towpath_acl::Operation::{Describe, DescribeConfigs};
use towpath_linker_base::cluster::acls::list_acls;
use towpath_linker_base::error::Side;
use towpath_plans::discovery::{
    InventorySection, PrincipalFacts, QuotaFacts, TargetQuotas, TowpathIdentity, principals,
};
use towpath_plans::gates::Resource;
use towpath_wire::client::admin::{QuotaEntity, describe_client_quotas};
use towpath_wire::client::{Client, ClientConfig};

use super::gaps::Need;
use super::groups::Groups;
use super::topics::Topics;
use super::{CLIENT_ID_SUFFIX, Scan, own_principal};

const ACLS: Need = Need { section: InventorySection::Acls, what: "ACLs", operation: Describe };
const QUOTAS: Need = Need { section: InventorySection::Quotas, what: "quotas", operation: DescribeConfigs };

impl Scan<'_> {
    /// Whether the cluster has an authorizer, and the principals of its ACLs.
    pub(super) async fn principals(
        &mut self,
        topics: &Topics,
        groups: &Groups,
    ) -> (Option<bool>, Option<Vec<PrincipalFacts>>) {
        if !self.allowed.may(Describe) {
            self.gaps.denied(ACLS, Resource::Cluster);
            return (Some(true), None);
        }
        self.pace.next("listing ACLs", 0, 1).await;
        match list_acls(self.cluster, Side::Source).await {
            Ok(acls) => {
                let topics: Vec<&str> = topics.keys().map(String::as_str).collect();
                let groups: Vec<&str> = groups.keys().map(String::as_str).collect();
                (Some(acls.is_some()), Some(principals(&acls.unwrap_or_default(), &topics, &groups)))
            }
            Err(error) => {
                let (cause, fix) = error.message_and_fix();
                self.gaps.add(ACLS.section, format!("ACLs: {cause}"), &fix);
                (None, None)
            }
        }
    }

    pub(super) async fn quotas(&mut self) -> Option<Vec<QuotaFacts>> {
        if !self.allowed.may(DescribeConfigs) {
            self.gaps.denied(QUOTAS, Resource::Cluster);
            return None;
        }
        self.pace.next("listing quotas", 0, 1).await;
        let quotas = describe_client_quotas(self.client).await;
        let quotas = quotas.inspect_err(|error| self.gaps.failed(QUOTAS, Resource::Cluster, error)).ok()?;
        Some(quota_facts(quotas))
    }
}

fn quota_facts(quotas: BTreeMap<QuotaEntity, BTreeMap<String, f64>>) -> Vec<QuotaFacts> {
    let facts = quotas.into_iter().map(|(entity, limits)| QuotaFacts {
        entity: entity.to_string(),
        user: entity.user().map(str::to_owned),
        limits,
    });
    facts.collect()
}

pub(super) async fn target_quotas(client: &Client) -> TargetQuotas {
    let entities = describe_client_quotas(client).await.ok().map(quota_facts);
    TargetQuotas { brokers: client.brokers().len() as u64, towpath: identity(client.config()), entities }
}

/// The identity of the service that has the same login as this scanning client.
pub fn identity(scanning: &ClientConfig) -> TowpathIdentity {
    let service = scanning.client_id.strip_suffix(CLIENT_ID_SUFFIX).unwrap_or(&scanning.client_id);
    TowpathIdentity { principal: own_principal(scanning), service: service.to_owned() }
}
