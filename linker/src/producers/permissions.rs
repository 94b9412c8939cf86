//! The permissions of the commands that move producers, copy direct writes, and end the write-back.

use std::collections::BTreeSet;

use towpath_acl::Operation;
use towpath_linker_base::cluster::denied::StopCheck;
use towpath_linker_base::error::LinkerError;
use towpath_plans::Side;
use towpath_plans::gates::{Permission, Risk};
use towpath_plans::transition::MoveKind;
use towpath_wire::client::TopicPartition;

use super::{Direct, Producers};
use crate::link::access::permissions::{CheckedPermission, PermissionCheck, describe_missing};

impl Producers {
    /// For the gate `permissions`.
    pub(super) async fn permissions(
        &self,
        verb: MoveKind,
        direct: &Direct,
    ) -> Result<Vec<Permission>, LinkerError> {
        let (link, record) = (&self.link, self.record());
        let changes_acls = if verb == MoveKind::Cutover { direct.deny } else { !record.denied.is_empty() };
        let mut permissions =
            PermissionCheck::of(&link.plan, &link.mirror).for_producers(changes_acls).await?;
        // The bundled broker forwards under its own principal. Otherwise the applications return to the
        // source themselves.
        if verb == MoveKind::Rollback && !link.mirror.features.forwards_producers {
            let reported = link.mirror.worker_pool().reported_principals(&link.source.id);
            let check = StopCheck::of_topics(&link.source).with_workers(reported).await;
            permissions.extend(check.locking_out(&record.topics).await);
        }
        if verb == MoveKind::Cutover && permissions.iter().all(|one| one.granted) {
            permissions.extend(Box::pin(self.denied_transactional_ids()).await?);
        }
        if link.mirror.missing_padding() > 0 {
            permissions.push(Box::pin(link.mirror.padding_permission()).await?);
        }
        Ok(permissions)
    }

    /// The number of direct writes that wait to be copied.
    ///
    /// # Errors
    /// A permission for the copy is missing, or a cluster does not respond.
    pub(super) async fn copyable_strays(
        &self,
        withheld: &BTreeSet<TopicPartition>,
    ) -> Result<u64, LinkerError> {
        let mirror = &self.link.mirror;
        let missing = PermissionCheck::of(&self.link.plan, mirror).missing_for_records().await?;
        let check = |is_needed: &dyn Fn(&CheckedPermission) -> bool| match describe_missing(
            missing.iter().filter(|one| is_needed(one)),
        ) {
            Some((what, grants)) => {
                Err(LinkerError::refused(format!("cannot copy direct writes: {what}"), grants))
            }
            None => Ok(()),
        };
        check(&|evaluated| !only_writes(evaluated))?;
        let mut strays = match mirror.strays().await {
            Err(error) if error.is_missing_right() => return check(&|_| true).and(Err(error)),
            strays => strays?,
        };
        strays.retain(|strays| strays.records > strays.copied);
        strays.retain(|strays| {
            strays.side == Side::Target
                || !withheld.contains(&TopicPartition::new(strays.topic.as_str(), strays.partition))
        });
        check(&|evaluated| strays.iter().any(|strays| strays.side.other() == evaluated.right.side))?;
        Ok(strays.iter().map(|strays| strays.records - strays.copied).sum())
    }

    /// Whether the permissions let `complete` compare both sides to the end.
    ///
    /// # Errors
    /// One is missing, or a cluster does not respond.
    pub async fn check_comparison_permissions(&self) -> Result<(), LinkerError> {
        let link = &self.link;
        let mut missing = PermissionCheck::of(&link.plan, &link.mirror).missing_for_records().await?;
        // A deny ACL for `User:*` stops the write-back. The comparison records what it then leaves out.
        missing.retain(|evaluated| !only_writes(evaluated));
        let Some((what, grants)) = describe_missing(&missing) else { return Ok(()) };
        Err(LinkerError::overridable(
            Risk::Diff,
            format!("the sides cannot be compared to the end: {what}"),
            format!("{grants}; or accept with --accept diff that the sides may differ"),
        ))
    }
}

fn only_writes(missing: &CheckedPermission) -> bool {
    missing.right.operations == [Operation::Write.to_string()]
}
