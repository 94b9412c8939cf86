//! Watches a family's connectors in both Connect clusters, and raises their alarms. A failed request keeps the
//! alarm that it would have checked.

use std::collections::BTreeMap;
use std::sync::Arc;

use tokio_util::sync::CancellationToken;
use towpath_linker_base::error::{LinkerError, Side};
use towpath_linker_base::schedule::PollKind;
use towpath_plans::alarms::{Alarm, AlarmKind, Subject};
use towpath_plans::transition::{ConnectorMove, ConnectorTarget};

use super::client::{Connect, Status};
use super::{Connectors, STATUS_MAX};

/// The restart of one worker can fail a request or two.
const FAILURES_WITHOUT_ALARM: u32 = 2;

/// What the polls have shown of one connector.
#[derive(Default)]
pub(super) struct Watched {
    unfinished_move: Option<Alarm>,
    /// The journal's record to which `states` belongs.
    record: Option<ConnectorMove>,
    states: StateAlarms,
    /// The sides on which the latest request for the connector's status has failed.
    failures: BTreeMap<Side, Failures>,
}

#[derive(Clone, Default)]
struct StateAlarms {
    on_active_side: Option<Alarm>,
    on_inactive_side: Option<Alarm>,
}

struct Failures {
    consecutive: u32,
    /// The alarm of the Connect cluster, with the latest error.
    alarm: Alarm,
}

/// A Connect cluster's response about one connector.
struct Polled<'a> {
    connect: &'a Connect,
    /// `None` if the connector does not exist there.
    status: Option<Status>,
}

impl Connectors {
    /// Moves that cannot be ended, connectors that run on the wrong side or on neither, and Connect clusters
    /// that cannot be observed.
    pub fn alarms(&self) -> Vec<Alarm> {
        alarms_of(&self.watched.lock())
    }

    /// Ends interrupted moves and watches both sides, until `stop`.
    pub async fn run(self: Arc<Self>, stop: CancellationToken) {
        let schedule = &self.link.schedule;
        let watching = async {
            while !self.link.plan.connectors.is_empty() {
                for name in &self.link.plan.connectors {
                    self.watch(name).await;
                }
                schedule.next(PollKind::Steady, schedule.topic_check()).await;
            }
        };
        stop.run_until_cancelled(watching).await;
    }

    async fn watch(&self, name: &str) {
        let moving = self.moving.lock().await;
        let recovered = self.recover(name).await;
        let record = self.record(name);
        drop(moving);
        let mut states = self.update(name, |watched| {
            watched.unfinished_move =
                recovered.as_ref().err().map(|error| unfinished_move_alarm(name, error));
            if watched.record != record {
                watched.record = record.clone();
                watched.states = StateAlarms::default();
            }
            watched.states.clone()
        });
        let (Ok(()), Some(record)) = (recovered, record) else { return };
        let (active, inactive) = tokio::join!(
            self.poll_status(&record, record.side),
            self.poll_status(&record, record.side.other())
        );
        if let Some(inactive) = &inactive {
            states.on_inactive_side = inactive_side_alarm(&record, inactive).await;
        }
        if states.on_inactive_side.is_some() {
            states.on_active_side = None;
        } else if let Some(active) = &active {
            match (&active.status, &inactive) {
                (Some(status), _) => {
                    states.on_active_side = self.active_side_alarm(&record, active.connect, status).await;
                }
                (None, Some(inactive)) => states.on_active_side = deletion_alarm(&record, inactive),
                (None, None) => {}
            }
        }
        // A move that has begun since the first request explains any state.
        if self.moving.try_lock().is_ok() && self.record(name).as_ref() == Some(&record) {
            self.update(name, |watched| watched.states = states);
        }
    }

    fn update<T>(&self, name: &str, change: impl FnOnce(&mut Watched) -> T) -> T {
        change(self.watched.lock().entry(name.to_owned()).or_default())
    }

    /// `None` if the request has failed, or the response is inconclusive.
    async fn poll_status(&self, record: &ConnectorMove, side: Side) -> Option<Polled<'_>> {
        match self.request_status(record, side).await {
            Ok(polled) => {
                self.update(&record.connector, |watched| watched.failures.remove(&side));
                polled
            }
            Err(error) => {
                let cluster =
                    if side == Side::Source { &self.link.plan.source } else { &self.link.plan.target };
                let alarm = unreachable_alarm(cluster, record.connect(side), &error);
                self.update(&record.connector, |watched| watched.add_failure(side, alarm));
                None
            }
        }
    }

    async fn request_status(
        &self,
        record: &ConnectorMove,
        side: Side,
    ) -> Result<Option<Polled<'_>>, LinkerError> {
        let connect = self.connect(side, record.connect(side))?;
        tokio::select! {
            polled = conclusive_status(connect, &record.connector) => polled,
            () = self.link.env.sleep(STATUS_MAX) => Err(connect.rest.error(
                format!("no response within {} s", STATUS_MAX.as_secs()),
                format!("check that {} is running and reachable", connect.rest.url()),
            )),
        }
    }

    async fn active_side_alarm(
        &self,
        record: &ConnectorMove,
        connect: &Connect,
        status: &Status,
    ) -> Option<Alarm> {
        let (name, side) = (&record.connector, record.side);
        let (cause, fix) = if status.is_stopped() {
            let fix = connect.instruction(name, ConnectorTarget::Running).await;
            (
                format!("connector {name} should run on the {side}, but is stopped"),
                format!("{fix}, or pause it to keep it idle"),
            )
        } else if status.word() == "FAILED" {
            (
                format!("connector {name} has failed on the {side}{}", status.cause()),
                self.fix_of_failure(connect, name, side),
            )
        } else {
            return None;
        };
        Some(Alarm::new(AlarmKind::ConnectorFailed, cause, fix).named(name))
    }
}

