//! The cases of `run-mirror --traffic`. A case's name lists its conditions.

use std::str::FromStr;

use super::load::PARTITIONS;

/// Cases with the same records are adjacent, so that the source is filled once for all of them.
pub const PUBLISHED_CASES: &str =
    "orders-zstd,orders-zstd-kafka,orders-zstd-kafka-cold,orders-zstd-tls,orders-zstd-distant";

const CODECS: [&str; 5] = ["none", "gzip", "snappy", "lz4", "zstd"];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Events {
    Orders,
    Clicks,
}

/// What the source's topic contains.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Content {
    pub events: Events,
    pub codec: &'static str,
    pub partitions: i32,
    /// Whether the records are written while the tool runs, instead of before.
    pub is_steady: bool,
}

#[derive(Clone, Debug)]
pub struct Case {
    pub name: String,
    pub content: Content,
    /// Whether Towpath's target is Apache Kafka. MirrorMaker 2 always writes to Apache Kafka.
    pub has_kafka_target: bool,
    /// Whether each round of each tool gets a newly started Apache Kafka.
    pub is_cold: bool,
    pub has_tls: bool,
    pub is_distant: bool,
    pub is_unlimited: bool,
    /// The number of cores that each tool may use; `None` for all.
    pub cores: Option<usize>,
}

impl FromStr for Case {
    type Err = String;

    fn from_str(name: &str) -> Result<Case, String> {
        let mut words = name.split('-');
        let events = match words.next() {
            Some("orders") => Events::Orders,
            Some("clicks") => Events::Clicks,
            _ => return Err("the first word must be orders or clicks".to_owned()),
        };
        let Some(codec) = words.next().and_then(|word| CODECS.into_iter().find(|codec| *codec == word))
        else {
            return Err(format!("the second word must be one of {}", CODECS.join(", ")));
        };
        let mut case = Case {
            name: name.to_owned(),
            content: Content { events, codec, partitions: PARTITIONS, is_steady: false },
            has_kafka_target: false,
            is_cold: false,
            has_tls: false,
            is_distant: false,
            is_unlimited: false,
            cores: None,
        };
        for word in words {
            match word {
                "kafka" => case.has_kafka_target = true,
                "cold" => case.is_cold = true,
                "tls" => case.has_tls = true,
                "distant" => case.is_distant = true,
                "unlimited" => case.is_unlimited = true,
                "60partitions" => case.content.partitions = 60,
                "steady" => case.content.is_steady = true,
                "1core" => case.cores = Some(1),
                "2cores" => case.cores = Some(2),
                _ => {
                    return Err(format!(
                        "{word} is not one of kafka, cold, tls, distant, unlimited, 60partitions, steady, 1core, 2cores"
                    ));
                }
            }
        }
        Ok(case)
    }
}
