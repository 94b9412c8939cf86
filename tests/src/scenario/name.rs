//! The applications' bootstrap name, which a scenario switches between clusters. Each of these clusters gets
//! a second listener behind a firewall, so that a scenario can shut the applications out while Towpath keeps
//! its connections.

use std::collections::BTreeMap;

use anyhow::{Context, Result};
use serde_json::{Value, json};

use super::world::World;
use crate::forwarder::Forwarder;
use crate::kafka::KafkaOptions;
use crate::ports::Port;

/// Steps use the name like a node of this name.
pub(super) const NODE: &str = "name";
const LISTENER: &str = "CLIENTS";

pub(super) struct BootstrapName {
    pub(super) forwarder: Forwarder,
    /// By node.
    listeners: BTreeMap<String, ClientListener>,
}

/// The broker listens on `port`, and advertises the address of `firewall`.
pub(super) struct ClientListener {
    port: Port,
    firewall: Forwarder,
}

impl BootstrapName {
    /// The name leads to the first of the nodes.
    pub(super) async fn start(nodes: &[String]) -> Result<BootstrapName> {
        let mut listeners = BTreeMap::new();
        for node in nodes {
            let port = Port::reserve()?;
            let firewall = Forwarder::start(&port.address()).await?;
            listeners.insert(node.clone(), ClientListener { port, firewall });
        }
        let first = nodes.first().and_then(|node| listeners.get(node)).context("`name` lists no node")?;
        Ok(BootstrapName { forwarder: Forwarder::start(&first.firewall.address()).await?, listeners })
    }
}

impl ClientListener {
    /// Adds the listener to an Apache Kafka with one broker.
    pub(super) fn add_to(&self, mut options: KafkaOptions) -> KafkaOptions {
        options.listeners.push((LISTENER.to_owned(), self.port.address()));
        options.advertised.push((self.port.address(), self.firewall.address()));
        let protocols = format!("PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,{LISTENER}:PLAINTEXT");
        options.property("listener.security.protocol.map", &protocols)
    }

    /// The key `listeners` of a bundled broker, which Towpath reaches at `own`.
    pub(super) fn beside(&self, own: &Port) -> Value {
        json!([
            { "name": "PLAINTEXT", "protocol": "PLAINTEXT", "address": own.address() },
            { "name": LISTENER, "protocol": "PLAINTEXT", "address": self.port.address(), "advertised": self.firewall.address() },
        ])
    }
}

impl World<'_> {
    pub(super) fn client_listener(&self, node: &str) -> Option<&ClientListener> {
        self.name.as_ref()?.listeners.get(node)
    }

    pub(super) fn switch_name(&mut self, node: &str) -> Result<()> {
        let address = self.firewall(node)?.address();
        self.name.iter().for_each(|name| name.forwarder.switch(&address));
        Ok(())
    }

    pub(super) fn firewall(&mut self, node: &str) -> Result<&mut Forwarder> {
        let listener = self.name.as_mut().and_then(|name| name.listeners.get_mut(node));
        Ok(&mut listener.with_context(|| format!("the scenario's `name` does not list {node:?}"))?.firewall)
    }
}
