//! Decides which config a connector gets on the destination, and checks that the workers there will keep it
//! as the move leaves it.

use std::collections::BTreeSet;

use towpath_linker_base::cluster::Cluster;
use towpath_linker_base::error::{LinkerError, Side};
use towpath_plans::gates::Risk;
use towpath_plans::transition::ConnectorTarget;
use towpath_wire::client::Protocol;

use super::config::{Config, named_topics};
use super::preflight::Preflight;
use super::strimzi::Strimzi;

const BOOTSTRAP: &str = "bootstrap.servers";
const BY_HAND: &str = "create the connector there with a suitable config and \"initial_state\": \"STOPPED\"";
/// The operator starts a connector that it creates, and only then stops it. Without offsets, the connector
/// would repeat its records.
const WITHOUT_A_START: &str = ", annotated with strimzi.io/pause-reconciliation=true, then POST the connector to the workers with \
                               \"initial_state\": \"STOPPED\", and only then remove the annotation";

impl Preflight<'_> {
    /// A connector that exists on the destination keeps its own config, which is how an operator adapts it.
    pub(super) async fn check_present(&self, config: &Config, present: &Config) -> Result<(), LinkerError> {
        let Preflight { connector, arrived, to, .. } = *self;
        if !arrived.status(connector).await?.is_some_and(|status| status.is_stopped()) {
            let fix =
                format!("stop it there: {}", arrived.instruction(connector, ConnectorTarget::Stopped).await);
            return Err(arrived.rest.error(format!("connector {connector} exists and is not stopped"), fix));
        }
        let source = &self.link.source;
        for (key, value) in
            present.iter().filter(|(key, _)| to == Side::Target && self.must_follow(present, key))
        {
            if has_address(value, source) {
                return Err(arrived.rest.error(
                    format!("connector {connector} would still use {}, because of {key}", source.name),
                    format!(
                        "set that key to the address of {} in the connector's config there",
                        self.link.target.name
                    ),
                ));
            }
            if config.get(key) == Some(value) {
                self.warn(format!("{key} is the same on both sides; it must lead to the target there"));
            }
        }
        let keys = config.keys().chain(present.keys()).filter(|key| config.get(*key) != present.get(*key));
        let keys = Vec::from_iter(keys.map(String::as_str).collect::<BTreeSet<_>>()).join(", ");
        if !keys.is_empty() {
            self.step(format!("it keeps its config on the {to}, which differs in {keys}"));
        }
        Ok(())
    }

    /// The config of a connector that the move creates.
    pub(super) async fn copy_of(&self, config: &Config) -> Result<Config, LinkerError> {
        let Preflight { link, connector, arrived, to, .. } = *self;
        let (old, new) =
            if to == Side::Target { (&link.source, &link.target) } else { (&link.target, &link.source) };
        let mut copy = config.clone();
        for (key, value) in config {
            let (must_follow, names_old) = (self.must_follow(config, key), has_address(value, old));
            if must_follow && names_old && are_reached_alike(old, new) {
                copy.insert(key.clone(), new.config.bootstrap.join(","));
                self.step(format!("on the {to}, {key} is {}", copy[key]));
            } else if must_follow || names_old {
                let problem =
                    format!("a copy of connector {connector} would still use {}, because of {key}", old.name);
                return Err(arrived.rest.error(problem, BY_HAND));
            }
        }
        match arrived.invalid_keys(&copy).await?.as_slice() {
            [] => Ok(copy),
            keys => {
                let problem = format!("the workers reject {} of connector {connector}", keys.join(", "));
                Err(arrived.rest.error(problem, BY_HAND))
            }
        }
    }

    /// Whether `key` has the bootstrap servers of a client that uses the family's topics.
    fn must_follow(&self, config: &Config, key: &str) -> bool {
        let Some(prefix) = key.strip_suffix(BOOTSTRAP).filter(|prefix| !prefix.is_empty()) else {
            return false;
        };
        let named = named_topics(self.connector, config);
        prefix.ends_with(".override.")
            || named.iter().any(|topic| topic.key.starts_with(prefix) && self.link.plan.mirrors(&topic.name))
    }

    /// What the user must change in Strimzi's resources after the move. Empty if Strimzi manages neither
    /// side.
    ///
    /// # Errors
    /// The move would change a state that the operator restores, and the user has not accepted that.
    pub(super) async fn check_strimzi(
        &self,
        restore: ConnectorTarget,
        creates: bool,
        is_accepted: bool,
    ) -> Result<Vec<String>, LinkerError> {
        let Preflight { connector, left, arrived, to, .. } = *self;
        let (old, new) = tokio::join!(left.strimzi(connector), arrived.strimzi(connector));
        if old.is_none() && new.is_none() {
            return Ok(Vec::new());
        }
        let (from, stopped) = (to.other(), ConnectorTarget::Stopped);
        let create = |new: &Strimzi, state| format!("on the {to}, {}", new.create(connector, state));
        let stop = format!("on the {from}, {}", left.instruction(connector, stopped).await);
        let mut before = Vec::from_iter(
            new.as_ref().filter(|_| creates).map(|new| format!("{}{WITHOUT_A_START}", create(new, stopped))),
        );
        before.extend((restore != stopped).then(|| stop.clone()));
        if before.is_empty() {
            let start = arrived.instruction(connector, ConnectorTarget::Running).await;
            return Ok(vec![format!("to start it on the {to}, {start}")]);
        }
        if !is_accepted {
            return Err(LinkerError::overridable(
                Risk::Strimzi,
                format!(
                    "the workers have Strimzi's host names, and its operator would undo the move of connector {connector}"
                ),
                format!(
                    "{}; then repeat this command. If the operator is paused or does not manage connectors, add --accept strimzi",
                    before.join("; ")
                ),
            ));
        }
        let on_new = new.map(|new| {
            if creates {
                create(&new, restore)
            } else {
                format!("on the {to}, {}", new.set_state(connector, restore))
            }
        });
        let changes = old.map(|_| stop).into_iter().chain(on_new);
        Ok(changes.map(|change| format!("before Strimzi's operator resumes: {change}")).collect())
    }
}

fn has_address(value: &str, cluster: &Cluster) -> bool {
    let mut words = value.split(|c: char| !c.is_alphanumeric() && !".-_:[]".contains(c));
    words.any(|word| cluster.config.bootstrap.iter().any(|address| address == word))
}

/// Whether a client that reaches `old` as the service does needs only the service's address of `new`.
fn are_reached_alike(old: &Cluster, new: &Cluster) -> bool {
    let is_local = |cluster: &Cluster| {
        let mut addresses = cluster.config.bootstrap.iter();
        addresses
            .any(|address| ["127.", "localhost:", "[::1]"].iter().any(|local| address.starts_with(local)))
    };
    [old, new].iter().all(|cluster| cluster.config.security.protocol == Protocol::Plaintext)
        && (is_local(old) || !is_local(new))
}
