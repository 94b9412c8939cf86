use super::*;
use crate::gates::Risk;

fn alarm(kind: AlarmKind) -> Alarm {
    Alarm::new(kind, "a cause", "a fix")
}

fn starving(group: &str, topic: &str, records: u64, age_ms: u64) -> Alarm {
    let starvation = Starvation { groups: vec![group.into()], topics: vec![topic.into()], records, age_ms };
    Alarm { starvation: Some(starvation), ..Alarm::new(AlarmKind::Starvation, "no cause is known", "a fix") }
}

fn kinds(alarms: &[Alarm]) -> Vec<AlarmKind> {
    alarms.iter().map(|alarm| alarm.kind).collect()
}

#[test]
fn a_kind_has_the_same_name_in_json_and_in_the_table() {
    for kind in AlarmKind::ALL {
        let spec = kind.spec();
        assert_eq!(serde_json::to_value(kind).unwrap(), spec.name);
        assert_eq!(serde_json::to_value(spec.severity).unwrap(), spec.severity.name());
    }
}

#[test]
fn the_cause_of_a_hidden_alarm_is_as_severe_and_cannot_be_hidden_by_it() {
    for kind in AlarmKind::ALL {
        for cause in kind.spec().follows_from {
            assert!(cause < kind && cause.spec().severity <= kind.spec().severity, "{kind:?}");
            assert_eq!(cause.spec().stops, Stops::Migration, "{kind:?}");
        }
    }
}

#[test]
fn an_alarm_about_a_topic_hides_no_consequence_in_another_topic() {
    let halted = |topic: &str| alarm(AlarmKind::MirrorHalted).of_topic(topic);
    let recreated = alarm(AlarmKind::TopicRecreated).of_topic("views");
    let arranged = arrange(vec![halted("views"), halted("carts"), recreated.clone()]);
    assert_eq!(arranged, [recreated, halted("carts")]);
}

#[test]
fn an_alarm_does_not_stop_the_migration_that_would_cure_it() {
    for &kind in AlarmKind::ALL {
        for action in [FixAction::Cutover, FixAction::CutoverProducers, FixAction::Complete] {
            assert!(!Alarm::new(kind, "", Fix::run(action.of("views"))).stops_migration(), "{kind:?}");
        }
    }
    let rollback = Fix::run(FixAction::Rollback.of("views"));
    assert!(Alarm::new(AlarmKind::GroupStopped, "", rollback).stops_migration());
}

#[test]
fn the_text_of_an_alarm_decides_nothing() {
    let misleading = Alarm::new(AlarmKind::GroupStopped, "a; fix: b", "run `towpath cutover views`");
    assert!(misleading.stops_migration());
    assert_eq!(misleading.key(), alarm(AlarmKind::GroupStopped).key());
}

#[test]
fn alarms_are_listed_once_and_the_most_severe_first() {
    let stopped = |group: &str| alarm(AlarmKind::GroupStopped).of_group(group);
    let arranged = arrange(vec![
        alarm(AlarmKind::OffsetsDiffer),
        alarm(AlarmKind::MissingPermission),
        stopped("2-us"),
        stopped("1-eu"),
        stopped("2-us"),
        alarm(AlarmKind::Differences),
    ]);
    let lines: Vec<String> = arranged.iter().map(Alarm::headline).collect();
    assert_eq!(lines[..2], ["1-eu: a cause", "2-us: a cause"]);
    assert_eq!(
        kinds(&arranged[2..]),
        [AlarmKind::Differences, AlarmKind::MissingPermission, AlarmKind::OffsetsDiffer]
    );
}

#[test]
fn an_outage_hides_its_consequences() {
    let consequences = vec![alarm(AlarmKind::StarvationUnknown), alarm(AlarmKind::OffsetSync)];
    assert_eq!(arrange(consequences.clone()), consequences);
    let raised = [consequences, vec![alarm(AlarmKind::LoginRejected)]].concat();
    assert_eq!(kinds(&arrange(raised)), [AlarmKind::LoginRejected]);
}

