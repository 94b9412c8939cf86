//! What goes wrong before the operator begins to follow the fixes. A mishap lasts for longer than the starvation
//! limit, and only a network partition ends without the operator.

use towpath_api::FamilyStatus;
use towpath_plans::Side;
use towpath_plans::alarms::AlarmKind;
use towpath_plans::transition::{GroupState, MoveKind};
use towpath_wire::client::admin::{NewTopic, create_topic, delete_topics};
use towpath_wire::client::{Client, ClientConfig};

use crate::alarm_watch::{self, REPORTED_AS};
use crate::commands::{Command, producers_side, status};
use crate::deployments::Deployments;
use crate::estate::{ESTATE, Group, INPUT, Kind, Services, Target};
use crate::faults::{self, Fault};
use crate::fixes::FIX_OF;
use crate::history::{cover, note};
use crate::operator::{COMPLETED, Operator, RECOVERY_MS, cut_over_the_rest, has_moved, record_of, until};
use crate::restarts::{self, Moment, RETURN_OF};
use crate::runner::Runner;
use crate::world::{self, Host, now, sleep};
use crate::{checker, network, producer, seed};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mishap {
    /// The service cannot reach one cluster while a group depends on the mirror.
    CutOff,
    /// A person pauses the mirror on which a group depends.
    PausedMirror,
    /// After the producer cutover, a producer leaves a transaction open on the source, and another one still
    /// writes there.
    OpenTransaction,
    /// After a group's cutover, its members run only on the source.
    MembersLeftBehind,
    /// Before a held group's cutover, its members run only on the target.
    MembersRedeployedEarly,
    /// The source topic is created again before any move. No group starves. After the fix, the link is cancelled.
    RecreatedTopic,
}

const ALL: [Mishap; 6] = [
    Mishap::CutOff,
    Mishap::PausedMirror,
    Mishap::OpenTransaction,
    Mishap::MembersLeftBehind,
    Mishap::MembersRedeployedEarly,
    Mishap::RecreatedTopic,
];

impl Mishap {
    /// A mishap that [`seed::ONLY`] names replaces the operator's random steps.
    pub fn named() -> Option<Mishap> {
        ALL.into_iter().find(seed::is_named)
    }

    /// The value of [`seed::ONLY`] for this mishap alone.
    pub fn choices(self, target: Target, restart: Moment) -> String {
        format!("{self:?},{target:?},{restart:?},Single,Idempotent,Held,Eager,Nothing")
    }

    pub fn choose(status: &FamilyStatus) -> Option<Mishap> {
        if let Some(named) = Mishap::named() {
            assert!(named.is_possible(status), "{named:?} is not possible in {:?}", *ESTATE);
            return Some(named);
        }
        let possible: Vec<Mishap> = ALL.into_iter().filter(|mishap| mishap.is_possible(status)).collect();
        if possible.is_empty() || seed::is_named(&Fault::Nothing) {
            return None;
        }
        Some(seed::choose_for_ending(&possible))
    }

    fn is_possible(self, status: &FamilyStatus) -> bool {
        let group = victim();
        if group.kind == Kind::ExactlyOnce {
            return false;
        }
        let is_on_source = |group: &Group| record_of(status, group).state == GroupState::OnSource;
        match self {
            Mishap::CutOff | Mishap::PausedMirror => producers_side(status) == Side::Source,
            Mishap::OpenTransaction => ESTATE.target == Target::Kafka && !ESTATE.is_exactly_once(),
            Mishap::MembersLeftBehind => true,
            Mishap::MembersRedeployedEarly => group.kind == Kind::Held && is_on_source(group),
            Mishap::RecreatedTopic => {
                let is_plain = |group: &Group| matches!(group.kind, Kind::Held | Kind::Fenced);
                ESTATE.target == Target::Bundled
                    && status.producers.is_none()
                    && ESTATE.groups.iter().all(|group| is_plain(group) && is_on_source(group))
            }
        }
    }

    /// Returns when an alarm reports the mishap.
    pub async fn strike(self, operator: &mut Operator) {
        let group = victim();
        match self {
            Mishap::CutOff | Mishap::PausedMirror | Mishap::MembersLeftBehind => {
                if !has_moved(record_of(&status().await, group)) {
                    let cutover =
                        Command::Move { verb: MoveKind::Cutover, group: group.name, partitions: None };
                    cutover.repeat_until_done().await;
                    operator.await_recovery().await;
                }
            }
            Mishap::OpenTransaction => cut_over_the_rest().await,
            Mishap::MembersRedeployedEarly | Mishap::RecreatedTopic => {}
        }
        cover(format_args!("{self:?} ({:?} {:?})", ESTATE.target, group.kind));
        faults::mark_struck();
        let reports_before = alarm_watch::reports();
        if self == Mishap::RecreatedTopic {
            // The applications are stopped meanwhile and have consumed everything, so they lose no record.
            operator.deployments.stop_producer().await;
            checker::await_deliveries().await;
        }
        let begin = self.begin(&mut operator.deployments);
        // A pause needs the service, and a partition affects only the active one.
        if Moment::of_run() == Moment::DownAtCause && !matches!(self, Mishap::CutOff | Mishap::PausedMirror) {
            restarts::with_service_down(begin).await;
        } else {
            begin.await;
        }
        if self == Mishap::RecreatedTopic {
            until("no alarm reports the new topic", |status| {
                status.alarm_details.iter().any(|alarm| alarm.kind == AlarmKind::MirrorHalted)
            })
            .await;
            return;
        }
        let deadline = if self == Mishap::CutOff { faults::last_end() } else { now() + RECOVERY_MS };
        producer::keep_busy();
        // The watch fails the run before the deadline if a group starves without an alarm.
        while alarm_watch::reports() == reports_before && now() < deadline {
            sleep(500).await;
        }
        if self == Mishap::CutOff && restarts_in_outage() {
            let outage = restarts::await_alarm(deadline, AlarmKind::ClusterUnreachable, |_| true).await;
            restarts::assert_return(&[outage]).await;
        }
    }

