//! The service's principal on a cluster, and the error for a permission that the principal lacks.

use towpath_plans::gates::{Condition, Permission, Resource, Right, Stage};
use towpath_wire::client::ClientConfig;
pub use towpath_wire::client::admin::cluster_operations;

use crate::error::{LinkerError, Side};

/// The service's principal as the cluster's ACLs name it (`KafkaPrincipal`). A listener may map the subject
/// of a certificate to another name.
pub fn principal(source: &ClientConfig) -> String {
    match (&source.security.sasl, source.security.tls.as_ref().and_then(|tls| tls.certificate_place())) {
        (Some(sasl), _) => format!("User:{}", sasl.principal_name()),
        (None, Some(cert)) => format!("User:SUBJECT OF {cert}"),
        (None, None) => "User:ANONYMOUS".to_owned(),
    }
}

/// The principal of a login as Kafka derives it by default; `None` if only the cluster knows it.
pub fn known_principal(config: &ClientConfig) -> Option<String> {
    match (
        &config.security.sasl,
        config.security.tls.as_ref().filter(|tls| tls.certificate_place().is_some()),
    ) {
        (Some(sasl), _) => sasl.principal(),
        (None, Some(tls)) => tls.subject().map(|subject| format!("User:{subject}")),
        (None, None) => Some(principal(config)),
    }
}

/// The error when the source denies `operation`, with the command that grants it.
pub fn lacking(source: &ClientConfig, resource: Resource, operation: &str, purpose: &str) -> LinkerError {
    lacking_at(Side::Source, source, resource, operation, purpose)
}

/// As [`lacking`], for either side.
pub fn lacking_at(
    side: Side,
    cluster: &ClientConfig,
    resource: Resource,
    operation: &str,
    purpose: &str,
) -> LinkerError {
    let right = Right {
        stage: Stage::Link,
        condition: Condition::Always,
        side,
        resource,
        operations: vec![operation.to_owned()],
        purpose: purpose.to_owned(),
    };
    let Permission { what, grant, .. } =
        right.observed(false, &cluster.bootstrap.join(","), &principal(cluster));
    LinkerError::Answer {
        side,
        problem: format!("{} lacks {what} ({purpose})", principal(cluster)),
        fix: grant,
    }
}
