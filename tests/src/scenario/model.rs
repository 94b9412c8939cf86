//! The shape of `scenario.yaml`. Unknown keys are refused.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Deserializer};
use serde_json::Value;

use super::tier::{Matrix, Tier};

/// Names and values.
pub type Settings = BTreeMap<String, Value>;

/// What a scenario starts, does and expects.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Scenario {
    /// The claim as a sentence.
    pub claim: String,
    /// The first tier that runs the scenario.
    pub tier: Tier,
    /// The scenario runs once for every combination of these values.
    #[serde(default)]
    pub matrix: Matrix,
    /// With `--full` or `--all`, these values replace those of `matrix`.
    #[serde(default)]
    pub matrix_full: Matrix,
    /// With `--all`, these values replace those of `matrix` and `matrix_full`.
    #[serde(default)]
    pub matrix_all: Matrix,
    /// The whole scenario's limit.
    #[serde(default = "four_minutes")]
    pub timeout_s: u64,
    /// Programs that its shell commands need; without them the scenario is skipped. What nodes, clients and
    /// tools need is derived from the steps.
    #[serde(default)]
    pub needs: Vec<String>,
    /// What is started before the first step, clusters first.
    #[serde(deserialize_with = "nodes")]
    pub nodes: BTreeMap<String, Node>,
    /// Clusters of one broker without users, between which the applications' bootstrap name can be switched.
    /// It leads to the first. Steps use it with `on: name`, and its address is `${name.bootstrap}`.
    #[serde(default)]
    pub name: Vec<String>,
    /// Warnings and errors that daemons may log.
    #[serde(default)]
    pub declared: Vec<Declared>,
    /// One after the other.
    pub steps: Vec<Step>,
}

fn four_minutes() -> u64 {
    240
}

/// Resolves every [`Node::Cluster`], so that the rest of the harness sees only the node that it stands for.
fn nodes<'de, D: Deserializer<'de>>(deserializer: D) -> Result<BTreeMap<String, Node>, D::Error> {
    let mut nodes = BTreeMap::<String, Node>::deserialize(deserializer)?;
    for (name, node) in &mut nodes {
        let Node::Cluster(kind) = node else { continue };
        *node = if kind == "towpath" {
            // The source assigns producer IDs as Kafka does. A target that did so would reject the mirror.
            let config =
                Settings::from([("producer_ids_from_zero".to_owned(), Value::Bool(name == "legacy"))]);
            Node::Broker { brokers: None, arguments: Vec::new(), config, users: Vec::new() }
        } else if kind == "kfake" {
            Node::Kfake
        } else {
            Node::Kafka { version: kind.clone(), brokers: 1, properties: BTreeMap::new(), users: Vec::new() }
        };
    }
    Ok(nodes)
}

/// A log line that may appear.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Declared {
    /// Part of the line.
    pub contains: String,
    /// Why it belongs to what the scenario does.
    pub why: String,
}

