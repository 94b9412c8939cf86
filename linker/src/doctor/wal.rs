//! The object WALs of bundled brokers, as the brokers report them.

use std::collections::{BTreeMap, BTreeSet};

use towpath_api::doctor::Check;
use towpath_linker_base::cluster::{Cluster, brokers};
use towpath_linker_base::error::Side;
use towpath_wire::private::DESCRIBE_BROKERS;

use super::Subject;

const CHECK: &str = "WAL";

pub(super) async fn check(cluster: &Cluster) -> Vec<Check> {
    if !cluster.client.supports(DESCRIBE_BROKERS, 0) {
        return Vec::new();
    }
    let subject = Subject(format!("cluster {}", cluster.name));
    let status = match brokers::describe(&cluster.client, Side::Target).await {
        Ok(status) => status,
        Err(error) => {
            let (message, fix) = error.message_and_fix();
            return vec![subject.unknown(CHECK, message, fix)];
        }
    };
    let mut checks: Vec<_> =
        brokers::wal_findings(&status).into_iter().map(|finding| subject.problem(CHECK, finding)).collect();
    let is_healthy = checks.is_empty();
    let mut users = BTreeMap::<&str, BTreeSet<i32>>::new();
    for broker in status.serving() {
        if let Some(url) = broker.wal.as_ref().and_then(|wal| wal.store.as_deref()) {
            users.entry(url).or_default().insert(broker.id);
        }
    }
    for (url, ids) in users {
        if url.split('/').nth(2).is_some_and(|bucket| bucket.ends_with("--x-s3")) {
            checks.push(subject.warn(
                CHECK,
                format!("{url} is in one zone; if a broker is lost with that zone, so are its records that are not uploaded"),
                "choose the brokers' zones as in docs/guides/broker-storage.md#when-the-wal-store-is-lost",
            ));
        } else if is_healthy {
            let ids = Vec::from_iter(ids.iter().map(i32::to_string)).join(", ");
            checks.push(
                subject
                    .pass(CHECK, format!("no broker reports a problem with {url}, the WAL store of {ids}")),
            );
        }
    }
    checks
}
