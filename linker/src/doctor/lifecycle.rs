//! The lifecycle rules of the service's bucket, and of the buckets of the bundled brokers.

use towpath_api::doctor::Check;
use towpath_linker_base::cluster::Cluster;
use towpath_shared_log::{Lifecycle, check_lifecycle};
use towpath_wire::client::To;
use towpath_wire::private::{INSPECT_STORE, InspectStoreRequest};

use super::Subject;

const CHECK: &str = "lifecycle";

pub(super) async fn of_service(url: &str) -> Option<Check> {
    Some(finding(&Subject("store".to_owned()), check_lifecycle(url).await?))
}

/// The broker reads the rules, because this machine may have no access to the broker's buckets.
pub(super) async fn of_brokers(cluster: &Cluster) -> Vec<Check> {
    if !cluster.client.supports(INSPECT_STORE, 0) {
        return Vec::new();
    }
    let subject = Subject(format!("cluster {}", cluster.name));
    let unknown = |why: String, fix: Option<String>| {
        subject.unknown(
            CHECK,
            why,
            fix.unwrap_or_else(|| "run the same version of Towpath on the brokers".to_owned()),
        )
    };
    let response = match cluster.client.inspect_store(&To::Any, &InspectStoreRequest::Lifecycle).await {
        Ok(response) => response,
        Err(error) => return vec![unknown(error.to_string(), error.fix().map(str::to_owned))],
    };
    let checks = response.lifecycles.into_iter().map(|found| match serde_json::from_value(found) {
        Ok(lifecycle) => finding(&subject, lifecycle),
        Err(error) => unknown(error.to_string(), None),
    });
    checks.chain(response.error.map(|error| unknown(error.message, error.fix))).collect()
}

fn finding(subject: &Subject, lifecycle: Lifecycle) -> Check {
    match lifecycle {
        Lifecycle::Safe { message } => subject.pass(CHECK, message),
        Lifecycle::Doubtful { message, fix } => subject.warn(CHECK, message, fix),
        Lifecycle::Destructive { message, fix } => subject.fail(CHECK, message, fix),
        Lifecycle::Unknown { message, fix } => subject.unknown(CHECK, message, fix),
    }
}