/// A process of the scenario.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "snake_case")]
pub enum Node {
    /// An Apache Kafka.
    Kafka {
        /// A version on Maven Central.
        version: String,
        /// How many brokers. `kill: NODE/2` kills the second, and `NODE/controller` names the controller of a
        /// ZooKeeper cluster. With KRaft, the first is the controller too.
        #[serde(default = "one")]
        brokers: usize,
        /// Server properties. Nodes with the same ones are used again, emptied, by later scenarios.
        /// `KafkaServer`, a JAAS section, adds the listener `${NODE.sasl_plaintext}`.
        #[serde(default)]
        properties: BTreeMap<String, String>,
        /// Who can log in. With any, ACLs say what they may do; clients without `login` are super users.
        #[serde(default)]
        users: Vec<String>,
    },
    /// Towpath's broker.
    Broker {
        /// Starts a cluster of this many brokers. Steps and values name the second as `NODE/2`; `kill`,
        /// `stop`, `pause` and `resume` of `NODE` apply to all, and `start` to all that are not running.
        brokers: Option<usize>,
        /// Arguments after the harness's own. With `users`, the configuration file is the harness's. In a
        /// cluster, `${id}` is the broker's ID.
        #[serde(default)]
        arguments: Vec<String>,
        /// Its configuration file. With `users`, clusters under `sources` are reached as the service reaches
        /// them.
        #[serde(default)]
        config: Settings,
        /// As those of an Apache Kafka.
        #[serde(default)]
        users: Vec<String>,
    },
    /// Three brokers of franz-go's kfake.
    Kfake,
    /// A cluster that a matrix selects: `towpath` for Towpath's broker, `kfake`, or a version of Apache
    /// Kafka.
    Cluster(String),
    /// An Apache Kafka that Towpath reaches through a proxy with this profile of `tests/profiles/`. The login
    /// is in `${dir}/NODE.properties`. A broker that forwards to it must have a name that sorts after this
    /// node's.
    Managed(String),
    /// The linking service; knows every cluster of the scenario by its node's name. Where there are users it
    /// logs in as `towpath`, and knows the passwords of all others.
    Serve {
        /// The broker whose store holds journal and evidence; for an Apache Kafka the store is a folder of
        /// the scenario.
        target: String,
        /// More of the service's file; wins over the harness's own.
        #[serde(default)]
        config: Settings,
        /// How many files it may have open, soft and hard limit alike; without it as many as the harness.
        /// Needs `prlimit`.
        open_files_max: Option<u64>,
        /// `serve --standby`: it has started once it stands by or serves.
        #[serde(default)]
        standby: bool,
        /// Starts this many workers, as the nodes `NODE-worker-1` and so on. The default is
        /// `TOWPATH_TEST_WORKERS`, or none if the service has tokens or TLS. Workers may log warnings.
        workers: Option<usize>,
    },
}

/// One step.
#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub enum Step {
    /// Creates a topic.
    Topic(Topic),
    /// Sets configs and raises the partition count.
    AlterTopic(Topic),
    /// Deletes a topic.
    DeleteTopic(OnTopic),
    /// Clients list all topics of a node.
    ListTopics(ListTopics),
    /// Deletes the records before an offset.
    DeleteRecords(DeleteRecords),
    /// Waits until a topic holds at most this many records (compaction, retention).
    AwaitRecords(AwaitRecords),
    /// Waits until every partition's end on one node is the end on another.
    AwaitEnds(AwaitEnds),
    /// Produces.
    Produce(Box<Produce>),
    /// Waits until a load has this many more acknowledgements.
    AwaitAcked(AwaitAcked),
    /// Ends a load: everything is acknowledged, or failed at most as often as allowed.
    Finish(Finish),
    /// Starts a consumer.
    Consume(Box<Consume>),
    /// Waits until a consumer has done what the step names.
    AwaitConsumer(AwaitConsumer),
    /// A consumer gets no record and no fatal error for a while.
    ExpectQuiet(ExpectQuiet),
    /// A consumer leaves (or is killed).
    StopConsumer(StopConsumer),
    /// Consumers got every acknowledged record of a load.
    ExpectDelivered(ExpectDelivered),
    /// Starts applications of the client matrix, one group for each. `${groups}` then lists the group names.
    StartApplications(StartApplications),
    /// Shuts down the oldest instance of the applications on a node, and its control instance.
    StopApplications(String),
    /// Waits until every member of the applications on a node has received more records.
    AwaitApplications(AwaitApplications),
    /// No member of the applications on a node receives a record for a while.
    ExpectHeld(ExpectHeld),
    /// Every application received every acknowledged record of a load, and no error.
    ExpectApplications(ExpectApplications),
    /// Starts two instances of the exactly-once application `ranker`, which reads `views` and writes
    /// `totals`.
    StartProcessors(StartProcessors),
    /// Waits until that application has processed more records on a node, and none on any other node.
    AwaitProcessors(AwaitProcessors),
    /// Closes the Kafka Streams instances on a node.
    StopProcessors(String),
    /// `totals` has exactly one correct result for each record of a load, and no instance has failed.
    ExpectProcessed(ExpectProcessed),
    /// A topic holds exactly what loads produced to it.
    ExpectTopic(ExpectTopic),
    /// Two nodes' topics are equal, record for record, offsets included.
    SameTopics(SameTopics),
    /// A group's committed offsets.
    ExpectOffsets(ExpectOffsets),
    /// Both sides have the same committed records in the same order, and every offset translates to one at
    /// which the same is read.
    ExpectTranslated(ExpectTranslated),
    /// Hands each partition of a topic with one replica to the next broker. Of `__consumer_offsets`, that
    /// moves all coordinators.
    MoveLeaders(OnTopic),
    /// Waits until exactly these brokers lead the partitions of a topic.
    AwaitLeaders(AwaitLeaders),
    /// Does steps, and notes the longest pause that clients saw meanwhile.
    Measure(Measure),
    /// Waits until a daemon has stopped itself at a failpoint `stop:NAME`.
    AwaitStopped(String),
    /// SIGKILL.
    Kill(String),
    /// SIGTERM; a daemon must exit with 0.
    Stop(String),
    /// Starts it again on its data.
    Start(String),
    /// SIGSTOP.
    Pause(String),
    /// SIGCONT.
    Resume(String),
    /// Makes new connections to the scenario's `name` reach this node.
    SwitchName(String),
    /// Ends and refuses the connections of the clients that have reached this node through the `name`.
    BlockClients(String),
    /// Accepts those clients again.
    AdmitClients(String),
    /// Replaces the certificate of a broker with users, while it runs.
    Certify(Certify),
    /// Waits until a daemon's process ends by itself, however it ends.
    AwaitExit(AwaitExit),
    /// Sets a daemon's environment for every later start, in place of what was set before.
    Environment(Environment),
    /// Does steps several times.
    Repeat(Repeat),
    /// Does steps once for each of several values, which commands know as `${NAME}`.
    ForEach(ForEach),
    /// Runs `towpath`.
    Towpath(Run),
    /// Runs a shell command in the scenario's folder.
    Shell(Run),
    /// Runs one of Kafka's own tools.
    Tool(Tool),
    /// Waits for the end of a command that runs in the background.
    AwaitCommand(AwaitCommand),
    /// A metric of a daemon.
    Metric(Metric),
    /// A page of a daemon's HTTP address.
    Page(Page),
}

