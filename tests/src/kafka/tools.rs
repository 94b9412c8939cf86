//! Kafka's own command-line tools, run as classes from the jars.

use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::Result;

use super::classes::archive_of;
use super::{Release, jvm_options_of_run, quick_jvm};
use crate::cache;
use crate::process::output_of;

const TOOL_MAX: Duration = Duration::from_secs(120);

/// A command-line tool of Apache Kafka.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Tool {
    /// `kafka-topics`
    Topics,
    /// `kafka-configs`
    Configs,
    /// `kafka-acls`
    Acls,
    /// `kafka-consumer-groups`
    ConsumerGroups,
    /// `kafka-console-producer`
    ConsoleProducer,
    /// `kafka-console-consumer`
    ConsoleConsumer,
    /// `kafka-delete-records`
    DeleteRecords,
    /// `kafka-get-offsets`
    GetOffsets,
    /// `kafka-transactions`
    Transactions,
    /// `kafka-broker-api-versions`
    BrokerApiVersions,
    /// `kafka-producer-perf-test`
    ProducerPerformance,
    /// `kafka-consumer-perf-test`
    ConsumerPerformance,
    /// `kafka-leader-election`
    LeaderElection,
    /// `kafka-reassign-partitions`
    ReassignPartitions,
    /// `kafka-streams-application-reset`
    StreamsReset,
    /// `kafka-storage`
    Storage,
    /// `kafka-server-start`
    ServerStart,
    /// MirrorMaker 2, for comparisons
    MirrorMaker,
    /// A worker of Kafka Connect
    ConnectDistributed,
}

/// Each with the middle of its script's name in Kafka's distribution, as `kafka-topics.sh`.
const SCRIPTS: [(&str, Tool); 15] = [
    ("topics", Tool::Topics),
    ("configs", Tool::Configs),
    ("acls", Tool::Acls),
    ("consumer-groups", Tool::ConsumerGroups),
    ("console-producer", Tool::ConsoleProducer),
    ("console-consumer", Tool::ConsoleConsumer),
    ("delete-records", Tool::DeleteRecords),
    ("get-offsets", Tool::GetOffsets),
    ("transactions", Tool::Transactions),
    ("broker-api-versions", Tool::BrokerApiVersions),
    ("leader-election", Tool::LeaderElection),
    ("reassign-partitions", Tool::ReassignPartitions),
    ("streams-application-reset", Tool::StreamsReset),
    ("storage", Tool::Storage),
    ("server-start", Tool::ServerStart),
];

impl Tool {
    /// The tool that Kafka's distribution calls `kafka-NAME.sh`.
    pub fn named(name: &str) -> Option<Tool> {
        SCRIPTS.iter().find(|(known, _)| *known == name).map(|(_, tool)| *tool)
    }

    /// The class that is the tool. Tools moved from the Scala core to the tools jar over the years; 3.9 and
    /// 4.1 are the versions that scenarios run them from, and 2.8 for those of a recovery sheet.
    fn class(self, version: &str) -> &'static str {
        let (before_3, before_4) =
            (Release::of(version) < Release(3, 0), Release::of(version) < Release(4, 0));
        match self {
            Tool::Topics => "org.apache.kafka.tools.TopicCommand",
            Tool::Configs => "kafka.admin.ConfigCommand",
            Tool::Acls if before_4 => "kafka.admin.AclCommand",
            Tool::Acls => "org.apache.kafka.tools.AclCommand",
            Tool::ConsumerGroups if before_3 => "kafka.admin.ConsumerGroupCommand",
            Tool::ConsumerGroups => "org.apache.kafka.tools.consumer.group.ConsumerGroupCommand",
            Tool::ConsoleProducer if before_4 => "kafka.tools.ConsoleProducer",
            Tool::ConsoleProducer => "org.apache.kafka.tools.ConsoleProducer",
            Tool::ConsoleConsumer => "org.apache.kafka.tools.consumer.ConsoleConsumer",
            Tool::DeleteRecords => "org.apache.kafka.tools.DeleteRecordsCommand",
            Tool::GetOffsets => "org.apache.kafka.tools.GetOffsetShell",
            Tool::Transactions => "org.apache.kafka.tools.TransactionsCommand",
            Tool::BrokerApiVersions if before_4 => "kafka.admin.BrokerApiVersionsCommand",
            Tool::BrokerApiVersions => "org.apache.kafka.tools.BrokerApiVersionsCommand",
            Tool::ProducerPerformance => "org.apache.kafka.tools.ProducerPerformance",
            Tool::ConsumerPerformance => "org.apache.kafka.tools.ConsumerPerformance",
            Tool::LeaderElection => "org.apache.kafka.tools.LeaderElectionCommand",
            Tool::ReassignPartitions => "org.apache.kafka.tools.reassign.ReassignPartitionsCommand",
            Tool::StreamsReset if before_3 => "kafka.tools.StreamsResetter",
            Tool::StreamsReset => "org.apache.kafka.tools.StreamsResetter",
            Tool::Storage => "kafka.tools.StorageTool",
            Tool::ServerStart => "kafka.Kafka",
            Tool::MirrorMaker => "org.apache.kafka.connect.mirror.MirrorMaker",
            Tool::ConnectDistributed => "org.apache.kafka.connect.cli.ConnectDistributed",
        }
    }
}

