//! Connect clusters that Strimzi manages.
//!
//! Its operator restores the state in each `KafkaConnector` resource, and deletes a connector that has no
//! resource. Towpath has no access to Kubernetes, so it names the resources that must change.

use towpath_plans::gates::shell_word;
use towpath_plans::transition::ConnectorTarget;

/// A `KafkaConnect` resource.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Strimzi {
    cluster: String,
    /// `None` in the service's own namespace.
    namespace: Option<String>,
}

impl Strimzi {
    /// A worker advertises `CLUSTER-connect-N.CLUSTER-connect.NAMESPACE.svc:8083`.
    pub fn of_worker(worker_id: &str) -> Option<Strimzi> {
        let labels: Vec<&str> = worker_id.split(['.', ':']).collect();
        let [pod, service, namespace, "svc", ..] = labels[..] else { return None };
        pod.strip_prefix(service)?.strip_prefix('-')?.parse::<u32>().ok()?;
        Some(Strimzi {
            cluster: service.strip_suffix("-connect")?.to_owned(),
            namespace: Some(namespace.to_owned()),
        })
    }

    /// The REST API's service is `CLUSTER-connect-api`.
    pub fn of_url(url: &str) -> Option<Strimzi> {
        let url = url::Url::parse(url).ok()?;
        let labels: Vec<&str> = url.host_str()?.split('.').collect();
        let (service, namespace) = match labels[..] {
            [service] => (service, None),
            [service, namespace] | [service, namespace, "svc", ..] => (service, Some(namespace.to_owned())),
            _ => return None,
        };
        Some(Strimzi { cluster: service.strip_suffix("-connect-api")?.to_owned(), namespace })
    }

    /// The instruction that gives the connector's resource this state.
    pub fn set_state(&self, connector: &str, target: ConnectorTarget) -> String {
        let namespace =
            self.namespace.as_deref().map(|name| format!(" -n {}", shell_word(name))).unwrap_or_default();
        let (name, state) = (shell_word(connector), state(target));
        format!(
            r#"run `kubectl{namespace} patch kafkaconnector {name} --type merge -p '{{"spec":{{"state":"{state}"}}}}'`"#
        )
    }

    /// The instruction that creates the connector's resource. It omits the config, which can contain secrets.
    pub fn create(&self, connector: &str, target: ConnectorTarget) -> String {
        let namespace =
            self.namespace.as_deref().map(|name| format!(" in namespace {name}")).unwrap_or_default();
        format!(
            "create KafkaConnector {connector}{namespace} with the label strimzi.io/cluster={} and `state: {}`",
            self.cluster,
            state(target)
        )
    }
}

fn state(target: ConnectorTarget) -> &'static str {
    match target {
        ConnectorTarget::Running => "running",
        ConnectorTarget::Paused => "paused",
        ConnectorTarget::Stopped => "stopped",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_names_that_strimzi_gives_are_recognized() {
        let shop = Some(Strimzi { cluster: "shop".into(), namespace: Some("kafka".into()) });
        assert_eq!(Strimzi::of_worker("shop-connect-2.shop-connect.kafka.svc:8083"), shop);
        assert_eq!(Strimzi::of_url("http://shop-connect-api.kafka.svc.cluster.local:8083"), shop);
        for other in ["10.0.0.7:8083", "connect-0.connect.confluent.svc:8083", "shop-connect-api.example.com"]
        {
            assert_eq!(
                (Strimzi::of_worker(other), Strimzi::of_url(&format!("http://{other}"))),
                (None, None)
            );
        }
    }
}