/// A topic to create or to change.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Topic {
    /// The node.
    pub on: String,
    /// The topic.
    pub name: String,
    /// How many partitions; when it is changed: `None` leaves them.
    pub partitions: Option<i32>,
    /// The replication factor of a new topic; 1 by default.
    pub replicas: Option<i32>,
    /// Topic configs.
    #[serde(default)]
    pub configs: BTreeMap<String, String>,
}

/// A topic on a node.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct OnTopic {
    /// The node.
    pub on: String,
    /// The topic.
    pub topic: String,
}

/// The leaders of a topic's partitions.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct AwaitLeaders {
    pub on: String,
    pub topic: String,
    pub brokers: BTreeSet<i32>,
    #[serde(default = "one_minute")]
    pub within_s: u64,
}

/// All topics of a node, as clients list them.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ListTopics {
    /// The node.
    pub on: String,
    /// Each lists them on its own: `rdkafka`, `kafka-python`, `franz-go`, `kafkajs`, `java` or
    /// `java-VERSION`.
    pub clients: Vec<String>,
    /// What each must find, and nothing else but Kafka's own topics.
    pub topics: BTreeSet<String>,
}

/// Records to delete.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct DeleteRecords {
    /// The node.
    pub on: String,
    /// The topic.
    pub topic: String,
    /// The partition.
    pub partition: i32,
    /// The first offset that stays.
    pub before: i64,
}

/// How many records a topic is to hold.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct AwaitRecords {
    /// The node.
    pub on: String,
    /// The topic.
    pub topic: String,
    /// At most this many records over all partitions.
    pub at_most: usize,
    /// The limit.
    #[serde(default = "one_minute")]
    pub within_s: u64,
}

fn one_minute() -> u64 {
    60
}

/// Ends to wait for.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct AwaitEnds {
    /// The node that is waited for.
    pub on: String,
    /// The node it follows.
    pub reach: String,
    /// The topics.
    pub topics: Vec<String>,
    /// The limit.
    #[serde(default = "one_minute")]
    pub within_s: u64,
}

/// How a client logs in to a node with users.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Login {
    /// One of them.
    pub user: String,
    /// `PLAIN`, `SCRAM-SHA-256`, `SCRAM-SHA-512` or `certificate`.
    #[serde(default = "scram")]
    pub by: String,
    /// With the password of somebody else.
    #[serde(default)]
    pub wrong_password: bool,
}

fn scram() -> String {
    "SCRAM-SHA-512".to_owned()
}

