//! Which of a plan's permissions each command needs. A dry run and its real run check the same ones.
//!
//! All functions fail if a cluster does not respond.

use futures::FutureExt;
use towpath_acl::Operation;
use towpath_linker_base::error::{LinkerError, Side};
use towpath_plans::gates::{
    Condition, Permission, Resource, Right, Stage, forwarding_rights, padding_right, rolling_rights,
};
use towpath_plans::model::TopicSelector;
use towpath_wire::client::admin::{describe_topic_configs, has_authorizer, has_idempotent_write};

use super::forwarding::without_authorizer;
use super::{CheckedPermission, PermissionCheck, principal};

impl CheckedPermission {
    /// Whether `link` cannot do its work because this is missing. Other missing permissions are warnings.
    pub fn stops_link(&self) -> bool {
        let right = &self.right;
        self.is_missing()
            && right.stage == Stage::Link
            && matches!(right.condition, Condition::Always | Condition::AccessDiffers)
            && (right.is_on_topics() || right.side == Side::Target)
    }
}

impl PermissionCheck<'_> {
    /// What `link` reports: everything that is missing until producers move.
    pub(crate) async fn missing_for_link(&self) -> Result<Vec<CheckedPermission>, LinkerError> {
        let mut evaluated = self.for_link().await?;
        evaluated.extend(self.forwarding_if_known(&self.plan.topics).await);
        evaluated.retain(CheckedPermission::is_missing);
        Ok(evaluated)
    }

    /// For `doctor`: the same as for `link`, and why each of the other required permissions could not be
    /// checked.
    pub(crate) async fn missing_and_unknown(
        &self,
    ) -> Result<(Vec<CheckedPermission>, Vec<String>), LinkerError> {
        let mut evaluated = self.for_link().await?;
        let unreported =
            evaluated.iter().filter(|evaluated| !evaluated.is_reported && evaluated.right.is_required());
        let mut unknown: Vec<String> = unreported
            .map(|evaluated| format!("the cluster does not report {}", evaluated.permission.what))
            .collect();
        match self.check_forwarding(self.of_broker(&self.plan.topics)).await {
            Ok(forwarding) => evaluated.extend(forwarding),
            Err(error) => {
                unknown.push(format!("forwarding cannot be checked: {}", error.message_and_fix().0))
            }
        }
        evaluated.retain(CheckedPermission::is_missing);
        Ok((evaluated, unknown))
    }

    async fn for_link(&self) -> Result<Vec<CheckedPermission>, LinkerError> {
        // The survey of groups reports what it cannot see.
        let mut evaluated = self
            .check(|right| {
                !right.is_for_write_back()
                    && (right.side, right.condition) != (Side::Source, Condition::UnplannedGroups)
            })
            .await?;
        self.drop_unused(&mut evaluated).await;
        evaluated.extend(self.idempotent_write().boxed().await?);
        Ok(evaluated)
    }

    /// The permission that the write-back needs on a source before Kafka 2.8. A plan does not show the
    /// version, so `rights` lacks it.
    async fn idempotent_write(&self) -> Result<Option<CheckedPermission>, LinkerError> {
        let granted = has_idempotent_write(self.source).await;
        let Some(granted) = granted.map_err(LinkerError::cluster(Side::Source, "query permissions"))? else {
            return Ok(None);
        };
        let right =
            Right::new(Stage::Producers, Resource::Cluster, &[Operation::IdempotentWrite], "write back");
        let missing = right.operations.iter().filter(|_| !granted).cloned().collect();
        Ok(Some(CheckedPermission::new(
            right,
            missing,
            self.source.config(),
            principal(self.source.config()),
        )))
    }

    /// What `status` reports of the service's own permissions.
    pub(super) async fn missing_for_status(
        &self,
        is_written_back: bool,
    ) -> Result<Vec<CheckedPermission>, LinkerError> {
        let is_reported = |right: &Right| {
            matches!(right.condition, Condition::Always | Condition::TopicChanges)
                && (is_written_back || !right.is_for_write_back())
        };
        let mut evaluated = self.check(is_reported).await?;
        evaluated.retain(CheckedPermission::is_missing);
        Ok(evaluated)
    }

    /// What `status` reports of the permissions that the bundled broker checks.
    pub(super) async fn missing_for_forwarding(
        &self,
        is_written_back: bool,
    ) -> Result<Vec<CheckedPermission>, LinkerError> {
        let written = if is_written_back { &[][..] } else { &self.plan.topics };
        let mut evaluated = self.check_forwarding(self.of_broker(written)).await?;
        evaluated.retain(CheckedPermission::is_missing);
        Ok(evaluated)
    }

    /// For a cutover or rollback of the plan's groups. `forwarded`: the outputs that their applications will
    /// write through the target.
    pub(crate) async fn for_groups(
        &self,
        forwarded: &[TopicSelector],
    ) -> Result<Vec<Permission>, LinkerError> {
        let is_needed = |right: &Right| {
            matches!(right.stage, Stage::Link | Stage::Move)
                && matches!(right.condition, Condition::Always | Condition::SizeRetention)
        };
        let (mut evaluated, forwarding) =
            tokio::try_join!(self.check(is_needed), self.check_forwarding(self.of_broker(forwarded)))?;
        self.drop_unused(&mut evaluated).await;
        Ok(evaluated.into_iter().chain(forwarding).map(observed).collect())
    }

    /// For a move of producers. Both directions need the same, so that a cutover is blocked if its rollback
    /// would be.
    pub(crate) async fn for_producers(&self, changes_acls: bool) -> Result<Vec<Permission>, LinkerError> {
        let padding = padding_right(&self.plan.family).resource;
        let is_needed = |right: &Right| {
            copies_records(right)
                || (right.resource == padding && right.is_required())
                || (changes_acls && right.condition == Condition::DenyDirect)
        };
        let (mut evaluated, forwarding) = tokio::try_join!(
            self.check(is_needed),
            self.check_forwarding(forwarding_rights(&self.plan.topics))
        )?;
        evaluated.extend(self.idempotent_write().boxed().await?);
        Ok(evaluated.into_iter().chain(forwarding).map(observed).collect())
    }

    /// What is missing to write back the records that the bundled broker has accepted since a failover. Without an
    /// authorizer it has checked no producer, which is safe only if the source allows every client as much.
    pub(crate) async fn missing_for_failover_return(&self) -> Result<Vec<CheckedPermission>, LinkerError> {
        let failed = |side| LinkerError::cluster(side, "check for an authorizer");
        if !self.features.forwards_producers
            || has_authorizer(self.target).await.map_err(failed(Side::Target))?
            || !has_authorizer(self.source).await.map_err(failed(Side::Source))?
        {
            return Ok(Vec::new());
        }
        let evaluated = self.check_forwarding(forwarding_rights(&self.plan.topics)).await?;
        let is_allowed = !evaluated.is_empty() && !evaluated.iter().any(CheckedPermission::is_missing);
        Ok(if is_allowed { Vec::new() } else { vec![without_authorizer()] })
    }

    /// What is missing to read and write the topics on both clusters: for `strays copy`, and the comparison
    /// of `complete`.
    pub(crate) async fn missing_for_records(&self) -> Result<Vec<CheckedPermission>, LinkerError> {
        let mut evaluated = self.check(copies_records).await?;
        evaluated.retain(CheckedPermission::is_missing);
        Ok(evaluated)
    }

    /// What the broker's user needs to forward the plan's rolling groups, and the records of the `written`
    /// topics.
    fn of_broker(&self, written: &[TopicSelector]) -> Vec<Right> {
        [forwarding_rights(written), rolling_rights(self.plan)].concat()
    }

    /// The broker's connection to the source does not affect mirroring, so its failure must not hide the
    /// other results.
    async fn forwarding_if_known(&self, written: &[TopicSelector]) -> Vec<CheckedPermission> {
        self.check_forwarding(self.of_broker(written)).await.unwrap_or_else(|error| {
            tracing::info!(
                family = self.plan.family,
                error = error.one_line(),
                "cannot check the permissions for forwarding"
            );
            Vec::new()
        })
    }

    /// Drops a missing permission for partition sizes if no topic has `retention.bytes`.
    async fn drop_unused(&self, evaluated: &mut Vec<CheckedPermission>) {
        let is_for_sizes = |evaluated: &CheckedPermission| {
            evaluated.is_missing() && evaluated.right.condition == Condition::SizeRetention
        };
        if !evaluated.iter().any(is_for_sizes) {
            return;
        }
        let topics: Vec<String> = self.topics.iter().cloned().collect();
        let described = describe_topic_configs(self.source, &topics).boxed().await.unwrap_or_default();
        let mut limits = described
            .values()
            .flatten()
            .filter_map(|configs| configs.get("retention.bytes")?.value.as_deref());
        if limits.all(|limit| limit.starts_with('-')) {
            evaluated.retain(|evaluated| !is_for_sizes(evaluated));
        }
    }
}

fn observed(checked: CheckedPermission) -> Permission {
    Permission { is_assumed: !checked.is_reported && !checked.is_missing(), ..checked.permission }
}

fn copies_records(right: &Right) -> bool {
    right.is_required() && right.is_on_topics() && matches!(right.stage, Stage::Link | Stage::Producers)
}
