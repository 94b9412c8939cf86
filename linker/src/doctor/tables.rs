//! The catalogs, and table files against their topics.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;

use towpath_api::doctor::Check;
use towpath_env::{Env, Problem};
use towpath_linker_base::config::ServiceConfig;
use towpath_plans::model::format_count;
use towpath_plans::table::{Maintenance, TableFile};
use towpath_tables::Catalog;
use towpath_wire::client::Client;

use super::cluster::check_brokers;
use super::{Subject, examine, lifecycle, machine, store};
use crate::tables::Connections;

/// The namespace of the scratch table, unless a table file names one in which the service may create tables.
const NAMESPACE: &str = "towpath_doctor";

/// Replaces [`examine`] if there are only table files, which need none of a migration's permissions and
/// protocol features.
pub async fn examine_for_tables(path: &Path, files: &[TableFile], env: &Env) -> Vec<Check> {
    let Ok(config) = ServiceConfig::read(path) else { return Box::pin(examine(path, &[], env)).await };
    let service = Subject("service".to_owned());
    let mut checks = vec![service.pass("configuration", format!("{} is valid", path.display()))];
    checks.extend(machine::check(&service, &config, env));
    for name in BTreeSet::from_iter(files.iter().map(|file| &file.cluster)) {
        let subject = Subject(format!("cluster {name}"));
        if let Some(Problem { message, fixes }) =
            config.clusters.get(name).and_then(|it| it.hostname_warning())
        {
            checks.push(subject.warn("host names", message, fixes.concat()));
        }
        // The check of the table's records reports a failed login.
        if let Ok(login) = config.client(name)
            && let Ok(client) = Client::connect(login, env.clone()).await
        {
            checks.extend(check_brokers(&subject, &client).await);
        }
    }
    checks.extend(store::check(&config.store, env).await);
    checks.extend(lifecycle::of_service(&config.store).await);
    checks
}

/// Checks each catalog of the configuration file `path`, and `files` as `table apply` does.
pub async fn examine_tables(path: &Path, files: &[TableFile], env: &Env) -> Vec<Check> {
    let Ok(config) = ServiceConfig::read(path).map(Arc::new) else { return Vec::new() };
    let (connections, mut checks) = (Connections::new(config.clone(), env.clone()), Vec::new());
    for (name, catalog) in &config.catalogs {
        let subject = Subject(format!("catalog {name}"));
        // An embedded catalog commits with put-if-absent, as the journal does.
        if let Some(warehouse) = catalog.embedded() {
            checks.extend(
                store::check(warehouse, env)
                    .await
                    .into_iter()
                    .map(|check| Check { subject: subject.0.clone(), ..check }),
            );
            continue;
        }
        let files = Vec::from_iter(files.iter().filter(|file| file.catalog == *name));
        match connections.catalog(name) {
            Ok(catalog) => checks.extend(check_rest_catalog(&subject, &catalog, &files).await),
            Err(error) => checks.push(subject.fail("commits", error.message, error.fix)),
        }
    }
    for file in files {
        let subject = Subject(format!("table {}", file.table));
        checks.push(match Box::pin(connections.preview(file, None)).await {
            Ok(preview) if preview.notes.is_empty() => subject.pass(
                "records",
                format!("read the topic, and decoded {}", format_count(preview.sampled, "sampled record")),
            ),
            Ok(preview) => subject.warn(
                "records",
                preview.notes.join("; "),
                "check the file with `towpath table apply --dry-run`",
            ),
            Err(error) => subject.fail("records", error.message, error.fix),
        });
    }
    checks
}

async fn check_rest_catalog(subject: &Subject, catalog: &Catalog, files: &[&TableFile]) -> Vec<Check> {
    let checked = match catalog.check_commits(files.first().map_or(NAMESPACE, |file| file.namespace())).await
    {
        Ok(checked) => checked,
        Err(error) if files.is_empty() && !catalog.creates_namespaces() => {
            let fix = format!("pass a table file, so that the check uses its database, or {}", error.fix);
            return vec![subject.fail("commits", error.message, fix)];
        }
        Err(error) => return vec![subject.fail("commits", error.message, error.fix)],
    };
    let access = match checked.file_access {
        Ok(()) => subject.pass("files", "the service can list and delete the files of a scratch table"),
        Err(_) if catalog.is_table_bucket() => subject.warn(
            "files",
            "S3 Tables lets no client list or delete objects, so an erasure is at best inconclusive",
            "use a catalog with an ordinary bucket for tables whose erasures must be proven",
        ),
        Err(error) if files.iter().any(|file| file.maintenance == Maintenance::Towpath) => {
            subject.fail("files", error.message, error.fix)
        }
        Err(error) => subject.warn("files", error.message, error.fix),
    };
    vec![subject.pass("commits", "it accepted only one of several racing commits to a scratch table"), access]
}