/// What to produce.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Produce {
    /// The node.
    pub on: String,
    /// The topic.
    pub topic: String,
    /// The load's name, for later steps.
    #[serde(rename = "as")]
    pub name: String,
    /// `rdkafka`, `kafka-python`, `franz-go`, `kafkajs`, `java` or `java-VERSION`.
    #[serde(default = "rdkafka")]
    pub client: String,
    /// `none`, `gzip`, `snappy`, `lz4` or `zstd`.
    #[serde(default = "no_codec")]
    pub codec: String,
    /// `all`, `1` or `0`.
    #[serde(default = "all_acks")]
    pub acks: String,
    /// Whether the producer is idempotent.
    #[serde(default = "yes")]
    pub idempotent: bool,
    /// Transactions.
    pub transactions: Option<Transactions>,
    /// The records.
    #[serde(default)]
    pub records: Records,
    /// Goes on while later steps run, until `finish`.
    #[serde(default)]
    pub background: bool,
    /// At most this many records a second.
    pub rate: Option<f64>,
    /// Logs in; otherwise it is a super user.
    pub login: Option<Login>,
    /// The client's own settings.
    #[serde(default)]
    pub properties: Settings,
}

fn rdkafka() -> String {
    "rdkafka".to_owned()
}

fn no_codec() -> String {
    "none".to_owned()
}

fn all_acks() -> String {
    "all".to_owned()
}

fn yes() -> bool {
    true
}

/// How records are grouped in transactions.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Transactions {
    /// Records of one transaction.
    pub size: u64,
    /// How transactions end, in turn.
    pub ends: Vec<TransactionEnd>,
}

/// How a transaction ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum TransactionEnd {
    /// Committed.
    Commit,
    /// Aborted.
    Abort,
}

/// Which records are produced.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Records {
    /// How many; without it a background load goes on until it is finished.
    pub count: Option<u64>,
    /// Where values come from.
    pub values: Values,
    /// The generator's seed.
    pub seed: u64,
    /// This many different keys, instead of the events' own.
    pub keys: Option<u64>,
    /// One key in this many is null.
    pub null_key_every: Option<u64>,
    /// One value in this many is null.
    pub tombstone_every: Option<u64>,
    /// This many more headers on each record, some without a value, one name twice.
    pub headers: u64,
    /// The load's mark begins the value, because the message formats v0 and v1 have no headers.
    #[serde(default)]
    pub headerless: bool,
    /// All to this partition; otherwise the client decides by key.
    pub partition: Option<i32>,
    /// The client's clock instead of the events' own times.
    pub now: bool,
    /// One value in this many has 32 KB to 1 MB; the generator makes one in 2,000 so.
    pub large_every: Option<u64>,
    /// Values are at most this large.
    pub bytes_max: Option<usize>,
}

/// Where values come from.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Values {
    /// A shop's events, generated.
    #[default]
    Events,
    /// Real orders, where the file is; generated events otherwise.
    Orders,
}

/// A load to wait for.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct AwaitAcked {
    /// The load.
    pub load: String,
    /// Counted from now.
    pub more: usize,
    /// The limit.
    #[serde(default = "one_minute")]
    pub within_s: u64,
}

/// The end of a load.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Finish {
    /// The load.
    pub load: String,
    /// How many messages the client may have given up on.
    #[serde(default)]
    pub failed_max: usize,
    /// The limit.
    #[serde(default = "one_minute")]
    pub within_s: u64,
}

/// A consumer.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Consume {
    /// The node.
    pub on: String,
    /// Topics.
    #[serde(default)]
    pub topics: Vec<String>,
    /// Instead of `topics`: every topic whose whole name this regular expression matches; begins with `^`.
    pub pattern: Option<String>,
    /// The consumer's name, for later steps.
    #[serde(rename = "as")]
    pub name: String,
    /// `rdkafka`, `kafka-python`, `franz-go`, `kafkajs`, `java` or `java-VERSION`.
    #[serde(default = "rdkafka")]
    pub client: String,
    /// The group.
    pub group: Option<String>,
    /// Static membership.
    pub instance_id: Option<String>,
    /// All partitions, without joining.
    #[serde(default)]
    pub assign: bool,
    /// `none`, `auto` or `each`.
    #[serde(default = "each")]
    pub commit: String,
    /// `classic` or `consumer`.
    #[serde(default = "classic")]
    pub protocol: String,
    /// `range`, `roundrobin` or `cooperative-sticky`.
    #[serde(default = "range")]
    pub assignor: String,
    /// `earliest`, `latest` or `none`.
    #[serde(default = "earliest")]
    pub from: String,
    /// `read_committed` or `read_uncommitted`.
    #[serde(default = "read_committed")]
    pub isolation: String,
    /// Polls on after errors.
    #[serde(default)]
    pub go_on: bool,
    /// Of `rdkafka`: writes each record to this topic of the same node before it commits.
    pub writes: Option<String>,
    /// Of `rdkafka`: works so long on each delivery before it commits, ms.
    #[serde(default)]
    pub work_ms: u64,
    /// Logs in; otherwise it is a super user.
    pub login: Option<Login>,
    /// The client's own settings.
    #[serde(default)]
    pub properties: Settings,
}