#[test]
fn an_outage_ends_no_alarm_that_began_before_it() {
    let paused = starving("ranker", "views", 7, 90_000).named("paused").since(1_000);
    let earlier = alarm(AlarmKind::OffsetSync).since(1_000);
    let outage = alarm(AlarmKind::ClusterUnreachable).since(2_000);
    let later = alarm(AlarmKind::StarvationUnknown).since(3_000);
    let arranged = arrange(vec![paused.clone(), earlier.clone(), outage.clone(), later]);
    assert_eq!(arranged, [outage, paused, earlier]);
}

#[test]
fn starving_groups_and_their_cause_are_one_critical_alarm() {
    let arranged = arrange(vec![
        starving("ranker", "views", 993, 104_000),
        alarm(AlarmKind::OpenTransaction).of_partition("views", 0),
        starving("features", "views", 500, 70_000),
    ]);
    assert_eq!(kinds(&arranged), [AlarmKind::OpenTransaction]);
    assert_eq!(arranged[0].severity, Severity::Critical);
    assert_eq!(
        arranged[0].to_string(),
        format!(
            "groups features, ranker cannot receive up to 993 records, the oldest for at least {}: a cause; fix: a fix",
            format_rounded(104_000)
        )
    );
    assert_eq!(arranged[0].groups(), ["features", "ranker"].into());
}

#[test]
fn an_alarm_about_another_topic_or_group_explains_no_starvation() {
    let arranged = arrange(vec![
        alarm(AlarmKind::MirrorHalted).of_topic("carts"),
        alarm(AlarmKind::GroupStopped).of_group("archiver"),
        alarm(AlarmKind::SchemaCopy),
        starving("ranker", "views", 1, 60_000),
        starving("features", "views", 1, 60_000),
    ]);
    let starved: Vec<Alarm> = arranged.into_iter().filter(|alarm| alarm.starvation.is_some()).collect();
    assert_eq!(kinds(&starved), [AlarmKind::Starvation]);
    assert_eq!(starved[0].starvation.as_ref().unwrap().groups, ["features", "ranker"]);
}

#[test]
fn a_general_warning_does_not_replace_the_known_cause_of_a_starvation() {
    let paused = starving("ranker", "views", 1, 60_000).named("paused");
    let arranged = arrange(vec![alarm(AlarmKind::TopicSync), paused.clone()]);
    assert_eq!(arranged, [paused, alarm(AlarmKind::TopicSync)]);
}

#[test]
fn an_alarm_keeps_its_start_until_it_has_been_absent_for_a_minute() {
    let mut times = StartTimes::default();
    let starts = [1_000, 2_000, 62_000, 123_000].map(|now_ms| {
        let mut alarms = [Alarm::new(AlarmKind::Overload, format!("late at {now_ms}"), "")];
        times.stamp(&mut alarms, now_ms);
        alarms[0].since_ms
    });
    assert_eq!(starts, [1_000, 1_000, 1_000, 123_000]);
}

#[test]
fn hosts_of_clients_become_pseudonyms_and_addresses_of_brokers_stay() {
    let cause = "a at /10.0.0.1, b (/10.0.0.12), c at /0:0:0:0:0:0:0:1: late, d at pod-7.";
    let alarm = Alarm::new(AlarmKind::ForeignMember, cause, "stop 10.0.0.1, and use 10.0.0.1:9092")
        .with_hosts(["10.0.0.1", "/10.0.0.1", "/10.0.0.12", "/0:0:0:0:0:0:0:1", "pod-7", ""]);
    assert_eq!(
        alarm.without_hosts(|host| format!("<{}>", host.len())).to_string(),
        "a at <9>, b (<10>), c at <16>: late, d at <5>.; fix: stop <8>, and use 10.0.0.1:9092"
    );
}

#[test]
fn a_command_quotes_its_names_for_the_shell() {
    let command = FixAction::Cutover.of("views").for_group("-a b").accepting(Risk::MembersReady);
    let fix = Fix::run(FixCommand { when_ready: true, ..command });
    assert_eq!(fix.text, "run `towpath cutover views --group='-a b' --when-ready --accept members-ready`");
    assert_eq!(serde_json::from_value::<Fix>(serde_json::to_value(&fix).unwrap()).unwrap(), fix);
}
