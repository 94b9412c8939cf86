//! Recognizes the client libraries whose defects or defaults the broker must consider.

use serde::{Deserialize, Serialize};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Library {
    Java,
    Librdkafka,
    /// The connection has sent no ApiVersions request, or one of version 2. KafkaJS sends that version on its
    /// first connection only.
    MaybeKafkaJs,
    #[serde(other)]
    Other,
}

impl Library {
    /// Takes the version and the fields of an ApiVersions request. The bindings of librdkafka send their own
    /// names.
    pub fn of(api_version: i16, software_name: &str, software_version: &str) -> Library {
        if software_name.starts_with("confluent-kafka")
            || [software_name, software_version].iter().any(|text| text.contains("rdkafka"))
        {
            Library::Librdkafka
        } else if software_name == "apache-kafka-java" {
            Library::Java
        } else if api_version == 2 {
            Library::MaybeKafkaJs
        } else {
            Library::Other
        }
    }
}
