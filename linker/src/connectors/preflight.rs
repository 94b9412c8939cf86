//! The checks before a connector moves. They change nothing, and a dry run ends after them.

use std::collections::BTreeSet;

use towpath_api::Request;
use towpath_plans::gates::{GateReport, Verdict};
use towpath_plans::transition::{ConnectorMove, ConnectorPhase, ConnectorTarget, LinkState, MoveKind};

use super::Connectors;
use super::client::{Config, Connect};
use crate::error::{LinkerError, Side};
use crate::operation::Operation;
use crate::producers::forwards;
use crate::schemas::destination;

/// A connector that may move.
pub(super) struct Prepared {
    /// The journal entry that begins the move.
    pub record: ConnectorMove,
    /// Its config on the side that it leaves.
    pub config: Config,
    /// The topics that it consumes; `None` for a source connector.
    pub consumes: Option<BTreeSet<String>>,
    /// The number of partitions for which it has an offset now.
    pub partitions: usize,
    /// The gates, if any applies.
    pub gates: Option<GateReport>,
}

impl Connectors {
    pub(super) async fn prepare(
        &self,
        verb: MoveKind,
        connector: &str,
        request: &Request,
        operation: &Operation,
    ) -> Result<Prepared, LinkerError> {
        let (link, to) = (&self.link, destination(verb));
        let (source_connect, target_connect) = self.locate(connector).await?;
        let (source, target) =
            (self.connect(Side::Source, &source_connect)?, self.connect(Side::Target, &target_connect)?);
        tokio::try_join!(source.check(&link.source.id), target.check(&link.target.id))?;
        link.ledger.writable().await.map_err(|cause| {
            LinkerError::refused(
                format!("evidence cannot be written: {cause}"),
                "restore access to the object store",
            )
        })?;
        let (left, arrived) = if to == Side::Target { (source, target) } else { (target, source) };
        let (Some(config), Some(status)) = (left.config(connector).await?, left.status(connector).await?)
        else {
            return Err(left
                .rest
                .error(format!("connector {connector} does not exist"), "create it there first"));
        };
        let Some(restore) = status.target() else {
            let problem = format!(
                "connector {connector} is unassigned or restarting, so its intended state is unknown"
            );
            return Err(left.rest.error(problem, "retry when it is running, paused or stopped"));
        };
        if restore == ConnectorTarget::Running && status.word() == "FAILED" {
            operation
                .step(Some(connector), format!("warning: it has failed, and will be started on the {to}"));
        }
        let creates = self.check_destination(connector, &config, arrived, to, operation).await?;
        let mut gates = None;
        let consumes = match status.kind.as_str() {
            "sink" => Some(self.check_inputs(connector, &config, to.other()).await?),
            "source" => {
                self.check_outputs(connector, &config, left, arrived, to).await?;
                None
            }
            _ => {
                let problem = format!("the type of connector {connector} is unknown");
                return Err(left.rest.error(problem, "install its plugin on these workers"));
            }
        };
        if let (Some(topics), Some(schemas)) = (&consumes, &link.schemas) {
            let gate = schemas.gate(verb, &Vec::from_iter(topics.iter().cloned()), request).await;
            let observed = gate.observed.as_deref().unwrap_or_default();
            let accepted = if gate.verdict != Verdict::Pass && gate.accepted { ", accepted" } else { "" };
            operation.step(Some(connector), format!("gate schemas: {}{accepted}: {observed}", gate.verdict));
            gates = Some(GateReport::new(vec![gate])).filter(|report| !report.refusing().is_empty());
        }
        let record = ConnectorMove {
            family: link.family().to_owned(),
            connector: connector.to_owned(),
            source_connect,
            target_connect,
            side: to.other(),
            phase: ConnectorPhase::Stopping,
            restore,
            creates,
        };
        Ok(Prepared { record, config, consumes, partitions: left.offsets(connector).await?.len(), gates })
    }

    /// Whether the connector must be created. One that exists keeps its own config, which is how an operator adapts it.
    async fn check_destination(
        &self,
        connector: &str,
        config: &Config,
        arrived: &Connect,
        to: Side,
        operation: &Operation,
    ) -> Result<bool, LinkerError> {
        const BY_HAND: &str =
            "create the connector there with a suitable config and \"initial_state\": \"STOPPED\"";
        if let Some(present) = arrived.config(connector).await? {
            if !arrived.status(connector).await?.is_some_and(|status| status.is_stopped()) {
                let fix = format!("stop it there: PUT {}/connectors/{connector}/stop", arrived.rest.url());
                return Err(arrived
                    .rest
                    .error(format!("connector {connector} exists and is not stopped"), fix));
            }
            let keys =
                config.keys().chain(present.keys()).filter(|key| config.get(*key) != present.get(*key));
            let keys = Vec::from_iter(keys.map(String::as_str).collect::<BTreeSet<_>>()).join(", ");
            if !keys.is_empty() {
                operation.step(
                    Some(connector),
                    format!("it keeps its config on the {to}, which differs in {keys}"),
                );
            }
            return Ok(false);
        }
        let left = if to == Side::Target { &self.link.source } else { &self.link.target };
        let is_bound = |key: &str, value: &str| {
            key.ends_with(".override.bootstrap.servers")
                || left.config.bootstrap.iter().any(|address| value.contains(address.as_str()))
        };
        if let Some((key, _)) = config.iter().find(|(key, value)| is_bound(key, value)) {
            let problem =
                format!("a copy of connector {connector} would still use {}, because of {key}", left.name);
            return Err(arrived.rest.error(problem, BY_HAND));
        }
        match arrived.invalid_keys(config).await?.as_slice() {
            [] => Ok(true),
            keys => {
                let problem = format!("the workers reject {} of connector {connector}", keys.join(", "));
                Err(arrived.rest.error(problem, BY_HAND))
            }
        }
    }

