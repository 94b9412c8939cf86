//! The audit log: denied requests, and changes of permissions. Its lines have the target `towpath::audit`, so
//! that a filter can select them.

use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;

use towpath_env::rate_limit::{RateLimits, Suppressed};

use crate::acl::{Operation, Resource, ResourceType};
use crate::client::ClientContext;
use crate::principal::Principal;

/// Target of all lines.
const TARGET: &str = "towpath::audit";
/// The same refusal of the same client is logged once in this time.
const INTERVAL: Duration = Duration::from_secs(60);
/// Most refusals of one principal logged in that time. Clients choose the names that they ask for, and could
/// fill the log.
const LINES_MAX: usize = 100;
/// Principals whose refusals are logged in that time.
const PRINCIPALS_MAX: usize = 1_000;

/// Writes one line per refusal and [`INTERVAL`].
pub struct AuditLog {
    refusals: RateLimits<Principal, Refusal>,
}

/// What makes two refusals of a principal the same.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Refusal {
    host: Arc<str>,
    client_id: Arc<str>,
    api: &'static str,
    operation: Operation,
    resource_type: ResourceType,
    name: String,
}

impl Default for AuditLog {
    fn default() -> AuditLog {
        AuditLog { refusals: RateLimits::every(INTERVAL, PRINCIPALS_MAX, LINES_MAX) }
    }
}

/// A client changed who may log in or do what: `change` says how, `subject` whom or what it concerns.
pub fn note_change(client: &ClientContext, change: &'static str, subject: &dyn Display) {
    let (principal, client_id) = (&client.principal, &*client.client_id);
    tracing::info!(target: TARGET, %principal, host = host(client), client_id, change, %subject, "access changed");
}

impl AuditLog {
    /// A client did what it may. Costs nothing unless the log has level `debug`.
    pub fn allowed(&self, client: &ClientContext, api: &'static str, operation: Operation, on: Resource) {
        tracing::debug!(
            target: TARGET,
            principal = %client.principal,
            ?operation,
            resource_type = ?on.resource_type,
            resource = on.name,
            host = host(client),
            client_id = &*client.client_id,
            api,
            "access allowed"
        );
    }

    /// A client asked for what it may not.
    pub fn refused(&self, client: &ClientContext, api: &'static str, operation: Operation, on: Resource) {
        let refusal = Refusal {
            host: Arc::clone(&client.client_host),
            client_id: Arc::clone(&client.client_id),
            api,
            operation,
            resource_type: on.resource_type,
            name: on.name.to_owned(),
        };
        match self.refusals.due(client.principal.clone(), refusal) {
            Ok(repeated) => tracing::warn!(
                target: TARGET,
                principal = %client.principal,
                ?operation,
                resource_type = ?on.resource_type,
                resource = on.name,
                host = host(client),
                client_id = &*client.client_id,
                api,
                repeated,
                "access denied"
            ),
            Err(Suppressed::TooMany(Some(omitted))) => {
                let (principal, host) = (&client.principal, host(client));
                tracing::warn!(target: TARGET, %principal, host, omitted, "too many denials to log individually");
            }
            Err(Suppressed::Repeated | Suppressed::TooMany(None)) => {}
        }
    }
}

fn host(client: &ClientContext) -> &str {
    client.client_host.trim_start_matches('/')
}
