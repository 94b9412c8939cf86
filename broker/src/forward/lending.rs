//! Keeps the broker from lending its permissions on a source.
//!
//! The source authorizes a forwarded request as the broker's own, so the broker must have checked the sender first. It
//! has not if it has no authorizer, or if it allows everyone a resource without ACLs. It then forwards nothing that the
//! source may restrict, except for its own user.

use std::time::Duration;

use kafka_protocol::messages::describe_acls_response::DescribeAclsResource;
use towpath_acl::WILDCARD;
use towpath_env::retry::{Failure, RetryPolicy, retry};
use towpath_wire::client::admin::{has_authorizer, visible_acls};
use towpath_wire::client::{Client, ClientError};

use super::listeners::has_anonymous_listener;
use super::{Forwarding, NotForwarded, Source};
use crate::acl::{Acl, Acls, Operation, Pattern, Permission, Resource, ResourceType};
use crate::config::BrokerConfig;
use crate::metadata::{Image, TopicImage};
use crate::principal::Principal;

const CHECK_INTERVAL: Duration = Duration::from_secs(10);

/// The check of the source that a forwarded request would bypass.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{}, so the broker passes nothing on to the source; fix: {}", self.cause(), self.fix())]
pub enum Bypass {
    /// This broker has no authorizer.
    Acls,
    /// This broker allows everyone the resource, because it has no ACLs here.
    AclsOfResource,
    Login,
    /// This broker has not reached the source since its start, and ignores its own ACLs of the resource.
    IgnoredAcls,
}

impl Bypass {
    pub fn cause(self) -> &'static str {
        match self {
            Bypass::Acls | Bypass::AclsOfResource => {
                "the source has ACLs, but this broker allows every client"
            }
            Bypass::Login => "the source requires a login, but the client is anonymous",
            Bypass::IgnoredAcls => {
                "the source has not responded yet, and this broker ignores the ACLs in its store"
            }
        }
    }

    pub fn fix(self) -> &'static str {
        match self {
            Bypass::Acls | Bypass::AclsOfResource | Bypass::IgnoredAcls => {
                "set `authorizer: acls` without `allow_everyone_if_no_acl_found` in the broker configuration, and \
                 `security: copy` in the plan"
            }
            Bypass::Login => {
                "connect the client to a listener that requires a login (docs/guides/broker-authentication.md)"
            }
        }
    }

    /// A change of ACLs can end the rejection, as when the link copies them, or a rollback removes its deny ACLs. So
    /// can the source's first response.
    pub fn is_retriable(self) -> bool {
        matches!(self, Bypass::AclsOfResource | Bypass::IgnoredAcls)
    }
}

/// The resources on which this broker allows every client.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum OpenResources {
    None,
    WithoutAcls,
    All,
}

impl OpenResources {
    pub fn of(config: &BrokerConfig) -> OpenResources {
        if !config.has_authorizer() {
            OpenResources::All
        } else if config.allow_everyone_if_no_acl_found {
            OpenResources::WithoutAcls
        } else {
            OpenResources::None
        }
    }
}

/// The resources on which a source may allow this broker more than another client.
pub(super) enum RestrictedResources {
    None,
    /// The source has no authorizer, but only clients with a login reach it.
    AllForAnonymous,
    CoveredBy(Acls),
    All,
}

impl Forwarding {
    pub fn check_sender(
        &self,
        image: &Image,
        source_cluster_id: &str,
        sender: &Principal,
        resource: Resource,
    ) -> Result<(), Bypass> {
        let source = match self.source(source_cluster_id) {
            Ok(source) => source,
            // A written-back topic accepts writes while its source is away, and the source gets them later.
            Err(NotForwarded::NotYet)
                if self.open_resources == OpenResources::All && image.acls.cover(resource) =>
            {
                return Err(Bypass::IgnoredAcls);
            }
            Err(NotForwarded::NotYet | NotForwarded::Unknown) => return Ok(()),
        };
        match source.bypass(image, resource) {
            None => Ok(()),
            Some(Bypass::Login) if !sender.is_anonymous() => Ok(()),
            Some(_) if source.principal() == Some(sender.to_string()) => Ok(()),
            Some(bypass) => Err(bypass),
        }
    }

