//! The object store: the probe that the service runs at its start, and the store's clock.

use object_store::path::Path;
use object_store::{ObjectStore, ObjectStoreExt};
use towpath_api::doctor::{Check, CheckResult};
use towpath_env::Env;
use towpath_shared_log::{StoreRole, advice, check_mount, examine_bucket, is_bucket, open_store, probe};
use url::Url;

use super::{Subject, buckets, clock, machine};

pub(super) async fn check(url: &str, env: &Env) -> Vec<Check> {
    let subject = Subject("store".to_owned());
    let file_url = Url::parse(url).ok().filter(|url| url.scheme() == "file");
    if let Some(folder) = file_url.and_then(|url| url.to_file_path().ok()) {
        // The probe would leave directories that belong to this user.
        let directory = machine::directory(&subject, "probe", &folder);
        if directory.result != CheckResult::Pass {
            return vec![directory];
        }
        if !folder.exists() {
            return vec![subject.unknown(
                "probe",
                directory.message,
                "create the directory, or start the service once",
            )];
        }
    }
    let mut checks = if is_bucket(url) {
        buckets::findings(&subject, Box::pin(examine_bucket(url, StoreRole::Main, env)).await)
    } else {
        let probed = async { probe(&open_store(url).await?, env).await };
        vec![match probed.await {
            Ok(()) => subject.pass("probe", "put-if-absent, range reads, listings and deletes work"),
            Err(error) => subject.problem("probe", error.problem()),
        }]
    };
    if checks.iter().all(|check| check.result == CheckResult::Pass)
        && let Ok(store) = open_store(url).await
    {
        checks.push(check_clock(&subject, &*store, env).await);
    } else {
        checks.push(subject.unknown("clock", "not checked, because the probe failed", "fix the store first"));
    }
    if let Err(problem) = check_mount(url) {
        checks.push(subject.warn("mount", problem.message, problem.fixes.join("; ")));
    }
    checks
}

async fn check_clock(subject: &Subject, store: &dyn ObjectStore, env: &Env) -> Check {
    let path = Path::from(format!("probe/clock-{}", env.uuid().simple()));
    let before_ms = env.now_ms();
    let written = store.put(&path, "towpath doctor".into()).await;
    let after_ms = env.now_ms();
    let found = match written {
        Ok(_) => store.head(&path).await,
        Err(error) => Err(error),
    };
    // Best effort: nothing reads what is left under `probe/`.
    let _ = store.delete(&path).await;
    match found {
        Ok(object) => clock::compare(
            subject,
            "the store",
            object.last_modified.timestamp_millis(),
            before_ms..=after_ms,
        ),
        Err(error) => subject.unknown("clock", advice::message(&error), advice::fix(&error)),
    }
}