    /// The topics of a sink connector, which this family must mirror.
    async fn check_inputs(
        &self,
        connector: &str,
        config: &Config,
        from: Side,
    ) -> Result<BTreeSet<String>, LinkerError> {
        let (link, family) = (&self.link, self.link.family());
        let mut topics = listed(config, "topics");
        if let Some(pattern) =
            config.get("topics.regex").map(|pattern| pattern.trim()).filter(|p| !p.is_empty())
        {
            let regex = regex::Regex::new(&format!("^(?:{pattern})$")).map_err(|_| {
                let problem =
                    format!("topics.regex of connector {connector} uses syntax that only Java supports");
                LinkerError::refused(problem, "list the topics in the connector's `topics` instead")
            })?;
            let client = if from == Side::Source { &link.source.client } else { &link.target.client };
            let all = client.metadata_all().await.map_err(LinkerError::cluster(from, "list topics"))?;
            topics.extend(
                all.topics.into_keys().filter(|topic| !topic.starts_with("__") && regex.is_match(topic)),
            );
        }
        self.check_mirrored(connector, "consumes", &topics)?;
        let state = link.journal.with(|recorded| Some(recorded.families.get(family)?.link.state.clone()));
        if matches!(state, Some(LinkState::Paused { .. } | LinkState::Halted)) {
            let problem =
                format!("the mirror of family {family} is paused or halted, so offsets cannot be translated");
            return Err(LinkerError::refused(problem, format!("towpath resume {family}")));
        }
        let group = consumer_group(connector, config);
        if link.plan.group(&group).is_some() {
            let problem =
                format!("the group {group} of connector {connector} is also in the plan's `groups`");
            return Err(LinkerError::refused(problem, "remove it from `groups`, and link the plan again"));
        }
        Ok(topics)
    }

    /// The records of a source connector must reach both clusters from the side that it moves to.
    async fn check_outputs(
        &self,
        connector: &str,
        config: &Config,
        left: &Connect,
        arrived: &Connect,
        to: Side,
    ) -> Result<(), LinkerError> {
        let (link, family) = (&self.link, self.link.family());
        let mut topics = left.active_topics(connector).await?;
        // A connector that returns may have written nothing since its last move.
        if topics.is_empty() {
            topics = arrived.active_topics(connector).await?;
        }
        // A transformation can rename the configured topic.
        if topics.is_empty() && listed(config, "transforms").is_empty() {
            topics = &listed(config, "topic") | &listed(config, "kafka.topic");
        }
        if topics.is_empty() {
            return Err(LinkerError::refused(
                format!(
                    "Kafka Connect has tracked no topic of connector {connector}, so its topics are unknown"
                ),
                "retry after it has written a record, or remove it from the plan's `connectors` and move it yourself",
            ));
        }
        self.check_mirrored(connector, "writes to", &topics)?;
        if link.mirror.origin() == to || link.mirrors_both_ways() {
            return Ok(());
        }
        let mut is_forwarded = to == Side::Target && link.mirror.features.forwards_producers;
        if is_forwarded
            && config.get("exactly.once.support").is_some_and(|value| value.eq_ignore_ascii_case("required"))
        {
            return Err(LinkerError::refused(
                format!(
                    "connector {connector} writes its records and its offsets in one transaction, which the target cannot forward"
                ),
                format!(
                    "stop the connector, run `towpath cutover {family} --producers`, repeat this command, then resume the connector on the target"
                ),
            ));
        }
        for topic in topics {
            is_forwarded = is_forwarded && forwards(link, &topic).await?;
        }
        let verb = if to == Side::Target { MoveKind::Cutover } else { MoveKind::Rollback };
        match is_forwarded {
            true => Ok(()),
            false => Err(LinkerError::refused(
                format!("records that connector {connector} writes on the {to} would not be mirrored"),
                format!("move the producers first: towpath {verb} {family} --producers"),
            )),
        }
    }

    fn check_mirrored(
        &self,
        connector: &str,
        uses: &str,
        topics: &BTreeSet<String>,
    ) -> Result<(), LinkerError> {
        let others = Vec::from_iter(topics - &self.link.mirror.topics());
        match others.is_empty() {
            true => Ok(()),
            false => Err(LinkerError::refused(
                format!(
                    "connector {connector} {uses} {}, which this family does not mirror",
                    others.join(", ")
                ),
                "add these topics to the plan's `topics`, or list the connector in the plan that mirrors them",
            )),
        }
    }
}

/// The consumer group of a sink connector.
pub(super) fn consumer_group(connector: &str, config: &Config) -> String {
    config.get("consumer.override.group.id").cloned().unwrap_or_else(|| format!("connect-{connector}"))
}

fn listed(config: &Config, key: &str) -> BTreeSet<String> {
    let names = config.get(key).into_iter().flat_map(|list| list.split(',')).map(str::trim);
    names.filter(|name| !name.is_empty()).map(str::to_owned).collect()
}
