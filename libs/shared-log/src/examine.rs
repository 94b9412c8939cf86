//! What `towpath doctor` finds out about a bucket: the identity in use, and whether it may send every kind of request.

use std::sync::Arc;

use futures::TryStreamExt;
use object_store::path::Path;
use object_store::{ObjectStore, ObjectStoreExt};
use serde::{Deserialize, Serialize};
use towpath_env::{Env, Problem};

use crate::open::identity;
use crate::{StoreRole, advice, open_store_in, probe};

/// A broker sends this to `doctor` as JSON.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Examined {
    pub url: String,
    pub identity: Outcome,
    /// `None` if there were no credentials to try.
    pub requests: Option<Outcome>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(tag = "outcome", rename_all = "lowercase")]
pub enum Outcome {
    Passed { message: String },
    Failed { message: String, fix: String },
}

pub fn is_bucket(url: &str) -> bool {
    ["s3://", "gs://", "az://"].iter().any(|scheme| url.starts_with(scheme))
}

/// Uses the environment of this process, and writes only below `probe/`.
pub async fn examine_bucket(url: &str, role: StoreRole, env: &Env) -> Examined {
    let outcome = |result: Result<String, Problem>| match result.map_err(|problem| role.adapt(problem)) {
        Ok(message) => Outcome::Passed { message },
        Err(problem) => Outcome::Failed { fix: problem.fix().unwrap_or_default(), message: problem.message },
    };
    let environment = role.environment(url);
    let identity = identity(url, &environment).await;
    let mut requests = None;
    if identity.is_ok() {
        requests = Some(outcome(Box::pin(try_requests(url, role, &environment, env)).await));
    }
    Examined { url: url.to_owned(), identity: outcome(identity), requests }
}

async fn try_requests(
    url: &str,
    role: StoreRole,
    environment: &[(String, String)],
    env: &Env,
) -> Result<String, Problem> {
    let store = open_store_in(url, environment).await.map_err(|error| error.problem())?;
    if role == StoreRole::Backup {
        try_plain_requests(&store, env).await?;
        return Ok("puts, overwrites, reads, listings and deletes work".to_owned());
    }
    probe(&store, env).await.map_err(|error| error.problem())?;
    try_plain_requests(&store, env).await?;
    Ok("put-if-absent, overwrites, range reads, listings and deletes work".to_owned())
}

/// A policy can allow new objects and deny overwrites, or allow a listing only with some parameters.
async fn try_plain_requests(store: &Arc<dyn ObjectStore>, env: &Env) -> Result<(), Problem> {
    let folder = Path::from(format!("probe/{}", env.uuid().simple()));
    let path = folder.clone().join("plain");
    let failed = |request: &'static str| move |error| advice::problem(&error).within(request);
    store.put(&path, "first".into()).await.map_err(failed("a put"))?;
    let tried = async {
        store.put(&path, "second".into()).await.map_err(failed("an overwrite"))?;
        store.head(&path).await.map_err(failed("a read of attributes"))?;
        let content = async { store.get(&path).await?.bytes().await };
        let content = content.await.map_err(failed("a read"))?;
        let listing = store.list_with_offset(Some(&folder), &folder).try_collect::<Vec<_>>();
        let listing = listing.await.map_err(failed("a listing"))?;
        store.list_with_delimiter(Some(&folder)).await.map_err(failed("a listing of folders"))?;
        if content != "second" || listing.len() != 1 {
            let fix =
                "use a store that shows every change at once; docs/compatibility.md lists the tested ones";
            return Err(Problem::new(
                "a read or a listing does not show the object that was just written",
                fix,
            ));
        }
        Ok(())
    };
    let tried = tried.await;
    let deleted = store.delete(&path).await.map_err(failed("a delete"));
    tried.and(deleted)
}
