//! Where a cluster's access control limits what Towpath can verify.

use towpath_api::doctor::Check;
use towpath_env::Problem;
use towpath_linker_base::cluster::Cluster;
use towpath_linker_base::cluster::authorizer::{
    Authorizer, CONFLUENT_PRINCIPAL_FIX, UNIDENTIFIED, UNIDENTIFIED_FIX,
};
use towpath_wire::client::ManagedService;

use super::Subject;

pub(super) async fn check(cluster: &Cluster) -> Vec<Check> {
    let (subject, mut checks) = (Subject(format!("cluster {}", cluster.name)), Vec::new());
    let (security, service) = (&cluster.config.security, cluster.client.managed_service());
    if let Some(Problem { message, fixes }) =
        security.tls.as_ref().and_then(|tls| tls.partial_chains().ok()?.warning)
    {
        checks.push(subject.warn("trust store", message, fixes.concat()));
    }
    if service == Some(ManagedService::ConfluentCloud)
        && security.sasl.as_ref().is_some_and(|sasl| sasl.principal().is_none())
    {
        let message = "the login does not name its account, so printed grants have a placeholder and --deny-direct is rejected";
        checks.push(subject.warn("principal", message, CONFLUENT_PRINCIPAL_FIX));
    }
    let authorizer = Authorizer::of(&cluster.client).await;
    if let Authorizer::Unidentified = authorizer {
        checks.push(subject.unknown(
            "authorizer",
            UNIDENTIFIED,
            format!("if it is a source, {UNIDENTIFIED_FIX}"),
        ));
    } else if let Authorizer::Other(other) = authorizer {
        let message = format!("{}, so deny ACLs may not stop the applications", other.cause);
        checks.push(subject.warn(
            "authorizer",
            message,
            format!("to close this cluster after a migration, {}", other.fix),
        ));
    }
    if let Some(service) = service.filter(|service| service.hides_offsets_topic()) {
        let message = format!(
            "{service} hides __consumer_offsets, so an idle transactional application is not detected, and `rollback --target-lost` \
             leaves no marker for a standby"
        );
        let fix = "list each transactional application's `transactional_ids` in the plan, and keep the service's data folder";
        checks.push(subject.warn("offsets topic", message, fix));
    }
    checks
}
