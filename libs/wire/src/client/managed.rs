//! Recognizes the managed services whose access control differs from Apache Kafka's. No API reports that
//! difference.

use std::fmt;

use kafka_protocol::messages::ApiKey;

use super::{Client, ClientConfig, Credentials};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ManagedService {
    Msk,
    MskServerless,
    ConfluentCloud,
    EventHubs,
}

impl ManagedService {
    /// Whether no customer can be granted access to `__consumer_offsets`.
    pub fn hides_offsets_topic(self) -> bool {
        self != ManagedService::Msk
    }

    pub(super) fn of_address(address: &str) -> Option<ManagedService> {
        let host = address.to_ascii_lowercase();
        let is_aws = host.contains(".amazonaws.com") || host.contains(".api.aws");
        if is_aws && host.contains(".kafka-serverless.") {
            Some(ManagedService::MskServerless)
        } else if is_aws && host.contains(".kafka.") {
            Some(ManagedService::Msk)
        } else if host.contains(".confluent.cloud:") {
            Some(ManagedService::ConfluentCloud)
        } else {
            let clouds = ["windows.net", "usgovcloudapi.net", "chinacloudapi.cn"];
            let is_azure = clouds.iter().any(|cloud| host.contains(&format!(".servicebus.{cloud}:")));
            is_azure.then_some(ManagedService::EventHubs)
        }
    }
}

impl fmt::Display for ManagedService {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            ManagedService::Msk => "Amazon MSK",
            ManagedService::MskServerless => "Amazon MSK Serverless",
            ManagedService::ConfluentCloud => "Confluent Cloud",
            ManagedService::EventHubs => "Azure Event Hubs",
        })
    }
}

impl ClientConfig {
    /// The service that the bootstrap addresses or the login show.
    pub fn managed_service(&self) -> Option<ManagedService> {
        self.bootstrap.iter().find_map(|address| ManagedService::of_address(address)).or_else(|| {
            let sasl = self.security.sasl.as_ref()?;
            match sasl.credentials {
                Credentials::Aws(_) => Some(ManagedService::Msk),
                _ => (sasl.username == "$ConnectionString").then_some(ManagedService::EventHubs),
            }
        })
    }
}

impl Client {
    /// Also recognizes a service whose bootstrap address is a private name.
    pub fn managed_service(&self) -> Option<ManagedService> {
        // The ID of an Apache Kafka cluster has 22 random characters, and may begin with any.
        let id = self.cluster_id();
        if id.starts_with("lkc-") && id.len() < 22 {
            return Some(ManagedService::ConfluentCloud);
        }
        let advertised = self.brokers().iter().find_map(|broker| ManagedService::of_address(&broker.address));
        let lacks_log_dirs = || {
            let brokers = self.inner.pool.versions();
            brokers.iter().any(|versions| versions.range(ApiKey::DescribeLogDirs as i16).is_none())
        };
        match advertised.or_else(|| self.config().managed_service())? {
            ManagedService::Msk if lacks_log_dirs() => Some(ManagedService::MskServerless),
            service => Some(service),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_service_is_recognized_by_its_host_names_and_a_rented_machine_is_not() {
        for (address, service) in [
            ("b-1.shop.a1.c2.kafka.eu-west-1.amazonaws.com:9096", Some(ManagedService::Msk)),
            ("boot-a1.c2.kafka-serverless.eu-west-1.amazonaws.com:9098", Some(ManagedService::MskServerless)),
            ("pkc-a1.us-west-2.aws.confluent.cloud:9092", Some(ManagedService::ConfluentCloud)),
            ("Shop.ServiceBus.windows.net:9093", Some(ManagedService::EventHubs)),
            ("ec2-192-0-2-1.eu-west-1.compute.amazonaws.com:9092", None),
            ("b-1.kafka.example.com:9092", None),
        ] {
            assert_eq!(ManagedService::of_address(address), service, "{address}");
        }
    }
}
