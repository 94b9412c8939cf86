//! Scans ACLs and client quotas.

use towpath_acl::Operation::{Describe, DescribeConfigs};
use towpath_plans::discovery::{InventorySection, PrincipalFacts, QuotaFacts, principals};
use towpath_plans::gates::Resource;
use towpath_wire::client::admin::describe_client_quotas;

use super::Scan;
use super::gaps::Need;
use super::groups::Groups;
use super::topics::Topics;
use crate::cluster::acls::list_acls;
use crate::error::Side;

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
        let facts = quotas.into_iter().map(|(entity, limits)| QuotaFacts {
            entity: entity.to_string(),
            user: entity.user().map(str::to_owned),
            limits,
        });
        Some(facts.collect())
    }
}
