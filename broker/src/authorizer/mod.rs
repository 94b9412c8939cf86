//! Decides what clients may do, by the rules of Apache Kafka's `StandardAuthorizer`: super users may do
//! everything; otherwise a deny ACL overrides allow ACLs, and an operation that no ACL allows is denied.

pub(crate) mod audit_log;

use std::net::IpAddr;
use std::sync::Arc;

use kafka_protocol::ResponseError;
use towpath_env::Problem;

use crate::acl::{Acls, Operation, Resource, ResourceType, Rights};
use crate::client::ClientContext;
use crate::config::BrokerConfig;
use crate::metadata::{Image, Metadata};
use crate::principal::Principal;
use audit_log::AuditLog;

/// The authorizer of a broker.
pub struct Authorizer {
    /// `None`: every client may do everything.
    rules: Option<Rules>,
}

struct Rules {
    metadata: Metadata,
    super_users: Vec<Principal>,
    link_principals: Vec<Principal>,
    allow_everyone_if_no_acl_found: bool,
    audit: AuditLog,
}

impl Authorizer {
    /// After a disaster, the broker's configuration is often written again from memory.
    pub fn check_omission(config: &BrokerConfig, image: &Image) -> Result<(), Problem> {
        if config.authorizer.is_some() || image.acls.is_empty() {
            return Ok(());
        }
        let problem = Problem::new(
            "the store has ACLs, but the broker has no authorizer, so every client may read and change everything",
            "set `authorizer: acls` with `super_users` in the broker configuration, or `authorizer: none` to ignore the ACLs",
        );
        let is_exposed = config.served()?.iter().any(|listener| !listener.address.ip().is_loopback());
        if is_exposed && image.backups.restored_producer_id.is_some() {
            return Err(problem);
        }
        tracing::warn!("{problem}");
        Ok(())
    }

    /// The authorizer that `config` names. It follows the ACLs of `metadata`.
    pub fn new(config: &BrokerConfig, metadata: Metadata) -> Authorizer {
        if !config.has_authorizer() {
            return Authorizer { rules: None };
        }
        if config.super_users.is_empty() && metadata.image().acls.is_empty() {
            tracing::warn!(
                "every request will be denied: there is neither a super user nor an ACL; fix: set super_users in the \
                 broker configuration"
            );
        }
        Authorizer {
            rules: Some(Rules {
                metadata,
                super_users: config.super_users.clone(),
                link_principals: config.link_principals.clone(),
                allow_everyone_if_no_acl_found: config.allow_everyone_if_no_acl_found,
                audit: AuditLog::default(),
            }),
        }
    }

    /// Whether there is one.
    pub fn is_on(&self) -> bool {
        self.rules.is_some()
    }

    /// What `client` may do, as the ACLs stand now. `api` names its request in the audit log.
    pub fn access<'a>(&'a self, client: &'a ClientContext, api: &'static str) -> Access<'a> {
        let asking = self.rules.as_ref().map(|rules| Asking {
            rules,
            acls: Arc::clone(&rules.metadata.image().acls),
            client,
            host: client.peer.ip().to_canonical(),
            api,
        });
        Access { asking }
    }
}

/// What one client may do during one request.
pub struct Access<'a> {
    /// `None`: everything.
    asking: Option<Asking<'a>>,
}

struct Asking<'a> {
    rules: &'a Rules,
    acls: Arc<Acls>,
    client: &'a ClientContext,
    host: IpAddr,
    api: &'static str,
}

impl Access<'_> {
    /// Checks that the client may do what it asks for. A refusal is logged, and the error is Kafka's for this
    /// type of resource.
    pub fn check(&self, operation: Operation, resource: Resource) -> Result<(), ResponseError> {
        let Some(asking) = &self.asking else { return Ok(()) };
        let allowed = asking.rights(resource).permit(operation);
        asking.log(allowed, operation, resource);
        if allowed { Ok(()) } else { Err(resource.authorization_error()) }
    }

    /// Whether the client may do this. For lists that leave out what it may not see, and where another right
    /// would do: a refusal is not logged.
    pub fn allows(&self, operation: Operation, resource: Resource) -> bool {
        self.asking.as_ref().is_none_or(|asking| asking.rights(resource).permit(operation))
    }

    /// As [`Access::allows`], on at least one resource of a type (KIP-679).
    pub fn allows_somewhere(&self, operation: Operation, resource_type: ResourceType) -> bool {
        let Some(asking) = &self.asking else { return true };
        // What holds for a resource without a name holds for all names.
        asking.rights(Resource { resource_type, name: "" }).permit(operation)
            || asking.acls.allow_somewhere(&asking.client.principal, asking.host, resource_type, operation)
    }

    /// Checks that the client may send the requests of the linking service. They write what Kafka's own APIs
    /// never would, so no ACL allows them, not even to a super user.
    pub fn check_link(&self) -> Result<(), ResponseError> {
        let Some(asking) = &self.asking else { return Ok(()) };
        let allowed = asking.rules.link_principals.contains(&asking.client.principal);
        asking.log(allowed, Operation::ClusterAction, Resource::CLUSTER);
        if allowed { Ok(()) } else { Err(ResponseError::ClusterAuthorizationFailed) }
    }

    /// The operations that the client may do on a resource, as the `authorized_operations` of many responses
    /// have them.
    pub fn operations(&self, resource: Resource) -> i32 {
        let rights = self.asking.as_ref().map_or(Rights::EVERYTHING, |asking| asking.rights(resource));
        let permitted =
            resource.resource_type.operations().iter().filter(|operation| rights.permit(**operation));
        permitted.fold(0, |bits, operation| bits | operation.bit())
    }
}

impl Asking<'_> {
    fn rights(&self, resource: Resource) -> Rights {
        let principal = &self.client.principal;
        let everything = self.rules.super_users.contains(principal)
            || self.rules.allow_everyone_if_no_acl_found && !self.acls.cover(resource);
        if everything { Rights::EVERYTHING } else { self.acls.rights(principal, self.host, resource) }
    }

    fn log(&self, allowed: bool, operation: Operation, resource: Resource) {
        let Asking { rules, client, api, .. } = self;
        if allowed {
            rules.audit.allowed(client, api, operation, resource)
        } else {
            rules.audit.refused(client, api, operation, resource)
        }
    }
}
