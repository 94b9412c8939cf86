//! The workers, as the running service reports them.

use towpath_api::ServiceStatus;
use towpath_api::doctor::Check;
use towpath_env::Problem;
use towpath_linker_base::config::{Role, ServiceConfig};
use towpath_plans::model::format_size;

use super::Subject;

/// Returns no check for a service that has neither workers nor a token for them.
pub fn examine_workers(config: &ServiceConfig, status: Result<ServiceStatus, Problem>) -> Vec<Check> {
    let service = Subject("service".to_owned());
    let expects_workers = config.tokens.iter().any(|token| token.role == Role::Worker);
    let workers = match status {
        Ok(status) if status.service == config.name => status.workers,
        _ if !expects_workers => return Vec::new(),
        Ok(status) => {
            let message = format!("TOWPATH_SERVICE leads to the service {}", status.service);
            return vec![service.unknown(
                "workers",
                message,
                format!("set it to the URL of {}", config.name),
            )];
        }
        Err(problem) => {
            let fix = "set TOWPATH_SERVICE, TOWPATH_TOKEN and TOWPATH_CA for the running service";
            return vec![service.unknown("workers", problem.message, fix)];
        }
    };
    let mut checks = Vec::new();
    if expects_workers && workers.is_empty() {
        let fix = "start `towpath worker`, or read in its log why it cannot join";
        checks.push(service.warn("workers", "no worker is connected", fix));
    }
    for worker in workers {
        let subject = Subject(format!("worker {}", worker.name));
        let rate = format_size(worker.bytes_per_s);
        checks.push(subject.pass("connection", format!("partitions: {}, rate: {rate}/s", worker.partitions)));
        for problem in &worker.unused {
            checks.push(subject.warn(
                "clusters",
                format!("not used for {}", problem.summary()),
                &problem.fix,
            ));
        }
        for problem in &worker.failures {
            checks.push(subject.warn("jobs", format!("failing for {}", problem.summary()), &problem.fix));
        }
    }
    checks
}