    /// As [`Forwarding::check_sender`], if writes to the topic are forwarded or written back.
    pub fn check_writer(&self, image: &Image, topic: &TopicImage, sender: &Principal) -> Result<(), Bypass> {
        let Some(mirror) = topic.mirror.as_ref() else { return Ok(()) };
        if topic.active_link().is_none() {
            return Ok(());
        }
        match self.check_sender(image, &mirror.source_cluster_id, sender, Resource::topic(&topic.name)) {
            // The producer cutover has compared the ACLs, and has then added its own on the source.
            Err(Bypass::AclsOfResource) if topic.is_written_back() => Ok(()),
            checked => checked,
        }
    }
}

impl Source {
    /// What an anonymous client's request for the resource would bypass.
    pub(super) fn bypass(&self, image: &Image, resource: Resource) -> Option<Bypass> {
        let of_acls = match self.open_resources {
            OpenResources::None => return None,
            OpenResources::WithoutAcls if image.acls.cover(resource) => return None,
            OpenResources::WithoutAcls => Bypass::AclsOfResource,
            OpenResources::All => Bypass::Acls,
        };
        match &*self.restricted_resources.lock() {
            RestrictedResources::None => None,
            RestrictedResources::AllForAnonymous => Some(Bypass::Login),
            RestrictedResources::CoveredBy(acls) => acls.cover(resource).then_some(of_acls),
            RestrictedResources::All => Some(of_acls),
        }
    }

    /// Retries until the source responds.
    pub(super) async fn check_restrictions(&self, client: &Client) {
        let query = || async { self.query_restrictions(client).await.map_err(Failure::Transient) };
        let Ok(found) = retry(client.env(), RetryPolicy::FOREVER, query).await else { return };
        let mut known = self.restricted_resources.lock();
        if matches!(found, RestrictedResources::All) && !matches!(*known, RestrictedResources::All) {
            tracing::warn!(source = self.name, "{}", Bypass::Acls);
        }
        *known = found;
    }

    pub(super) async fn watch_restrictions(&self, client: &Client) {
        loop {
            client.env().sleep(CHECK_INTERVAL).await;
            self.check_restrictions(client).await;
        }
    }

    async fn query_restrictions(&self, client: &Client) -> Result<RestrictedResources, ClientError> {
        let has_login = client.config().security.has_login();
        if !has_authorizer(client).await? {
            let requires_login = has_login && !has_anonymous_listener(client).await?;
            return Ok(if requires_login {
                RestrictedResources::AllForAnonymous
            } else {
                RestrictedResources::None
            });
        }
        // Without a login, the broker is `User:ANONYMOUS` like any client, and only its address can give it more.
        if !has_login {
            let Some(mut resources) = visible_acls(client).await? else {
                return Ok(RestrictedResources::All);
            };
            resources.retain(|resource| resource.acls.iter().any(|acl| &*acl.host != WILDCARD));
            return Ok(RestrictedResources::CoveredBy(covering(&resources)));
        }
        // The login may be a super user, so a resource without ACLs is open only if the broker's configuration says so.
        if self.open_resources == OpenResources::All {
            return Ok(RestrictedResources::All);
        }
        Ok(match visible_acls(client).await? {
            Some(resources) => RestrictedResources::CoveredBy(covering(&resources)),
            None => RestrictedResources::All,
        })
    }
}

/// One ACL for each of the patterns, because only [`Acls::cover`] reads them.
fn covering(resources: &[DescribeAclsResource]) -> Acls {
    let mut acls = Acls::default();
    for resource in resources {
        let Some(resource_type) = ResourceType::from_code(resource.resource_type) else { continue };
        acls.insert(Acl {
            resource_type,
            name: resource.resource_name.to_string(),
            pattern: Pattern::from_code(resource.pattern_type).unwrap_or(Pattern::Prefixed),
            principal: Principal::anonymous(),
            host: WILDCARD.to_owned(),
            operation: Operation::All,
            permission: Permission::Deny,
        });
    }
    acls
}
