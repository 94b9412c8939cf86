//! What the service still watches after `complete`, when the source has been switched off.

use futures::FutureExt;
use towpath_api::Request;
use towpath_plans::Side;
use towpath_plans::alarms::{Alarm, AlarmKind, FixAction};
use towpath_plans::evidence::Body;

use crate::commands::{describe_alarms, operator_request, run_fix, status};
use crate::estate::{ESTATE, FAMILY, Target, cluster_name};
use crate::operator::{Operator, cut_over_the_rest};
use crate::restarts::{self, Moment};
use crate::world::{self, Host, NEVER, now, sleep};
use crate::{checker, daemons, faults};

/// An outage counts after six seconds, and a connection may take five more to fail.
const ALARM_MS_MAX: u64 = 20_000;

/// Moves everything, completes the family, and switches the source off. The producer stays stopped.
pub async fn complete(operator: &mut Operator) {
    // A direct write after the cutover would delay `complete` by a minute.
    operator.deployments.stop_producer().await;
    operator.deployments.deploy_producer_for_cutover().await;
    cut_over_the_rest().await;
    operator.await_recovery().await;
    operator.deployments.stop_producer().await;
    operator.deployments.stop_groups(Side::Source).await;
    let completed = run_fix(FixAction::Complete.of(FAMILY)).await;
    completed.map_err(|failure| failure.problem).unwrap();
    world::restart(Host::Source, NEVER);
}

/// Why a dry run does not complete the group; empty if it would.
pub async fn obstacle_of(group: &'static str) -> String {
    let request = Request { dry_run: true, ..operator_request() };
    let ended = daemons::call(move |service| {
        async move { service.complete(FAMILY, group, &request).await.unwrap().ended().await }.boxed()
    });
    ended.await.unwrap().problem.unwrap_or_default()
}

/// Only the target's absence is an outage. That of the source raises at most `source_unobserved`, in the quiet period.
pub async fn check_outages() {
    faults::disarm();
    if !faults::have_ended() {
        return;
    }
    world::restart(Host::Source, NEVER);
    world::restart(Host::Target, NEVER);
    let is_outage = |alarm: &Alarm| {
        alarm.kind == AlarmKind::ClusterUnreachable
            && alarm.subject.cluster.as_deref() == Some(cluster_name(Side::Target))
            && alarm.fix.command.is_none()
    };
    let is_other = |alarm: &Alarm| alarm.kind != AlarmKind::SourceUnobserved;
    let others = |alarms: &[Alarm]| Vec::from_iter(alarms.iter().filter(|alarm| is_other(alarm)).cloned());
    await_alarms(
        "only the target's outage",
        |alarms| matches!(&others(alarms)[..], [alarm] if is_outage(alarm)),
    )
    .await;
    sleep(6_000).await;
    let latest = checker::evidence().await.into_iter().rfind(|body| matches!(body, Body::Alarm { alarm, .. } if alarm.as_ref().is_none_or(|alarm| is_other(alarm))));
    assert!(
        matches!(&latest, Some(Body::Alarm { alarm: Some(alarm), until_ms: None, .. }) if is_outage(alarm)),
        "{latest:?}"
    );
    if Moment::of_run() != Moment::NoRestart {
        restarts::assert_return(&others(&status().await.alarm_details)).await;
    }
    world::restart(Host::Target, 0);
    await_alarms("no other alarm", |alarms| others(alarms).is_empty()).await;
    if ESTATE.target == Target::Bundled {
        sleep(3_000).await;
        let brokers = daemons::call(|service| async move { service.brokers() }.boxed()).await.unwrap();
        let observed = &brokers[cluster_name(Side::Target)];
        assert!(observed.latest.is_some() && observed.error.is_none(), "{observed:?}");
    }
}

pub async fn await_alarms(expected: &str, condition: impl Fn(&[Alarm]) -> bool) {
    let deadline = now() + ALARM_MS_MAX;
    loop {
        let alarms = status().await.alarm_details;
        if condition(&alarms) {
            return;
        }
        assert!(
            now() < deadline,
            "the completed family should have {expected}: {}",
            describe_alarms(&alarms)
        );
        sleep(1_000).await;
    }
}
