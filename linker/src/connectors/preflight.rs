//! The checks before a connector moves. They change nothing, and a dry run ends after them.

use std::collections::{BTreeMap, BTreeSet};

use parking_lot::Mutex;
use towpath_api::Request;
use towpath_linker_base::error::{LinkerError, Side};
use towpath_linker_base::operation::Operation;
use towpath_plans::gates::{GateReport, Risk, Verdict};
use towpath_plans::transition::{ConnectorMove, ConnectorPhase, ConnectorTarget, MoveKind};

use super::Connectors;
use super::client::{Connect, Offset};
use super::config::{Config, Purpose, consumer_group, iceberg_control_topic, signal_group, stored_offsets};
use crate::link::Link;
use crate::schemas::destination;

/// A connector that may move.
#[derive(Clone)]
pub(super) struct Prepared {
    /// The journal entry that begins the move.
    pub record: ConnectorMove,
    /// Its config on the destination.
    pub config: Config,
    /// The mirrored topics that it writes.
    pub writes: BTreeMap<String, Purpose>,
    /// The mirrored topic from which it consumes signals.
    pub signals: Option<String>,
    /// Whether it had failed before the move.
    pub had_failed: bool,
    /// What the user should check before the move.
    pub warnings: Vec<String>,
    /// What the user must do after the move.
    pub follow_ups: Vec<String>,
    /// The topics that it consumes; `None` for a source connector.
    pub consumes: Option<BTreeSet<String>>,
    /// The number of partitions for which it has an offset now.
    pub partitions: usize,
    /// The gates, if any applies.
    pub gates: Option<GateReport>,
}

impl Prepared {
    /// The move that takes the connector back, with the offsets that it has reached on the destination.
    pub fn reversed(&self) -> Prepared {
        let group = group_of(&self.record.connector, &self.config, self.consumes.is_some());
        let record =
            ConnectorMove { side: self.record.side.other(), creates: false, group, ..self.record.clone() };
        Prepared { record, ..self.clone() }
    }
}

/// What the checks of one move share. `destination` and `topics` have the checks.
pub(super) struct Preflight<'a> {
    pub link: &'a Link,
    pub connector: &'a str,
    /// The workers that the connector leaves.
    pub left: &'a Connect,
    /// The workers on the side `to`.
    pub arrived: &'a Connect,
    pub to: Side,
    operation: &'a Operation,
    warnings: Mutex<Vec<String>>,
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
        let had_failed = status.word() == "FAILED";
        let checks = Preflight { link, connector, left, arrived, to, operation, warnings: Mutex::default() };
        if restore == ConnectorTarget::Running && had_failed {
            checks.warn(format!("it has failed, and will be started on the {to}"));
        }
        let present = arrived.config(connector).await?;
        let creates = present.is_none();
        // The topics come first, because they decide which addresses in the config must change.
        let mut writes = checks.named(present.as_ref().unwrap_or(&config)).await?;
        checks.check_whole_state(&writes)?;
        let copy = match present {
            Some(present) => checks.check_present(&config, &present).await.map(|()| present)?,
            None => checks.copy_of(&config).await?,
        };
        let signals =
            writes.iter().find(|(_, purpose)| **purpose == Purpose::Signals).map(|(topic, _)| topic.clone());
        writes.retain(|_, purpose| *purpose != Purpose::Signals);
        let consumes = match status.kind.as_str() {
            "sink" => {
                let inputs = checks.inputs(&config).await?;
                writes.retain(|topic, _| !inputs.contains(topic));
                Some(inputs)
            }
            "source" => {
                let outputs = checks.outputs(&config).await?;
                writes.extend(outputs.into_iter().map(|topic| (topic, Purpose::Output)));
                None
            }
            _ => {
                let problem = format!("the type of connector {connector} is unknown");
                return Err(left.rest.error(problem, "install its plugin on these workers"));
            }
        };
        if consumes.is_some()
            || (to == Side::Target && writes.values().any(|purpose| *purpose != Purpose::Output))
        {
            checks.check_mirror_runs()?;
        }
        let group = group_of(connector, &config, consumes.is_some());
        if let Some(group) = group.as_ref().filter(|group| link.plan.group(group).is_some()) {
            let problem =
                format!("the group {group} of connector {connector} is also in the plan's `groups`");
            return Err(LinkerError::refused(problem, "remove it from `groups`, and link the plan again"));
        }
        checks.check_writable(&Vec::from_iter(writes.keys())).await?;
        let offsets = left.offsets(connector).await?;
        if let (Some(inputs), Side::Target) = (&consumes, to) {
            checks.check_after_start(inputs, &offsets)?;
        }
        if consumes.is_none() {
            checks.check_offsets_topic(&copy).await?;
            checks.check_exactly_once(&config, &copy).await?;
        } else if let Some(inputs) = consumes.as_ref().filter(|_| !request.allows(Risk::SinkOffsets)) {
            if iceberg_control_topic(&copy).is_some_and(|topic| Some(topic) == iceberg_control_topic(&config))
            {
                return Err(LinkerError::refused(
                    format!(
                        "connector {connector} stores the offsets of its control topic in its tables, so it could discard records"
                    ),
                    format!(
                        "create the connector on the {to} with \"initial_state\": \"STOPPED\" and a new `iceberg.control.topic`"
                    ),
                ));
            }
            checks.check_stored_offsets(&copy, inputs, &offsets)?;
        }
        if let Some(inputs) = &consumes {
            link.topic_sync.check_topic_ids(inputs).await?;
        }
        let mut gates = None;
        if let (Some(topics), Some(schemas)) = (&consumes, &link.schemas) {
            let gate = schemas.gate(verb, &Vec::from_iter(topics.iter().cloned()), request).await;
            let observed = gate.observed.as_deref().unwrap_or_default();
            let accepted = if gate.verdict != Verdict::Pass && gate.accepted { ", accepted" } else { "" };
            operation.step(Some(connector), format!("gate schemas: {}{accepted}: {observed}", gate.verdict));
            gates = Some(GateReport::new(vec![gate])).filter(|report| !report.refusing().is_empty());
        }
        // This check is the last, because its fix stops the connector.
        let follow_ups = match gates {
            None => checks.check_strimzi(restore, creates, request.allows(Risk::Strimzi)).await?,
            Some(_) => Vec::new(),
        };
        let record = ConnectorMove {
            family: link.family().to_owned(),
            connector: connector.to_owned(),
            source_connect,
            target_connect,
            side: to.other(),
            phase: ConnectorPhase::Stopping,
            restore,
            creates,
            group,
        };
        let partitions = offsets.len();
        let warnings = std::mem::take(&mut *checks.warnings.lock());
        Ok(Prepared {
            record,
            warnings,
            config: copy,
            writes,
            signals,
            had_failed,
            follow_ups,
            consumes,
            partitions,
            gates,
        })
    }
}