fn each() -> String {
    "each".to_owned()
}

fn classic() -> String {
    "classic".to_owned()
}

fn range() -> String {
    "range".to_owned()
}

fn earliest() -> String {
    "earliest".to_owned()
}

fn read_committed() -> String {
    "read_committed".to_owned()
}

/// What to wait for of a consumer; all that is given must hold.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct AwaitConsumer {
    /// The consumer.
    pub name: String,
    /// At least this many records since its start.
    pub received: Option<usize>,
    /// At least this many more records, counted from now.
    pub more: Option<usize>,
    /// It owns this many partitions.
    pub assigned: Option<usize>,
    /// It was assigned partitions at most this often.
    pub assignments_max: Option<usize>,
    /// It reported an error that contains this.
    pub error: Option<String>,
    /// Its process ended.
    #[serde(default)]
    pub ended: bool,
    /// The limit.
    #[serde(default = "one_minute")]
    pub within_s: u64,
}

/// A quiet consumer.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ExpectQuiet {
    /// The consumer.
    pub consumer: String,
    /// For how long.
    pub for_ms: u64,
}

/// A consumer's end.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct StopConsumer {
    /// The consumer.
    pub name: String,
    /// By SIGKILL: the group notices when its session times out.
    #[serde(default)]
    pub kill: bool,
}

/// What consumers must have got.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ExpectDelivered {
    /// The sides have other offsets: records are known by their load and number.
    #[serde(default)]
    pub renumbered: bool,
    /// The consumers, over both sides, of one group.
    pub consumers: Vec<String>,
    /// The loads.
    pub loads: Vec<String>,
    /// Which records may have been delivered again.
    #[serde(default)]
    pub repeats: Repeats,
    /// Consumers that keep fetching until they notice their eviction. A successor may already have committed
    /// those records. The exception ends with the consumer's next assignment.
    #[serde(default)]
    pub evicted: Vec<String>,
    /// A file with what `rollback --target-lost --json` said: nothing was delivered again but what it names.
    pub repeats_within: Option<String>,
    /// At most this many errors that the consumers reported, all together.
    pub errors_max: Option<usize>,
    /// The limit for the last record to arrive.
    #[serde(default = "one_minute")]
    pub within_s: u64,
}

/// Which records may be delivered again.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Repeats {
    /// None at all.
    None,
    /// Those that were not committed when they were delivered again.
    #[default]
    Uncommitted,
    /// Any.
    Any,
}

/// Applications of the client matrix to start.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct StartApplications {
    /// The node.
    pub on: String,
    /// The topic that they consume.
    pub topic: String,
    /// Prefixes of `LIBRARY-VERSION-ASSIGNOR`; without any, the whole matrix.
    #[serde(default)]
    pub only: Vec<String>,
    /// The members that each group gains; by default a leader and a follower.
    #[serde(default = "two")]
    pub instances: usize,
    /// Starts as many members of a control group for each application on this node. Other steps find them
    /// `on: control`.
    pub control: Option<String>,
}

fn two() -> usize {
    2
}

/// Applications that must consume.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct AwaitApplications {
    /// The node.
    pub on: String,
    /// Records for each member, counted from now.
    pub more: usize,
    /// The limit.
    #[serde(default = "one_minute")]
    pub within_s: u64,
}

/// Applications that must not consume.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ExpectHeld {
    /// The node.
    pub on: String,
    /// For how long.
    pub for_s: u64,
}

