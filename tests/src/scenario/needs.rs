//! What a scenario needs on the machine, derived from its nodes and steps.

use std::collections::{BTreeSet, HashSet};

use anyhow::Result;

use super::model::{Node, Scenario, Step};
use super::security;
use crate::cache;
use crate::clients::ClientKind;
use crate::clients::applications::{Library, select};
use crate::kafka::{Kafka, Release};
use crate::kfake::Kfake;
use crate::prerequisites::{JVM, PYTHON_VENV};

/// The programs and downloads of one case.
#[derive(Clone, Debug, Default)]
pub(super) struct Needs {
    /// The scenario's own `needs`.
    declared: Vec<String>,
    clients: HashSet<ClientKind>,
    libraries: BTreeSet<&'static Library>,
    /// Versions of Apache Kafka that run as servers.
    servers: BTreeSet<String>,
    has_kfake: bool,
    /// Versions of Apache Kafka whose command-line tools run.
    tools: BTreeSet<String>,
    processors: BTreeSet<crate::java_program::Program>,
}

impl Needs {
    /// Fails if a step names an unknown client.
    pub(super) fn of(scenario: &Scenario) -> Result<Needs> {
        let mut needs = Needs { declared: scenario.needs.clone(), ..Needs::default() };
        for node in scenario.nodes.values() {
            if let Node::Kafka { version, .. } = node {
                needs.servers.insert(version.clone());
            }
            needs.has_kfake |= matches!(node, Node::Kfake);
            if let Node::Managed(_) = node {
                needs.servers.insert(crate::managed::VERSION.to_owned());
            }
            if let Node::Kafka { users, .. } | Node::Broker { users, .. } = node
                && !users.is_empty()
            {
                needs.tools.insert(security::TOOLS.to_owned());
            }
        }
        needs.add(&scenario.steps)?;
        Ok(needs)
    }

    /// So many applications saturate two cores when their groups move together.
    pub(super) fn has_many_libraries(&self) -> bool {
        self.libraries.len() > 5
    }

    fn add(&mut self, steps: &[Step]) -> Result<()> {
        for step in steps {
            match step {
                Step::Produce(step) => self.add_clients([&step.client])?,
                Step::Consume(step) => self.add_clients([&step.client])?,
                Step::StartApplications(step) => {
                    self.libraries.extend(select(&step.only)?.iter().map(|application| application.library));
                }
                Step::ListTopics(step) => self.add_clients(&step.clients)?,
                Step::ExpectTopic(step) => self.add_clients(&step.readers)?,
                Step::SameTopics(step) => self.add_clients(&step.readers)?,
                Step::Tool(step) => self.tools.extend([step.version.clone()]),
                Step::StartProcessors(step) => self.processors.extend([super::processors::program(step)?]),
                Step::Repeat(step) => self.add(&step.steps)?,
                Step::ForEach(step) => self.add(&step.steps)?,
                Step::Measure(step) => self.add(&step.steps)?,
                _ => {}
            }
        }
        Ok(())
    }

    fn add_clients<'a>(&mut self, names: impl IntoIterator<Item = &'a String>) -> Result<()> {
        for name in names {
            self.clients.insert(name.parse()?);
        }
        Ok(())
    }

    pub(super) fn has_jvm(&self) -> bool {
        let has_java_client = self.clients.iter().any(|client| matches!(client, ClientKind::Java(_)));
        let has_java_library = self.libraries.iter().any(|library| library.has_jvm());
        has_java_client
            || has_java_library
            || !self.servers.is_empty()
            || !self.tools.is_empty()
            || !self.processors.is_empty()
    }

    pub(super) fn programs(&self) -> BTreeSet<&str> {
        let mut programs: BTreeSet<&str> = self.declared.iter().map(String::as_str).collect();
        if self.has_jvm() {
            programs.extend(JVM);
        }
        if self.has_kfake {
            programs.insert("go");
        }
        programs.extend(self.servers.iter().filter_map(|version| Release::of(version).installer()));
        for client in &self.clients {
            match client {
                ClientKind::KafkaPython => programs.extend([PYTHON_VENV]),
                ClientKind::FranzGo => programs.extend(["go"]),
                ClientKind::KafkaJs => programs.extend(["node", "npm"]),
                ClientKind::Rdkafka | ClientKind::Java(_) => {}
            }
        }
        programs.extend(self.libraries.iter().flat_map(|library| library.prerequisites().iter().copied()));
        programs
    }

    /// Downloads and compiles what is not in the cache yet.
    pub(super) async fn prepare(&self) -> Result<()> {
        for version in &self.servers {
            Kafka::prepare(version).await?;
        }
        if self.has_kfake {
            Kfake::prepare().await?;
        }
        for version in &self.tools {
            cache::kafka_jars(version).await?;
        }
        for client in &self.clients {
            client.prepare().await?;
        }
        for program in &self.processors {
            program.command(&std::env::temp_dir()).await?;
        }
        for library in &self.libraries {
            library.program().await?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn programs(nodes: &str, step: &str) -> String {
        let text = format!("{{ claim: c, tier: fast, nodes: {{ {nodes} }}, steps: [{step}] }}");
        let needs = Needs::of(&serde_saphyr::from_str(&text).unwrap()).unwrap();
        Vec::from_iter(needs.programs()).join(" ")
    }

    #[test]
    fn programs_are_derived_from_nodes_and_nested_steps() {
        assert_eq!(programs("a: { cluster: towpath }", ""), "");
        assert_eq!(programs("a: { cluster: '3.9.1' }", ""), "java javac mvn");
        assert_eq!(programs("a: { broker: { users: [shop] } }", ""), "java javac mvn");
        let produce = "{ produce: { on: a, topic: t, as: load, client: franz-go } }";
        assert_eq!(programs("", &format!("{{ repeat: {{ times: 2, steps: [{produce}] }} }}")), "go");
    }
}