/// The tools of one version of Apache Kafka.
#[derive(Clone, Debug)]
pub struct Tools {
    version: String,
    jars: PathBuf,
}

impl Tools {
    pub(super) fn new(version: &str, jars: PathBuf) -> Tools {
        Tools { version: version.to_owned(), jars }
    }

    /// The tools of `version`, fetched if needed, for use with any broker.
    ///
    /// # Errors
    /// When the jars can't be fetched.
    pub async fn of(version: &str) -> Result<Tools> {
        let jars = cache::kafka_jars(version).await?;
        Ok(Tools::new(version, jars))
    }

    /// Runs a tool to its end; returns what it printed.
    ///
    /// # Errors
    /// When it exits with anything but 0 (with both its outputs).
    pub async fn run(&self, tool: Tool, arguments: &[&str]) -> Result<String> {
        let mut command = self.command(tool, arguments);
        if tool == Tool::ConsumerGroups && !arguments.contains(&"--timeout") {
            // The default before Kafka 4.1 is 5 s, which a new JVM on busy cores can miss.
            command.args(["--timeout", "60000"]);
        }
        output_of(&format!("{tool:?}"), command, TOOL_MAX).await
    }

    /// The command that runs a tool, for [`crate::process::Process::spawn`].
    pub fn command(&self, tool: Tool, arguments: &[&str]) -> Command {
        self.command_with(&quick_jvm("-Xmx256m"), tool, arguments)
    }

    /// As [`Tools::command`], with these options of the JVM.
    pub fn command_with(&self, jvm: &[&str], tool: Tool, arguments: &[&str]) -> Command {
        let jvm: Vec<String> = jvm.iter().map(|&option| option.to_owned()).collect();
        let mut command = java(Path::new("java"), &self.jars, &self.jars, &jvm);
        command.arg(tool.class(&self.version)).args(arguments);
        command
    }

    /// Writes scripts into `folder` that run the tools, named as in Kafka's distribution.
    ///
    /// # Errors
    /// The file system's.
    pub fn write_scripts(&self, folder: &Path) -> Result<()> {
        std::fs::create_dir_all(folder)?;
        for (name, tool) in SCRIPTS {
            let mut command = self.command(tool, &[]);
            if tool == Tool::ConsoleProducer {
                // The default is 1.5 s. After three retries the tool drops the records, and exits with 0.
                command.args(["--request-timeout-ms", "30000"]);
            }
            let words = std::iter::once(command.get_program()).chain(command.get_args());
            let line: String = words.map(|word| format!("'{}' ", word.to_string_lossy())).collect();
            let path = folder.join(format!("kafka-{name}.sh"));
            std::fs::write(&path, format!("#!/bin/sh\nexec {line}\"$@\"\n"))?;
            std::fs::set_permissions(&path, Permissions::from_mode(0o755))?;
        }
        Ok(())
    }

    /// The folder of the jars.
    pub fn jars(&self) -> &Path {
        &self.jars
    }
}

/// A JVM with the jars on its class path and the logging files of the folder `logging`.
pub(super) fn java(program: &Path, jars: &Path, logging: &Path, jvm: &[String]) -> Command {
    let mut command = Command::new(program);
    command.args(jvm_options_of_run());
    if let Some(archive) = archive_of(jars) {
        command.arg(format!("-XX:SharedArchiveFile={}", archive.display()));
    }
    command
        .args(jvm)
        .arg(format!("-Dlog4j.configuration=file:{}", logging.join("log4j.properties").display()));
    command.arg(format!("-Dlog4j2.configurationFile={}", logging.join("log4j2.properties").display()));
    command.arg("-cp").arg(jars.join("*"));
    command
}
