//! Catching up on what applications write: small compressed batches, under the conditions of each [`Case`].

use std::collections::HashMap;

use anyhow::{Context, Result};
use towpath_tests::kafka::{Kafka, empty};
use towpath_tests::mirroring::connect;
use towpath_tests::ports::Port;
use towpath_wire::client::TopicPartition;
use towpath_wire::client::admin::{CommitAs, CommittedOffset, delete_topics, offset_commit};

use super::case::{Case, Content};
use super::catch_up::{Figures, catch_up, follow, spread};
use super::contender::{Contender, Setup, Target};
use super::delay::ROUND_TRIP;
use super::load::{TOPIC, Written};
use super::network::{Certificates, KafkaListeners, bundled_broker, tls_address};
use super::{Measured, Options, events, figure};

const HEADING: [&str; 11] = [
    "case",
    "stored, MB",
    "mirrored, MB/s",
    "and compared, MB/s",
    "memory, MB",
    "CPU-s per GB",
    "target, CPU-s per GB",
    "MM2, MB/s",
    "MM2, CPU-s per GB",
    "its target, CPU-s per GB",
    "ratio of CPU time",
];

#[derive(Clone, Copy, PartialEq, Eq)]
enum Tool {
    Towpath,
    MirrorMaker,
}

/// The clusters that all cases share.
struct Clusters {
    source: KafkaListeners,
    /// Started when a case first needs it.
    kafka_target: Option<KafkaListeners>,
    /// The TLS port of each round's bundled broker.
    bundled_tls: Port,
    certificates: Certificates,
}

pub async fn measure(options: &Options) -> Result<Measured> {
    let certificates = Certificates::new()?;
    let source = KafkaListeners::start(&options.kafka, &certificates).await?;
    let bootstrap = source.kafka.bootstrap();
    let mut clusters = Clusters { source, kafka_target: None, bundled_tls: Port::reserve()?, certificates };
    let mut cells = vec![HEADING.map(str::to_owned).to_vec()];
    for cases in options.traffic.chunk_by(|one, next| one.content == next.content) {
        let content = cases[0].content;
        let written = fill(&bootstrap, content, options).await?;
        let mut maker_rounds = HashMap::new();
        for case in cases {
            // The other conditions of a case apply only to Towpath.
            let maker =
                maker_rounds.entry((case.is_cold, case.has_tls, case.is_distant, case.cores)).or_default();
            let figures = clusters.rounds(case, &written, options, maker).await.context(case.name.clone())?;
            let stored_mb = stored_mb(&clusters.source.kafka, content.partitions)?;
            let row = [vec![case.name.clone(), figure(stored_mb)], figures].concat();
            if !options.json {
                println!("| {} |", row.join(" | "));
            }
            cells.push(row);
        }
    }
    Ok(("Catching up on application traffic", method(options), cells))
}

impl Clusters {
    /// Returns the measured cells of the case's row. MirrorMaker 2 runs unless `maker` has its rounds already.
    async fn rounds(
        &mut self,
        case: &Case,
        written: &Written,
        options: &Options,
        maker: &mut Vec<Figures>,
    ) -> Result<Vec<String>> {
        if case.is_distant {
            self.source.check_distance(TOPIC).await?;
        }
        if !options.no_warm_up {
            self.round(Tool::Towpath, case, written, options).await?;
        }
        let mut tools = vec![Tool::Towpath];
        if !options.no_mirror_maker && maker.is_empty() {
            tools.push(Tool::MirrorMaker);
        }
        let mut towpath = Vec::new();
        for round in 1..=options.rounds {
            for &tool in &tools {
                let (name, all) = match tool {
                    Tool::Towpath => ("Towpath", &mut towpath),
                    Tool::MirrorMaker => ("MirrorMaker 2", &mut *maker),
                };
                let figures = self.round(tool, case, written, options).await.context(name)?;
                if !options.json {
                    println!("{}, {name}, round {round}: {figures:.2?}", case.name);
                }
                all.push(figures);
            }
            tools.reverse();
        }
        Ok(cells(&towpath, maker))
    }

    async fn round(
        &mut self,
        tool: Tool,
        case: &Case,
        written: &Written,
        options: &Options,
    ) -> Result<Figures> {
        let bootstrap = self.source.kafka.bootstrap();
        let seed =
            if case.content.is_steady { Some(fill(&bootstrap, case.content, options).await?) } else { None };
        let (target, target_tls) = self.empty_target(tool, case).await?;
        let setup = Setup {
            source: match (case.is_distant, case.has_tls) {
                (false, false) => self.source.kafka.bootstrap(),
                (false, true) => tls_address(&self.source.tls),
                (true, false) => self.source.distant.address(),
                (true, true) => tls_address(&self.source.distant_tls),
            },
            target: if case.has_tls { target_tls } else { target.bootstrap.clone() },
            ca: case.has_tls.then(|| self.certificates.ca()),
            cores: case.cores,
        };
        let source = &mut self.source.kafka;
        let mut contender = match tool {
            Tool::Towpath if case.is_unlimited => Contender::unlimited_service(&setup, target, TOPIC).await?,
            Tool::Towpath => Contender::default_service(&setup, target, TOPIC).await?,
            Tool::MirrorMaker => {
                Contender::mirror_maker_with(source, &setup, target, TOPIC, Some(case.content.codec))?
            }
        };
        let source_id = source.process_id(0)?;
        let figures = match &seed {
            Some(seed) => {
                let load = events::append(&bootstrap, case.content, options.mb, Some(options.steady_mb_s));
                follow(&contender, source_id, seed, load).await?
            }
            None => catch_up(&mut contender, source_id, written).await?,
        };
        contender.stop().await?;
        delete_other_topics(&bootstrap).await?;
        Ok(figures)
    }

