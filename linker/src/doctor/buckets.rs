//! The identity that uses each bucket, and the requests that this identity may send.

use std::collections::BTreeSet;

use towpath_api::doctor::{Check, CheckResult};
use towpath_env::Env;
use towpath_linker_base::cluster::Cluster;
use towpath_shared_log::{Examined, Outcome, StoreRole, examine_bucket, is_bucket};
use towpath_wire::client::To;
use towpath_wire::private::{INSPECT_STORE, InspectStoreRequest};

use super::Subject;

/// The packaged schedule has its destination in this variable.
const DESTINATION: &str = "BACKUP_TO";

/// A broker tries its own buckets, because it has another identity than this process. Adds the destinations of its backups.
pub(super) async fn of_brokers(cluster: &Cluster, destinations: &mut BTreeSet<String>) -> Vec<Check> {
    if !cluster.client.supports(INSPECT_STORE, 0) {
        return Vec::new();
    }
    let subject = Subject(format!("cluster {}", cluster.name));
    let unknown = |why: String, fix: Option<String>| {
        subject.unknown(
            "stores",
            why,
            fix.unwrap_or_else(|| "run the same version of Towpath on the brokers".to_owned()),
        )
    };
    let response = match cluster.client.inspect_store(&To::Any, &InspectStoreRequest::Examine).await {
        Ok(response) => response,
        Err(error) => return vec![unknown(error.to_string(), error.fix().map(str::to_owned))],
    };
    destinations.extend(response.destinations);
    let mut checks = Vec::from_iter(response.error.map(|error| unknown(error.message, error.fix)));
    for found in response.examined {
        match serde_json::from_value::<Examined>(found) {
            Ok(examined) => {
                checks.extend(findings(&Subject(format!("broker store {}", examined.url)), examined))
            }
            Err(error) => checks.push(unknown(error.to_string(), None)),
        }
    }
    checks
}

/// Tries each destination of backups with the identity of this process. No broker has the identity of the backups.
pub(super) async fn of_backups(mut destinations: BTreeSet<String>, env: &Env) -> Vec<Check> {
    let configured = std::env::var(DESTINATION).ok().map(|url| url.trim_end_matches('/').to_owned());
    destinations.extend(configured.clone());
    let mut checks = Vec::new();
    for url in destinations.iter().filter(|url| is_bucket(url)) {
        let examined = Box::pin(examine_bucket(url, StoreRole::Backup, env)).await;
        for mut check in findings(&Subject(format!("backups {url}")), examined) {
            if check.result == CheckResult::Fail && configured.as_ref() != Some(url) {
                check.result = CheckResult::Unknown;
                let rerun =
                    format!("run doctor with the environment of the backups, including {DESTINATION}");
                check.fix =
                    Some(format!("{rerun}; if this is that environment, {}", check.fix.unwrap_or_default()));
            }
            checks.push(check);
        }
    }
    checks
}

pub(super) fn findings(subject: &Subject, examined: Examined) -> Vec<Check> {
    let finding = |check, outcome| match outcome {
        Outcome::Passed { message } => subject.pass(check, message),
        Outcome::Failed { message, fix } => subject.fail(check, message, fix),
    };
    let probe = match examined.requests {
        Some(outcome) => finding("probe", outcome),
        None => subject.fail("probe", "no request can be sent without credentials", "fix the identity first"),
    };
    let identity = match examined.identity {
        // A key that was merely found may be revoked.
        Outcome::Passed { message } if probe.result != CheckResult::Pass => {
            subject.unknown("identity", message, "fix the probe first")
        }
        outcome => finding("identity", outcome),
    };
    vec![identity, probe]
}