/// What every application must have received, on all nodes together.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ExpectApplications {
    /// The load.
    pub load: String,
    /// The most records that may have been redelivered to one group since the last `start_applications`. With
    /// control groups: in the whole scenario, beyond those of the group's control group.
    pub repeats_max: usize,
    /// Other limits, by prefix of the group's name.
    #[serde(default)]
    pub repeats_max_of: BTreeMap<String, usize>,
    /// Errors that the documentation names as known limits.
    #[serde(default)]
    pub tolerated: Vec<Tolerated>,
    /// The limit for the last record to arrive.
    #[serde(default = "one_minute")]
    pub within_s: u64,
}

/// An error that applications may receive.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Tolerated {
    /// A prefix of the group's name.
    pub group: String,
    /// The nodes whose members may receive it.
    pub on: Vec<String>,
    /// Part of the error.
    pub contains: String,
    /// Its cause.
    pub why: String,
}

/// What a topic must hold.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ExpectTopic {
    /// The node.
    pub on: String,
    /// The topic.
    pub topic: String,
    /// The loads: all that the topic holds.
    pub holds: Vec<String>,
    /// Those of them whose records were copied there: they stand at other offsets than were acknowledged.
    #[serde(default)]
    pub copied: Vec<String>,
    /// Readers, each on its own.
    #[serde(default = "rdkafka_alone")]
    pub readers: Vec<String>,
    /// `read_committed` or `read_uncommitted`.
    #[serde(default = "read_committed")]
    pub isolation: String,
}

fn rdkafka_alone() -> Vec<String> {
    vec![rdkafka()]
}

/// Two nodes to compare.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SameTopics {
    /// One node.
    pub left: String,
    /// The other.
    pub right: String,
    /// The topics.
    pub topics: Vec<String>,
    /// Readers, each on its own.
    #[serde(default = "rdkafka_alone")]
    pub readers: Vec<String>,
    /// Isolation levels, each on its own.
    #[serde(default = "both_isolations")]
    pub isolations: Vec<String>,
    /// At least this many records, or nothing was proved.
    #[serde(default = "one")]
    pub at_least: usize,
}

fn both_isolations() -> Vec<String> {
    vec!["read_uncommitted".to_owned(), "read_committed".to_owned()]
}

fn one() -> usize {
    1
}

/// A group's committed offsets.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ExpectOffsets {
    /// The node.
    pub on: String,
    /// The group.
    pub group: String,
    /// The topic.
    pub topic: String,
    /// By partition: what is committed (-1: nothing); given once for all, or `same_as`.
    #[serde(default)]
    pub offsets: Vec<i64>,
    /// The same group's offsets on another node.
    pub same_as: Option<String>,
    /// The limit.
    #[serde(default = "one_minute")]
    pub within_s: u64,
}

/// Steps, several times.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Repeat {
    /// How often.
    pub times: usize,
    /// What.
    pub steps: Vec<Step>,
}

/// A new certificate.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Certify {
    /// Whose.
    pub node: String,
    /// One that has expired.
    #[serde(default)]
    pub expired: bool,
}

/// A daemon's end.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct AwaitExit {
    /// The daemon.
    pub node: String,
    /// Its exit code; without one, however it ends.
    pub code: Option<i32>,
    /// The limit.
    #[serde(default = "one_minute")]
    pub within_s: u64,
}

/// A daemon's environment.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Environment {
    /// The daemon.
    pub of: String,
    /// Variables; without any, those set before are unset.
    #[serde(default)]
    pub set: BTreeMap<String, String>,
}

/// Steps, once for each value.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ForEach {
    /// What commands and environments know the value by.
    pub name: String,
    /// The values.
    #[serde(rename = "in")]
    pub values: Vec<String>,
    /// With `--all`, these values instead.
    #[serde(default, rename = "in_all")]
    pub values_all: Vec<String>,
    /// What.
    pub steps: Vec<Step>,
}

/// A command and what it must say.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Run {
    /// Words, split at spaces; `'…'` keeps them together.
    pub run: String,
    /// Runs in the background under this name.
    #[serde(rename = "as")]
    pub name: Option<String>,
    /// The exit code.
    #[serde(default)]
    pub exit: i32,
    /// Standard output as one JSON document: every key given here must match (see `expected_json`).
    pub json: Option<Value>,
    /// Standard output or error contains all of these.
    #[serde(default)]
    pub says: Vec<String>,
    /// Tried again until it holds or the limit is over. Only for verbs that change nothing.
    pub within_s: Option<u64>,
}

