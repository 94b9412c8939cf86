//! The permissions of one group's move, on both clusters.

use towpath_linker_base::cluster::acls::Listing;
use towpath_linker_base::cluster::denied::StopCheck;
use towpath_linker_base::error::{LinkerError, Side};
use towpath_plans::Plan;
use towpath_plans::acls::{Acl, denied_fetches, denied_writes, group_principals};
use towpath_plans::gates::{Observations, Permission, is_thread_transactional_id};
use towpath_plans::model::TopicSelector;
use towpath_plans::transition::MoveKind;
use towpath_wire::client::TopicPartition;
use towpath_wire::client::admin::list_transactions;

use super::Observer;
use crate::link::access::permissions::{PermissionCheck, principal};

pub(super) struct Permissions {
    pub checked: Vec<Permission>,
    /// See [`Observations::target_hides_acls`].
    pub target_hides_acls: bool,
}

impl Observer<'_> {
    /// Each permission, with whether it is granted and the command that grants it.
    ///
    /// # Errors
    /// A cluster does not respond.
    pub(super) async fn permissions(&self, verb: MoveKind) -> Result<Permissions, LinkerError> {
        // The other groups of the plan do not move now.
        let plan = Plan { groups: vec![self.group.clone()], ..self.family.plan_without_groups.clone() };
        let is_forwarded = |topic: &&String| {
            let owning_link = self.topics.owning_link_of(&TopicPartition::new(topic.as_str(), 0));
            verb == MoveKind::Cutover
                && owning_link
                    .is_some_and(|(owning_link, _)| owning_link.link.mirror.origin() == Side::Source)
        };
        let forwarded: Vec<_> =
            self.group.writes.iter().filter(is_forwarded).cloned().map(TopicSelector::Name).collect();
        let mut permissions = PermissionCheck::of(&plan, &self.link.mirror).for_groups(&forwarded).await?;
        let mut target_hides_acls = false;
        if verb == MoveKind::Rollback {
            let group = std::slice::from_ref(&self.group.name);
            permissions.extend(StopCheck::of_groups(&self.link.source).locking_out(group).await);
            if self.source.is_watched() {
                permissions.extend(Box::pin(self.denied_to_job()).await?);
            }
        } else if self.group.is_application() {
            match Listing::of(&self.link.target.client)
                .await
                .map_err(LinkerError::cluster(Side::Target, "list ACLs"))?
            {
                Listing::Acls(acls) => {
                    permissions.extend(Box::pin(self.denied_to_transactions(&acls)).await?)
                }
                Listing::NoAuthorizer => {}
                Listing::Hidden => target_hides_acls = true,
            }
        }
        Ok(Permissions { checked: permissions, target_hides_acls })
    }

    /// The deny ACLs on topics that `complete` recommends for a consumer that uses `assign()`.
    async fn denied_to_job(&self) -> Result<Vec<Permission>, LinkerError> {
        let source = &self.link.source;
        let listing =
            Listing::of(&source.client).await.map_err(LinkerError::cluster(Side::Source, "list ACLs"))?;
        let topics = Vec::from_iter(self.source.positions().await?.into_iter().map(|at| at.topic));
        let mut principals = group_principals(listing.acls(), &[self.group.name.clone()].into());
        principals.remove(&principal(&source.config));
        let missing = |acl: &Acl| Permission {
            is_assumed: false,
            what: format!("Read at the source, where {acl}"),
            granted: false,
            grant: acl.remove(&source.config.bootstrap.join(",")),
        };
        Ok(denied_fetches(listing.acls(), &principals, &topics).into_iter().map(missing).collect())
    }

    /// What the target's ACLs deny the application's transactions. A held application runs none, so it would
    /// fail only after the move.
    async fn denied_to_transactions(&self, at_target: &[Acl]) -> Result<Vec<Permission>, LinkerError> {
        let (group, source, target) = (self.group, &self.link.source, &self.link.target);
        let at_source =
            Listing::of(&source.client).await.map_err(LinkerError::cluster(Side::Source, "list ACLs"))?;
        let has_threads = group.is_streams()
            && match list_transactions(&source.client, &[]).await {
                Ok(listed) => {
                    listed.iter().any(|one| is_thread_transactional_id(&group.name, &one.transactional_id))
                }
                // Before Kafka 3.0, exactly-once processing cannot be ruled out.
                Err(error) if error.is_unsupported() => true,
                Err(error) => return Err(LinkerError::cluster(Side::Source, "list transactions")(error)),
            };
        let (service, address) = ([principal(&target.config)], target.config.bootstrap.join(","));
        let denied = denied_writes(group, has_threads, at_source.acls(), at_target, &service, &address);
        Ok(denied
            .into_iter()
            .map(|(what, grant)| Permission { is_assumed: false, what, granted: false, grant })
            .collect())
    }

    /// Reports only the permissions, for when a cluster denies access to the group or its topics.
    ///
    /// # Errors
    /// Returns `refused` if it is not an authorization error, or if no permission is known to be missing.
    pub(super) async fn only_permissions(
        &self,
        verb: MoveKind,
        refused: LinkerError,
    ) -> Result<Observations, LinkerError> {
        if !refused.is_missing_right() {
            return Err(refused);
        }
        let permissions = self.permissions(verb).await?.checked;
        if permissions.iter().all(|permission| permission.granted) {
            return Err(refused);
        }
        Ok(Observations { permissions: Some(self.now(permissions)), ..Observations::default() })
    }
}
