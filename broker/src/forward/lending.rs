//! Keeps the broker from lending its permissions on a source.
//!
//! The source authorizes a forwarded request as the broker's own, so the broker must have checked the sender first. It
//! has not if it has no authorizer, or if it allows everyone a resource without ACLs. It then forwards nothing that the
//! source may restrict, except for its own user.

use super::restrictions::RestrictedResources;
use super::{Forwarding, NotForwarded, Source};
use crate::acl::Resource;
use crate::config::BrokerConfig;
use crate::metadata::{Image, TopicImage};
use crate::principal::Principal;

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
    /// This broker has a login on the source and no authorizer, and no broker has saved a check of the source.
    Unchecked,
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
            Bypass::Unchecked => "the source has not responded yet, and may restrict its clients",
        }
    }

    pub fn fix(self) -> &'static str {
        match self {
            Bypass::Acls | Bypass::AclsOfResource | Bypass::IgnoredAcls => {
                "set `authorizer: acls` without `allow_everyone_if_no_acl_found` in the broker configuration, and \
                 `security: copy` in the plan"
            }
            Bypass::Unchecked => {
                "start the source, or complete the migration with `towpath complete FAMILY --accept source-lost`"
            }
            Bypass::Login => {
                "connect the client to a listener that requires a login (docs/guides/broker-authentication.md)"
            }
        }
    }

    /// A change of ACLs can end the rejection, as when the link copies them, or a rollback removes its deny ACLs. So
    /// can the source's first response.
    pub fn is_retriable(self) -> bool {
        matches!(self, Bypass::AclsOfResource | Bypass::IgnoredAcls | Bypass::Unchecked)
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

impl Forwarding {
    pub fn check_sender(
        &self,
        image: &Image,
        source_cluster_id: &str,
        sender: &Principal,
        resource: Resource,
    ) -> Result<(), Bypass> {
        let bypass = match self.source(source_cluster_id) {
            Ok(source) => source.bypass(image, resource).filter(|_| !source.is_own_user(sender)),
            Err(reason) => self.bypass_without_source(image, source_cluster_id, reason, sender, resource),
        };
        match bypass {
            None => Ok(()),
            Some(Bypass::Login) if !sender.is_anonymous() => Ok(()),
            Some(bypass) => Err(bypass),
        }
    }

    /// A written-back topic accepts writes while its source is away, and the source gets them later.
    fn bypass_without_source(
        &self,
        image: &Image,
        source_cluster_id: &str,
        reason: NotForwarded,
        sender: &Principal,
        resource: Resource,
    ) -> Option<Bypass> {
        if self.open_resources != OpenResources::All {
            return None;
        }
        if reason == NotForwarded::NotYet && image.acls.cover(resource) {
            return Some(Bypass::IgnoredAcls);
        }
        let absent = || self.sources.iter().filter(|source| source.cluster_id.get().is_none());
        if reason == NotForwarded::NotYet && absent().all(|source| source.is_own_user(sender)) {
            return None;
        }
        match self.saved_restrictions.get(source_cluster_id) {
            Some(restricted) => restricted.bypass(resource, Bypass::Acls),
            None => absent().any(|source| source.has_login).then_some(Bypass::Unchecked),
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
    fn is_own_user(&self, sender: &Principal) -> bool {
        self.principal().is_some_and(|own| own == sender.to_string())
    }

    /// What an anonymous client's request for the resource would bypass.
    pub(super) fn bypass(&self, image: &Image, resource: Resource) -> Option<Bypass> {
        let of_acls = match self.open_resources {
            OpenResources::None => return None,
            OpenResources::WithoutAcls if image.acls.cover(resource) => return None,
            OpenResources::WithoutAcls => Bypass::AclsOfResource,
            OpenResources::All => Bypass::Acls,
        };
        self.restricted_resources.lock().bypass(resource, of_acls)
    }
}

impl RestrictedResources {
    fn bypass(&self, resource: Resource, of_acls: Bypass) -> Option<Bypass> {
        match self {
            RestrictedResources::None => None,
            RestrictedResources::AllForAnonymous => Some(Bypass::Login),
            RestrictedResources::CoveredBy(acls) => acls.cover(resource).then_some(of_acls),
            RestrictedResources::All => Some(of_acls),
        }
    }
}
