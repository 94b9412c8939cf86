//! Finds out on which resources a source restricts its clients, and saves the result.
//!
//! A written-back topic accepts writes while its source is away, and the source gets them later. A broker that starts
//! during such an outage cannot query the source, so it relies on the result that a broker has saved last.

use std::time::Duration;

use kafka_protocol::messages::describe_acls_response::DescribeAclsResource;
use object_store::path::Path;
use object_store::{Error as StoreError, ObjectStore, ObjectStoreExt};
use serde::{Deserialize, Serialize};
use towpath_acl::WILDCARD;
use towpath_env::Env;
use towpath_env::retry::{Failure, RetryPolicy, retry};
use towpath_wire::client::admin::{has_anonymous_listener, has_authorizer, visible_acls};
use towpath_wire::client::{Client, ClientError};

use super::Source;
use super::lending::{Bypass, OpenResources};
use crate::acl::{Acl, Acls, Operation, Pattern, Permission, ResourceType};
use crate::principal::Principal;

const CHECK_INTERVAL: Duration = Duration::from_secs(10);

/// The resources on which a source may allow this broker more than another client.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum RestrictedResources {
    None,
    /// The source has no authorizer, but only clients with a login reach it.
    AllForAnonymous,
    CoveredBy(Acls),
    All,
}

impl RestrictedResources {
    /// Waits until the store responds. Ignores a damaged object, which the next check of the source replaces.
    pub async fn load(store: &dyn ObjectStore, cluster_id: &str, env: &Env) -> Option<RestrictedResources> {
        let path = path(cluster_id);
        let read = || async {
            match async { store.get(&path).await?.bytes().await }.await {
                Ok(bytes) => Ok(serde_json::from_slice(&bytes).ok()),
                Err(StoreError::NotFound { .. }) => Ok(None),
                Err(error) => Err(Failure::Transient(error)),
            }
        };
        retry(env, RetryPolicy::FOREVER, read).await.ok().flatten()
    }
}

fn path(cluster_id: &str) -> Path {
    Path::from_iter(["sources", &format!("{cluster_id}.restrictions")])
}

impl Source {
    /// Retries until the source responds.
    pub(super) async fn check_restrictions(&self, client: &Client) {
        let query = || async { self.query_restrictions(client).await.map_err(Failure::Transient) };
        let Ok(resources) = retry(client.env(), RetryPolicy::FOREVER, query).await else { return };
        let mut known = self.restricted_resources.lock();
        if resources == RestrictedResources::All && *known != RestrictedResources::All {
            tracing::warn!(source = self.name, "{}", Bypass::Acls);
        }
        *known = resources;
    }

    /// Never returns.
    pub(super) async fn watch_restrictions(&self, client: &Client, store: &dyn ObjectStore) {
        let mut saved = None;
        loop {
            let known = self.restricted_resources.lock().clone();
            // Only a broker without an authorizer loads them.
            if self.open_resources == OpenResources::All && saved.as_ref() != Some(&known) {
                match store
                    .put(&path(&client.cluster_id()), serde_json::json!(known).to_string().into())
                    .await
                {
                    Ok(_) => saved = Some(known),
                    Err(error) => {
                        tracing::info!(source = self.name, %error, "cannot save the source's restrictions; retrying")
                    }
                }
            }
            client.env().sleep(CHECK_INTERVAL).await;
            self.check_restrictions(client).await;
        }
    }

    async fn query_restrictions(&self, client: &Client) -> Result<RestrictedResources, ClientError> {
        if !has_authorizer(client).await? {
            let requires_login = self.has_login && !has_anonymous_listener(client).await?;
            return Ok(if requires_login {
                RestrictedResources::AllForAnonymous
            } else {
                RestrictedResources::None
            });
        }
        // Without a login, the broker is `User:ANONYMOUS` like any client, and only its address can give it more.
        if !self.has_login {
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