/// One of Kafka's tools.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Tool {
    /// The node.
    pub on: String,
    /// `topics`, `configs`, `consumer-groups`, …
    pub tool: String,
    /// Of this version.
    #[serde(default = "newest")]
    pub version: String,
    /// Arguments after `--bootstrap-server`.
    pub arguments: String,
    /// Standard output contains all of these.
    #[serde(default)]
    pub says: Vec<String>,
    /// Standard output contains none of these.
    #[serde(default)]
    pub lacks: Vec<String>,
    /// Whether it must fail; then `says` is about both its outputs.
    #[serde(default)]
    pub fails: bool,
}

fn newest() -> String {
    "4.1.1".to_owned()
}

/// A background command's end.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct AwaitCommand {
    /// The command.
    pub name: String,
    /// The limit.
    #[serde(default = "one_minute")]
    pub within_s: u64,
}

/// A metric and its bounds.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Metric {
    /// The daemon.
    pub of: String,
    /// The metric's name.
    pub name: String,
    /// Part of the series' labels.
    #[serde(default)]
    pub label: String,
    /// Lower bound.
    pub at_least: Option<f64>,
    /// Upper bound.
    pub at_most: Option<f64>,
    /// The limit.
    #[serde(default = "one_minute")]
    pub within_s: u64,
}

/// A page and what it must say.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Page {
    /// The daemon.
    pub of: String,
    /// Its path, as `/readyz`.
    pub path: String,
    /// The HTTP status.
    #[serde(default = "ok")]
    pub status: u16,
    /// It contains all of these.
    #[serde(default)]
    pub says: Vec<String>,
    /// It contains none of these.
    #[serde(default)]
    pub lacks: Vec<String>,
    /// The limit.
    #[serde(default = "one_minute")]
    pub within_s: u64,
}

fn ok() -> u16 {
    200
}

/// Translations to check.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ExpectTranslated {
    /// The linking service.
    pub of: String,
    /// The family.
    pub family: String,
    /// The source's node and the target's.
    pub sides: [String; 2],
    /// The topics.
    pub topics: Vec<String>,
}

/// Steps whose pause is measured. The scenario's line shows the spread; nothing is asserted.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Measure {
    /// The figure's name.
    #[serde(rename = "as")]
    pub name: String,
    /// Loads: the longest time between two acknowledgements of one. Or the consumers of a group: between two
    /// records of a partition. A node stands for the processors on it.
    pub of: Vec<String>,
    /// A file in which the steps leave the JSON of a move. Adds the time from its *record* step to the next
    /// record of any consumer.
    pub report: Option<String>,
    /// What; the last one waits until the clients work again.
    pub steps: Vec<Step>,
}

/// A deployment of the exactly-once application.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct StartProcessors {
    pub on: String,
    pub login: Option<Login>,
    /// `streams` counts with Kafka Streams; `loop` is a consume-transform-produce loop with the transactional
    /// IDs `ranker-0` and `ranker-1`. The counting tasks of `streams` wait while the file `stall` exists.
    /// `loop-848` uses `group.protocol=consumer`. `flink` is one Flink job, which stops with a savepoint when
    /// the file `stop` exists. `global-table` is `Enricher.java`, and `spring` is `Billing.java`; a scenario
    /// checks their output itself.
    pub kind: String,
    /// Of the libraries.
    #[serde(default = "newest")]
    pub version: String,
    #[serde(default)]
    pub properties: BTreeMap<String, String>,
}

/// The deployment that must be active.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct AwaitProcessors {
    pub on: String,
    /// The number of partitions that must advance.
    pub partitions: usize,
    /// Records for each of them, counted from now.
    pub more: usize,
    /// The most changelog records that active tasks may have restored since the previous step of this kind.
    /// With this limit, the step also waits until the standby tasks on the other node follow every changelog
    /// partition.
    pub restored_max: Option<usize>,
}

/// The output to check.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ExpectProcessed {
    pub on: String,
    /// The only load of `views`, which has finished.
    pub load: String,
    /// Accepts repeated results and higher counts, and other loads: each record of `views` needs at least one
    /// result.
    #[serde(default)]
    pub at_least_once: bool,
}
