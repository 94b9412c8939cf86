//! Keeps the link from copying a topic to a target that admits clients which the source rejects. The check runs
//! before `link`, and again before the link begins to mirror each topic. [`Exposure`] has the rules.

use std::sync::Arc;

use futures::FutureExt;
use towpath_linker_base::cluster::Cluster;
use towpath_linker_base::cluster::acls::Listing;
use towpath_linker_base::cluster::shared_query::{PerCluster, SharedQuery, Sharing};
use towpath_linker_base::error::{LinkerError, Side};
use towpath_linker_base::outage::named;
use towpath_plans::acls::{Exposure, ReadAccess, ResourceType};
use towpath_plans::gates::Risk;
use towpath_plans::model::Security;
use towpath_wire::client::ClientError;
use towpath_wire::client::admin::has_anonymous_listener;
use towpath_wire::private::MIRROR_APPEND;

use super::admission::{Accounts, ListedAccounts};
use super::permissions::{DefaultAccess, known_principal};

pub(crate) struct ExposureCheck {
    pub source: Cluster,
    pub target: Cluster,
    pub security: Security,
    pub listings: Arc<PerCluster<SharedQuery<ListedAccounts>>>,
}

impl ExposureCheck {
    /// The topics that the target would expose.
    ///
    /// # Errors
    /// A cluster does not respond.
    pub async fn exposed(
        &self,
        topics: &[String],
        sharing: Sharing,
    ) -> Result<Vec<(String, Exposure)>, LinkerError> {
        if topics.is_empty() {
            return Ok(Vec::new());
        }
        let failed = |side| LinkerError::cluster(side, "check which clients may read the topics");
        let (mut source, is_source_listed) =
            self.observe(&self.source, sharing).boxed().await.map_err(failed(Side::Source))?;
        if source.is_service_anonymous && source.acls.is_none() {
            return Ok(Vec::new());
        }
        let (mut target, is_target_listed) =
            self.observe(&self.target, sharing).boxed().await.map_err(failed(Side::Target))?;
        if is_target_listed && topics.iter().any(|topic| target.lacks_acl(topic)) {
            let default =
                default_access(&self.target, &target).boxed().await.map_err(failed(Side::Target))?;
            target.allows_without_acl = default == DefaultAccess::Allowed;
        }
        if self.security == Security::Copy
            && let (Some(at_source), Some(at_target)) = (&source.acls, &mut target.acls)
        {
            let own = known_principal(&self.source.config);
            let copied = at_source.iter().filter(|acl| {
                Some(&acl.principal) != own.as_ref()
                    && topics.iter().any(|it| acl.covers(ResourceType::Topic, it))
            });
            at_target.extend(copied.cloned());
        }
        let compare = |source: &ReadAccess| {
            let exposed =
                topics.iter().filter_map(|it| Some((it.clone(), Exposure::of(it, source, &target)?)));
            Vec::from_iter(exposed)
        };
        // A cluster logs the probe's denials, so the source is probed only if its default can remove a finding.
        if compare(&source).iter().any(|(topic, _)| source.lacks_acl(topic)) {
            source.allows_without_acl = source.is_service_anonymous
                || (is_source_listed
                    && default_access(&self.source, &source).boxed().await.map_err(failed(Side::Source))?
                        == DefaultAccess::Allowed);
        }
        Ok(compare(&source))
    }

    /// Also returns whether the cluster has listed its ACLs.
    async fn observe(&self, cluster: &Cluster, sharing: Sharing) -> Result<(ReadAccess, bool), ClientError> {
        let listing = Accounts::read(cluster, &self.listings.of(cluster), sharing).await?.acls;
        let has_login = cluster.config.security.has_login();
        let (acls, is_listed) = match listing {
            Listing::Acls(acls) => (Some(acls), true),
            Listing::Hidden => (Some(Vec::new()), false),
            Listing::NoAuthorizer => (None, false),
        };
        // With an authorizer, the service usually may not describe the brokers, and the denial would be logged.
        let has_anonymous_listener =
            has_login && acls.is_none() && has_anonymous_listener(&cluster.client).await?;
        let access = ReadAccess {
            is_service_anonymous: !has_login,
            has_anonymous_listener,
            acls,
            allows_without_acl: false,
        };
        Ok((access, is_listed))
    }

    /// The rejection of `topics`, which have this exposure. `retry` completes the sentence "to accept that, …".
    pub fn rejection(&self, topics: &[&str], exposure: Exposure, retry: &str) -> LinkerError {
        let (source, target) = (&self.source.name, &self.target.name);
        let (cause, fix) = match exposure {
            Exposure::NoLogin => (
                "needs no login",
                format!("require a login and ACLs on {target}, and give the service a login there"),
            ),
            Exposure::NoAuthorizer => (
                "has no authorizer",
                format!("enable the authorizer of {target}, and set `security: copy` in the plan"),
            ),
            Exposure::NoAcl => (
                "allows everyone a topic without ACLs",
                format!("add an ACL for each of these topics on {target}"),
            ),
            Exposure::EverybodyAllowed => (
                "has an ACL that allows User:* to read",
                format!("replace that ACL on {target} by ACLs for named principals"),
            ),
        };
        LinkerError::overridable(
            Risk::OpenTarget,
            format!("clients that {source} rejects could read {} on {target}, which {cause}", named(topics)),
            format!("{fix}; or, to accept that, {retry}"),
        )
    }
}

async fn default_access(cluster: &Cluster, access: &ReadAccess) -> Result<DefaultAccess, ClientError> {
    if cluster.client.supports(MIRROR_APPEND, 0)
        && let Some(reported) = DefaultAccess::reported(&cluster.client).await
    {
        return Ok(reported);
    }
    DefaultAccess::probe(&cluster.client, access.acls.as_deref().unwrap_or_default()).await
}
