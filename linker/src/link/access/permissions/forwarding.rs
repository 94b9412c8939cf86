//! The permissions that only the bundled broker can check: those of its user in `sources:`, and its
//! `link_principals`.

use std::collections::BTreeSet;

use futures::future::BoxFuture;
use kafka_protocol::ResponseError;
use towpath_acl::Operation;
use towpath_linker_base::error::{LinkerError, Side};
use towpath_plans::gates::{Permission, Resource, Right, Stage};
use towpath_wire::client::{Capability, ClientError};
use towpath_wire::private::{ForwardingCheck, LinkTopicsRequest, TopicsOp};

use super::{CheckedPermission, PermissionCheck, principal, topics_of};

/// The placeholder in a printed command if the broker's user is unknown.
const UNKNOWN_PRINCIPAL: &str = "User:FORWARDER";

impl PermissionCheck<'_> {
    /// Checks these permissions at the source for the broker's user. Empty if the target does not forward to
    /// the source.
    ///
    /// # Errors
    /// The target does not respond, or the source does not respond to the target.
    pub(super) fn check_forwarding(
        &self,
        rights: Vec<Right>,
    ) -> BoxFuture<'_, Result<Vec<CheckedPermission>, LinkerError>> {
        Box::pin(self.ask_broker(rights))
    }

    async fn ask_broker(&self, mut rights: Vec<Right>) -> Result<Vec<CheckedPermission>, LinkerError> {
        if !self.features.forwards_producers || rights.is_empty() {
            return Ok(Vec::new());
        }
        let topics: BTreeSet<String> =
            rights.iter().flat_map(|right| topics_of(right, &self.topics)).map(str::to_owned).collect();
        let request = LinkTopicsRequest {
            link: self.plan.family.clone(),
            topics: Vec::new(),
            op: TopicsOp::Describe,
            check_forwarding: Some(ForwardingCheck {
                source_cluster_id: self.source.cluster_id(),
                topics: Vec::from_iter(topics),
                groups: rights.iter().filter_map(group_of).cloned().collect(),
            }),
        };
        let response = match self.target.link_topics(&request).await {
            // A broker of version 0.1.0 forwards nothing.
            Err(ClientError::Unsupported { .. }) => return Ok(Vec::new()),
            response => response.map_err(LinkerError::cluster(Side::Target, "check permissions"))?,
        };
        if let Some(error) = response.error {
            if error.code == ResponseError::ClusterAuthorizationFailed.code() {
                return Ok(vec![self.not_a_link_principal()]);
            }
            let fix = error.fix.unwrap_or_else(|| "see the broker's log".into());
            return Err(LinkerError::Answer { side: Side::Target, problem: error.message, fix });
        }
        let Some(access) = response.forwarding else { return Ok(Vec::new()) };
        let principal = access.principal.unwrap_or_else(|| UNKNOWN_PRINCIPAL.into());
        let mut evaluated = Vec::new();
        if access.bypasses_acls {
            evaluated.push(without_authorizer());
        }
        if access.lacks_idempotent_write && rights.iter().any(|right| right.stage == Stage::Forwarding) {
            let purpose = "forward the records of idempotent producers";
            rights.push(Right::new(
                Stage::Forwarding,
                Resource::Cluster,
                &[Operation::IdempotentWrite],
                purpose,
            ));
        }
        for right in rights {
            let denied =
                if right.stage == Stage::Redeploy { &access.unreadable_topics } else { &access.denied };
            let is_denied = right.resource == Resource::Cluster
                || group_of(&right).is_some_and(|group| access.denied_groups.contains(group))
                || topics_of(&right, &self.topics).iter().any(|topic| denied.iter().any(|one| one == topic));
            let missing = right.operations.iter().filter(|_| is_denied).cloned().collect();
            let mut one = CheckedPermission::new(right, missing, self.source.config(), principal.clone());
            one.permission.what.push_str(", as the user in the broker's `sources:`");
            one.is_reported = self.source.offers(Capability::AuthorizedOperations);
            evaluated.push(one);
        }
        self.explain_denials(self.source, &mut evaluated).await;
        Ok(evaluated)
    }

    fn not_a_link_principal(&self) -> CheckedPermission {
        let principal = principal(self.target.config());
        let right = Right::new(
            Stage::Link,
            Resource::Cluster,
            &[Operation::ClusterAction],
            "mirror, and move clients",
        );
        let permission = Permission {
            is_assumed: false,
            what: "an entry in `link_principals` at the target".into(),
            granted: false,
            grant: format!(
                "add \"{principal}\" to `link_principals` in the broker's file, and restart the broker"
            ),
        };
        CheckedPermission {
            right: Right { side: Side::Target, ..right },
            principal,
            permission,
            is_reported: true,
        }
    }
}

/// The broker rejects redeployed producers. After their cutover, the link would write the records of any client back.
pub(super) fn without_authorizer() -> CheckedPermission {
    let purpose = "the source has ACLs, so the broker forwards no write without checking its sender";
    let right = Right::new(Stage::Forwarding, Resource::Cluster, &[Operation::Write], purpose);
    let permission = Permission {
        is_assumed: false,
        what: "an authorizer that restricts the topics".into(),
        granted: false,
        grant:
            "set `authorizer: acls` without `allow_everyone_if_no_acl_found` in the broker configuration, restart the \
                broker, and link the plan with `security: copy` (docs/guides/broker-authentication.md#acls)"
                .into(),
    };
    let right = Right { side: Side::Target, ..right };
    CheckedPermission { right, principal: "the target's broker".into(), permission, is_reported: true }
}

fn group_of(right: &Right) -> Option<&String> {
    if let Resource::Group(name) = &right.resource { Some(name) } else { None }
}