    /// Also returns the address of its TLS listener.
    async fn empty_target(&mut self, tool: Tool, case: &Case) -> Result<(Target, String)> {
        if tool == Tool::Towpath && !case.has_kafka_target {
            let target = bundled_broker(&self.bundled_tls, &self.certificates).await?;
            return Ok((target, tls_address(&self.bundled_tls)));
        }
        if case.is_cold {
            self.kafka_target = None;
        }
        let target = match self.kafka_target.take() {
            Some(running) => running,
            None => KafkaListeners::start(self.source.kafka.version(), &self.certificates).await?,
        };
        let target = self.kafka_target.insert(target);
        empty(&target.kafka.bootstrap()).await?;
        Ok((Target::shared(&mut target.kafka, 1)?, tls_address(&target.tls)))
    }
}

/// Creates the source's topic from scratch: with the backlog, or with a few records before a steady load.
async fn fill(bootstrap: &str, content: Content, options: &Options) -> Result<Written> {
    empty(bootstrap).await?;
    let written = events::write(bootstrap, content, if content.is_steady { 1 } else { options.mb }).await?;
    commit_group(bootstrap, content.partitions).await?;
    Ok(written)
}

/// Gives the topic a consumer group, which `discover` puts into the plan.
async fn commit_group(bootstrap: &str, partitions: i32) -> Result<()> {
    let start = CommittedOffset { offset: 0, leader_epoch: -1, metadata: None };
    let offsets = (0..partitions).map(|index| (TopicPartition::new(TOPIC, index), start.clone())).collect();
    for committed in offset_commit(&connect(bootstrap).await?, "bench", &CommitAs::NonMember, &offsets)
        .await?
        .into_values()
    {
        committed?;
    }
    Ok(())
}

/// MirrorMaker 2 leaves its internal topics on the source, where the next round would find them.
async fn delete_other_topics(bootstrap: &str) -> Result<()> {
    let client = connect(bootstrap).await?;
    let mut topics = client.metadata_all().await?.topics;
    topics.retain(|name, topic| name != TOPIC && !topic.internal);
    if !topics.is_empty() {
        delete_topics(&client, &Vec::from_iter(topics.keys().map(String::as_str))).await?;
    }
    Ok(())
}

fn stored_mb(source: &Kafka, partitions: i32) -> Result<f64> {
    let mut bytes = 0;
    for partition in 0..partitions {
        for file in std::fs::read_dir(source.data_path(0).join(format!("{TOPIC}-{partition}")))? {
            let path = file?.path();
            if path.extension().is_some_and(|extension| extension == "log") {
                bytes += path.metadata()?.len();
            }
        }
    }
    Ok(bytes as f64 / 1e6)
}

fn cells(towpath: &[Figures], maker: &[Figures]) -> Vec<String> {
    let columns: [Vec<f64>; 9] = [
        towpath.iter().map(|round| round.mirrored_mb_s).collect(),
        towpath.iter().filter_map(|round| round.compared_mb_s).collect(),
        towpath.iter().map(|round| round.resident_mb).collect(),
        towpath.iter().map(|round| round.cpu_s_per_gb).collect(),
        towpath.iter().map(|round| round.target_cpu_s_per_gb).collect(),
        maker.iter().map(|round| round.mirrored_mb_s).collect(),
        maker.iter().map(|round| round.cpu_s_per_gb).collect(),
        maker.iter().map(|round| round.target_cpu_s_per_gb).collect(),
        maker.iter().zip(towpath).map(|(theirs, ours)| theirs.cpu_s_per_gb / ours.cpu_s_per_gb).collect(),
    ];
    columns.map(|values| spread(values).map(|(_, cell)| cell).unwrap_or_default()).to_vec()
}

fn method(options: &Options) -> String {
    let orders = match super::orders::real_orders() {
        Some(_) => "the real orders of the \"Online Retail\" data set (Chen, Sain and Guo, 2012), repeated",
        None => "generated, because the real orders were not available",
    };
    let Options { mb, kafka, rounds, steady_mb_s, .. } = options;
    let round_trip_ms = ROUND_TRIP.as_millis();
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    format!(
        "A librdkafka producer with batches of 16 KB writes {mb} MB of JSON to six partitions of Apache Kafka {kafka}. A case's name \
         begins with its records and their codec. `orders` are {orders}. `clicks` are generated events of about 200 bytes. Towpath \
         links the plan that `discover` writes, with the default bandwidth limits, to the bundled broker. MirrorMaker 2 (MM2) writes \
         the same codec to one Apache Kafka broker, is tuned for throughput, and compares nothing.\n\n\
         - `kafka`: Towpath also writes to that Apache Kafka broker. The rounds of MM2 are those of the case without this word.\n\
         - `cold`: each round of each tool has a newly started target. Otherwise one uncounted round of Towpath warms the target up.\n\
         - `tls`: each tool connects to both clusters with TLS.\n\
         - `distant`: a proxy adds {round_trip_ms} ms to each round trip to the source. It does not simulate TCP windows or packet loss.\n\
         - `unlimited`: Towpath's bandwidth limits are lifted. In the other cases, they may cap its rates.\n\
         - `60partitions`: the topic has 60 partitions.\n\
         - `steady`: the producer writes {steady_mb_s} MB/s while the tool runs, and the figures begin with that load.\n\
         - `1core`, `2cores`: each tool is pinned to that many of the machine's {cores} cores. The brokers use all cores.\n\n\
         Towpath's figures run from the `link` command until the diff has compared the last record. Those of MirrorMaker 2 run from its \
         first record on the target to its last, so they exclude the start of its JVM but include the JVM's warm-up. Rates and CPU \
         times refer to uncompressed values. Each figure is the median of the rounds ({rounds}), with the minimum and maximum."
    )
}