fn group_of(connector: &str, config: &Config, is_sink: bool) -> Option<String> {
    if is_sink { Some(consumer_group(connector, config)) } else { signal_group(connector, config) }
}

impl Preflight<'_> {
    pub fn step(&self, sentence: String) {
        self.operation.step(Some(self.connector), sentence);
    }

    pub fn warn(&self, sentence: String) {
        self.step(format!("warning: {sentence}"));
        self.warnings.lock().push(sentence);
    }

    /// A sink without a committed offset begins at the partition's first record.
    fn check_after_start(&self, inputs: &BTreeSet<String>, offsets: &[Offset]) -> Result<(), LinkerError> {
        let committed = std::collections::BTreeMap::from_iter(offsets.iter().filter_map(Offset::of_sink));
        for placed in self.link.mirror.partitions() {
            let id = &placed.replicator.id;
            if inputs.contains(&id.topic)
                && let Some(omitted) = placed.replicator.omitted_from(committed.get(id).copied().unwrap_or(0))
            {
                return Err(LinkerError::refused(
                    format!(
                        "connector {} would skip offsets {} to {} of {id}, which precede the plan's `start`",
                        self.connector,
                        omitted.start,
                        omitted.end - 1
                    ),
                    "let the connector consume these records on the source, or advance its offsets there",
                ));
            }
        }
        Ok(())
    }

    /// The move translates only the offsets that a sink has committed to Kafka.
    fn check_stored_offsets(
        &self,
        config: &Config,
        inputs: &BTreeSet<String>,
        offsets: &[Offset],
    ) -> Result<(), LinkerError> {
        let Preflight { link, connector, to, .. } = *self;
        // Such a sink may never have committed to Kafka, so the ends of its partitions are compared too.
        let ends =
            link.mirror.partitions().into_iter().map(|placed| (placed.replicator.id.clone(), i64::MAX));
        let ends = ends.filter(|(id, _)| inputs.contains(&id.topic));
        let differing = offsets.iter().filter_map(Offset::of_sink).chain(ends).find_map(|(id, committed)| {
            let here = committed.min(link.translator.held(&id).ok()?.mirrored_to(to.other()));
            let there = link.translator.resumes_at(to.other(), &id, here).ok()?;
            (here != there).then(|| format!("offset {here} of {id} is {there} on the {to}"))
        });
        let Some(differing) = differing else { return Ok(()) };
        let Some(how) = stored_offsets(config) else {
            self.warn(format!("{differing}; offsets that the sink stores outside Kafka are not translated"));
            return Ok(());
        };
        Err(LinkerError::overridable(
            Risk::SinkOffsets,
            format!(
                "connector {connector} {how}, and {differing}, so it could skip records or overwrite data"
            ),
            format!(
                "create the connector on the {to} with \"initial_state\": \"STOPPED\" and a new table, index or folder to \
                 write to, then add --accept sink-offsets"
            ),
        ))
    }
}