impl Watched {
    fn add_failure(&mut self, side: Side, alarm: Alarm) {
        let earlier = self.failures.get(&side).map_or(0, |failures| failures.consecutive);
        self.failures.insert(side, Failures { consecutive: earlier.saturating_add(1), alarm });
    }
}

/// `None` while a restart of a worker hides the connector's state.
async fn conclusive_status<'a>(connect: &'a Connect, name: &str) -> Result<Option<Polled<'a>>, LinkerError> {
    let status = connect.status(name).await?;
    let is_hidden = match &status {
        Some(status) => is_between_workers(status),
        // A worker that is starting has no status of any connector. It returns a config only when it has started.
        None => connect.config(name).await?.is_some(),
    };
    Ok(if is_hidden { None } else { Some(Polled { connect, status }) })
}

/// A worker that gives up a connector reports it as `UNASSIGNED`, even if the connector is stopped or has failed
/// (`AbstractHerder.onShutdown`).
fn is_between_workers(status: &Status) -> bool {
    status.target().is_none() && status.word() != "FAILED" && !status.has_running_tasks()
}

fn alarms_of(connectors: &BTreeMap<String, Watched>) -> Vec<Alarm> {
    let mut alarms = Vec::new();
    let mut by_cluster: BTreeMap<&Subject, (u32, &Alarm)> = BTreeMap::new();
    for watched in connectors.values() {
        alarms.extend(watched.unfinished_move.clone());
        alarms.extend(watched.states.on_inactive_side.clone());
        alarms.extend(watched.states.on_active_side.clone());
        for Failures { consecutive, alarm } in watched.failures.values() {
            let (failures, _) = by_cluster.entry(&alarm.subject).or_insert((0, alarm));
            *failures = failures.saturating_add(*consecutive);
        }
    }
    for (failures, alarm) in by_cluster.into_values() {
        if failures > FAILURES_WITHOUT_ALARM {
            alarms.push(alarm.clone());
        }
    }
    alarms
}

async fn inactive_side_alarm(record: &ConnectorMove, inactive: &Polled<'_>) -> Option<Alarm> {
    if inactive.status.as_ref().is_none_or(Status::is_stopped) {
        return None;
    }
    let (name, side) = (&record.connector, record.side);
    let cause = format!("connector {name} belongs on the {side}, but is not stopped on the {}", side.other());
    let fix = inactive.connect.instruction(name, ConnectorTarget::Stopped).await;
    Some(Alarm::new(AlarmKind::ConnectorOnBothSides, cause, fix).named(name))
}

/// For a connector that its active side lacks. A connector that was deleted on both sides has been retired.
fn deletion_alarm(record: &ConnectorMove, inactive: &Polled<'_>) -> Option<Alarm> {
    if record.side == Side::Source || inactive.status.is_none() {
        return None;
    }
    let name = &record.connector;
    let cause = format!("connector {name} has been deleted on the target");
    let fix =
        "create it there again under the same name, which keeps its offsets, or also delete it on the source";
    Some(Alarm::new(AlarmKind::ConnectorFailed, cause, fix).named(name))
}

fn unfinished_move_alarm(name: &str, error: &LinkerError) -> Alarm {
    let (cause, fix) = error.message_and_fix();
    Alarm::new(AlarmKind::ConnectorMove, format!("the move of connector {name} has not ended: {cause}"), fix)
        .named(name)
}

fn unreachable_alarm(cluster: &str, connect: &str, error: &LinkerError) -> Alarm {
    let (cause, fix) = error.message_and_fix();
    let cause = format!(
        "Connect cluster {connect} of {cluster} does not report the state of its connectors: {cause}"
    );
    Alarm::new(AlarmKind::ConnectUnreachable, cause, fix).of_cluster(cluster).named(connect)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn an_unassigned_connector_is_inconclusive_unless_its_tasks_show_its_state() {
        let is_hidden = |connector: &str, task: Option<&str>| {
            let tasks = Vec::from_iter(task.map(|state| json!({ "state": state })));
            let status = json!({ "connector": { "state": connector }, "tasks": tasks });
            is_between_workers(&serde_json::from_value::<Status>(status).unwrap())
        };
        assert!(is_hidden("UNASSIGNED", None) && is_hidden("RESTARTING", Some("UNASSIGNED")));
        assert!(!is_hidden("UNASSIGNED", Some("RUNNING")) && !is_hidden("UNASSIGNED", Some("FAILED")));
        assert!(!is_hidden("STOPPED", None) && !is_hidden("PAUSED", None));
    }

    #[test]
    fn a_connect_cluster_has_one_alarm_and_none_after_a_single_failed_request() {
        let alarm = unreachable_alarm("modern", "main", &LinkerError::refused("returned 500", "restart it"));
        let mut connectors: BTreeMap<String, Watched> = BTreeMap::new();
        for (name, alarms) in [("sink", 0), ("feed", 0), ("sink", 1), ("feed", 1)] {
            connectors.entry(name.to_owned()).or_default().add_failure(Side::Target, alarm.clone());
            assert_eq!(alarms_of(&connectors).len(), alarms, "after a failure for {name}");
        }
    }
}
