//! The checks of `towpath link --dry-run`, without a running service.

use std::path::Path;
use std::sync::Arc;

use towpath_api::PlanText;
use towpath_api::doctor::{Check, CheckResult};
use towpath_env::Env;
use towpath_linker_base::config::ServiceConfig;
use towpath_linker_base::error::LinkerError;
use towpath_plans::model::{PlanFile, PlanSet, format_count};

use super::Subject;
use crate::service::Service;

const CHECK: &str = "link";

/// Checks each plan as if the others were linked. `earlier` are the results of [`super::examine`], which are
/// not repeated. `scratch` is an empty folder, because a running service has locked the configured one.
pub async fn rehearse_links(
    path: &Path,
    plans: &[PlanText],
    earlier: &[Check],
    scratch: &Path,
    env: &Env,
) -> Vec<Check> {
    let Ok(config) = ServiceConfig::read(path) else { return Vec::new() };
    let has = |subject: &str, check: &str, result| {
        earlier.iter().any(|it| it.subject == subject && it.check == check && it.result == result)
    };
    let service = match open_service(config, earlier, scratch, env).await {
        Ok(service) => service,
        Err(error) => return vec![Subject("store".into()).failed("journal", &error)],
    };
    let mut checks = Vec::new();
    let readable = plans.iter().filter_map(|text| Some((text, PlanFile::read(&text.file, &text.yaml).ok()?)));
    let (texts, files): (Vec<&PlanText>, Vec<PlanFile>) = readable.unzip();
    let linked = service.journal().recorded().families.into_values().map(|record| record.linked.plan);
    let set = PlanSet::new(&files, linked);
    for (index, PlanFile { plan, .. }) in files.iter().enumerate() {
        let PlanText { file, yaml } = texts[index];
        let beside = Vec::from_iter(set.beside(index).into_iter().map(|other| texts[other].clone()));
        let subject = Subject(format!("family {}", plan.family));
        let is_connected = [&plan.source, &plan.target]
            .iter()
            .all(|name| has(&format!("cluster {name}"), "login", CheckResult::Pass));
        if !is_connected
            || earlier.iter().any(|it| {
                it.result == CheckResult::Fail && (it.subject == subject.0 || it.subject == "store")
            })
        {
            checks.push(subject.unknown(
                CHECK,
                "not checked because of the failures above",
                "fix those failures first",
            ));
            continue;
        }
        match Box::pin(service.check(file, yaml, &beside)).await {
            Ok(checked) => {
                let (topics, groups) =
                    (format_count(checked.topics.len(), "topic"), format_count(plan.groups.len(), "group"));
                checks.push(subject.pass(CHECK, format!("the plan can be linked: {topics}, {groups}")));
                let is_new = |warning: &&String| {
                    !earlier.iter().any(|it| it.fix.is_some() && warning.contains(&it.message))
                };
                let warnings = checked.warnings.iter().filter(is_new);
                checks.extend(warnings.map(|warning| {
                    subject.warn(CHECK, warning, "review this warning before you link the plan")
                }));
            }
            Err(error) => checks.push(subject.failed(CHECK, &error)),
        }
    }
    checks
}

/// A service that has read the journal, and runs nothing.
pub(super) async fn open_service(
    mut config: ServiceConfig,
    earlier: &[Check],
    scratch: &Path,
    env: &Env,
) -> Result<Arc<Service>, LinkerError> {
    if !earlier
        .iter()
        .any(|it| it.subject == "store" && it.check == "probe" && it.result == CheckResult::Pass)
    {
        // A store that does not exist yet has no linked family, and must not be created.
        config.store = "memory://".into();
    }
    (config.data, config.signing_key) = (scratch.to_owned(), None);
    Service::open_for_checks(config, env.clone()).await
}