    async fn begin(self, deployments: &mut Deployments) {
        let group = victim();
        match self {
            Mishap::CutOff => {
                let cluster = seed::choose_for_ending(&[Host::Source, Host::Target]);
                note(format_args!("the service is cut off from {cluster:?}"));
                let restart_ms = if restarts_in_outage() { 20_000 } else { 0 };
                faults::cut_off(cluster, alarm_watch::limit_ms() + 8_000 + restart_ms);
            }
            Mishap::PausedMirror => {
                Command::Pause.repeat_until_done().await;
            }
            Mishap::OpenTransaction => {
                deployments.abandon_transaction(Side::Source).await;
                deployments.deploy_producer(Side::Source).await;
            }
            Mishap::MembersLeftBehind => {
                deployments.start_group(group, Side::Source).await;
                deployments.stop_group(group, Side::Target).await;
            }
            Mishap::MembersRedeployedEarly => deployments.stop_group(group, Side::Source).await,
            Mishap::RecreatedTopic => recreate_topic(deployments).await,
        }
    }
}

/// An outage has no fix before which the service could restart. A standby would not be cut off, and short holds
/// would expire.
fn restarts_in_outage() -> bool {
    Moment::of_run() == Moment::RestartInAlarm && ESTATE.services == Services::Single
}

/// Only the first group can be exactly-once, and such a group never depends on the mirror.
fn victim() -> &'static Group {
    ESTATE.groups.last().unwrap()
}

async fn recreate_topic(deployments: &mut Deployments) {
    deployments.stop_groups(Side::Source).await;
    let config = ClientConfig::plaintext(network::address(Side::Source));
    let source = Client::connect(config, world::env()).await.unwrap();
    let deleted = delete_topics(&source, &[INPUT.to_owned()]).await.unwrap();
    assert!(deleted.values().all(Result::is_ok), "the source keeps the topic: {deleted:?}");
    sleep(500).await;
    create_topic(&source, NewTopic::new(INPUT, ESTATE.partitions)).await.unwrap();
    deployments.start_groups(Side::Source).await;
    deployments.deploy_producer(Side::Source).await;
}

fn assert_reported_and_fixed(mishap: Mishap, target: Target, kind: AlarmKind) {
    let (reported, fixed) = (format!("{REPORTED_AS}{kind:?}"), format!("{FIX_OF}{kind:?}"));
    let returned = format!("{RETURN_OF}{kind:?}");
    let runner = Runner::new(&mishap.choices(target, Moment::RestartInAlarm), "");
    runner.assert_covers(0, &[&reported, &returned, &fixed, COMPLETED]);
}

#[test]
fn a_cluster_that_is_cut_off_is_reported_while_a_group_starves() {
    let reported = format!("{REPORTED_AS}{:?}", AlarmKind::ClusterUnreachable);
    let returned = format!("{RETURN_OF}{:?}", AlarmKind::ClusterUnreachable);
    let runner = Runner::new(&Mishap::CutOff.choices(Target::Bundled, Moment::RestartInAlarm), "");
    runner.assert_covers(0, &[&reported, &returned, COMPLETED]);
}

#[test]
fn a_paused_mirror_is_reported_and_its_fix_leads_to_completion() {
    assert_reported_and_fixed(Mishap::PausedMirror, Target::Kafka, AlarmKind::Starvation);
}

#[test]
fn an_open_transaction_is_reported_and_its_fix_leads_to_completion() {
    assert_reported_and_fixed(Mishap::OpenTransaction, Target::Kafka, AlarmKind::OpenTransaction);
}

#[test]
fn members_left_behind_are_reported_and_their_fix_leads_to_completion() {
    assert_reported_and_fixed(Mishap::MembersLeftBehind, Target::Kafka, AlarmKind::GroupStopped);
}

#[test]
fn members_redeployed_early_are_reported_and_their_fix_leads_to_completion() {
    assert_reported_and_fixed(Mishap::MembersRedeployedEarly, Target::Bundled, AlarmKind::GroupStopped);
}

#[test]
fn the_fix_of_a_recreated_topic_leads_to_a_clean_cancel() {
    let fixed = format!("{FIX_OF}{:?}", AlarmKind::MirrorHalted);
    for restart in [Moment::RestartInAlarm, Moment::DownAtCause] {
        Runner::new(&Mishap::RecreatedTopic.choices(Target::Bundled, restart), "")
            .assert_covers(0, &[&fixed]);
    }
}

#[test]
fn members_that_are_left_behind_without_a_service_are_reported() {
    let reported = format!("{REPORTED_AS}{:?}", AlarmKind::GroupStopped);
    let runner = Runner::new(&Mishap::MembersLeftBehind.choices(Target::Bundled, Moment::DownAtCause), "");
    runner.assert_covers(0, &[&reported, COMPLETED]);
}
