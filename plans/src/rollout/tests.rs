//! Rollouts as sequences of polls. A member is a letter, and a capital letter is a static member.

use super::*;
use crate::transition::MoveKind::{Cutover, Rollback};

/// `members` is `SOURCE|TARGET`. The group has lag.
fn poll(second: u64, members: &str, committed: u64) -> Poll {
    let member =
        |name: char| Member { member_id: name.into(), instance_id: name.is_uppercase().then(|| name.into()) };
    let (source, target) = members.split_once('|').unwrap();
    Poll {
        at: Duration::from_secs(second),
        source: source.chars().map(member).collect(),
        target: target.chars().map(member).collect(),
        committed: committed.into(),
        has_lag: true,
        ..Poll::default()
    }
}

/// The first of the steps at which a group that keeps committing is ready.
fn ready_at(verb: MoveKind, quorum: Quorum, steps: &str) -> Option<&str> {
    let mut rollout = Rollout::default();
    steps.split(' ').zip(0..).find_map(|(step, second)| {
        rollout.observe(Some(verb.leaving()), poll(second, step, second));
        rollout.counts(verb).meet(quorum).then_some(step)
    })
}

/// The first second at which the group counts as stopped.
fn stopped_at(verb: MoveKind, is_fenced: bool, poll_at: impl Fn(u64) -> Poll) -> Option<(u64, Stopped)> {
    let mut rollout = Rollout::default();
    (0..600).find_map(|second| {
        rollout.observe(Some(verb.leaving()), poll_at(second));
        Some((second, rollout.stopped(verb, is_fenced)?))
    })
}

/// The members change after 100 s, and the commits end then.
fn redeployed(second: u64, before: &str, after: &str) -> Poll {
    poll(second, if second < 100 { before } else { after }, second.min(100))
}

#[test]
fn every_kind_of_rollout_is_ready_halfway() {
    for (steps, ready) in [
        ("abc| abc|x bc|x bc|xy c|xy", "bc|xy"),
        ("abc| bc| bc|x c|x c|xy", "c|x"),
        ("a| a|x |x", "a|x"),
        ("a| | |x", "|x"),
        ("ABCD| ABCD|A ABCD|AB ABCD|ABC", "ABCD|AB"),
    ] {
        assert_eq!(ready_at(Cutover, Quorum::Half, steps), Some(ready));
    }
    assert_eq!(ready_at(Rollback, Quorum::Half, "|xyz a|xyz a|yz ab|yz"), Some("ab|yz"));
    assert_eq!(ready_at(Cutover, Quorum::All, "ab| b|x b|xy |xy"), Some("|xy"));
    assert_eq!(ready_at(Cutover, Quorum::One, "abc| abc|x"), Some("abc|x"));
}

#[test]
fn an_ordinary_restart_is_not_a_redeploy() {
    assert_eq!(ready_at(Cutover, Quorum::Half, "abcd|x |x e|x efgh|x"), None);
    assert_eq!(ready_at(Cutover, Quorum::Half, &format!("abcd|x{}", " |x".repeat(60))), Some("|x"));
    assert_eq!(ready_at(Cutover, Quorum::Half, "a| | b|"), None);
    assert_eq!(stopped_at(Cutover, false, |second| redeployed(second, "a|", "|")), None);
}

#[test]
fn a_group_does_not_return_to_the_sessions_that_its_static_members_left_behind() {
    assert_eq!(ready_at(Rollback, Quorum::Half, "C|AB C|ABC C|BC C|C"), None);
    // The service has restarted, and has not seen the order of the joins.
    assert_eq!(ready_at(Rollback, Quorum::Half, "AB|AB AB|AB"), None);
}

#[test]
fn forwarded_members_are_ready_when_no_other_is_left_and_never_stopped() {
    let counts = |listed| Counts { listed, forwarded: 3, ..Counts::default() };
    assert!(!counts(4).meet(Quorum::Half) && counts(3).meet(Quorum::Half));
    assert_eq!(stopped_at(Cutover, false, |second| Poll { forwarded: 2, ..poll(second, "AB|", 0) }), None);
}

#[test]
fn a_group_whose_members_all_wait_has_stopped() {
    let after = |verb, before, after| stopped_at(verb, false, |second| redeployed(second, before, after));
    assert_eq!(after(Cutover, "a|x", "|x"), Some((105, Stopped::NoMembers)));
    assert_eq!(after(Rollback, "|x", "a|"), Some((105, Stopped::NoMembers)));
    assert_eq!(after(Cutover, "AB|", "AB|AB"), Some((108, Stopped::NoCommits)));
    assert_eq!(after(Cutover, "AB|AB", "AB|AB"), Some((108, Stopped::NoCommits)));
    assert_eq!(after(Cutover, "AB|", "AB|X"), Some((108, Stopped::NoCommits)));
    assert_eq!(after(Cutover, "ab|", "ab|xy"), Some((108, Stopped::NoCommits)));
    assert_eq!(after(Cutover, "ab|xy", "ab|xy"), None);
    assert_eq!(after(Cutover, "abc|", "bc|x"), None);
    assert_eq!(
        stopped_at(Rollback, true, |second| redeployed(second, "|x", "|")),
        Some((108, Stopped::Fenced))
    );
}

#[test]
fn consumers_that_do_not_leave_have_stopped_when_their_commits_end() {
    let streams = |second| Poll { is_streams: true, ..redeployed(second, "ab|", "ab|xy") };
    let assigned = |second| Poll { held_fetchers: 1, ..redeployed(second, "|", "|") };
    assert_eq!(stopped_at(Cutover, false, streams), Some((108, Stopped::NoCommits)));
    assert_eq!(stopped_at(Cutover, false, assigned), Some((108, Stopped::NoCommits)));
}

#[test]
fn a_request_for_the_offsets_of_an_idle_group_is_not_a_redeploy() {
    let mut rollout = Rollout::default();
    for second in 0..60 {
        rollout.observe(Some(Side::Source), Poll { held_fetchers: 1, ..poll(second, "|", 0) });
        for quorum in [Quorum::Half, Quorum::One, Quorum::All] {
            assert!(!rollout.counts(Cutover).meet(quorum), "{quorum:?} after {second} s");
        }
    }
    assert!(rollout.has_only_offset_requests());
}

#[test]
fn a_second_deployment_beside_a_slow_or_idle_group_has_not_stopped_it() {
    let slow = |second| poll(second, if second < 100 { "A|" } else { "A|A" }, second / 60);
    let streams = |second| Poll { is_streams: true, ..poll(second, "a|x", second / 30) };
    let idle = |second| Poll { has_lag: false, ..poll(second, "A|A", 0) };
    assert_eq!(stopped_at(Cutover, false, slow), None);
    assert_eq!(stopped_at(Cutover, false, streams), None);
    assert_eq!(stopped_at(Cutover, false, idle), None);
}

#[test]
fn a_service_that_loses_all_its_members_has_vanished_and_a_scheduled_job_has_not() {
    let vanished_at = |runs: std::ops::Range<u64>| {
        let mut rollout = Rollout::default();
        (0..600).find(|second| {
            let members = if runs.contains(second) { "a|" } else { "|" };
            rollout
                .observe(Some(Side::Source), poll(*second, members, (*second).clamp(runs.start, runs.end)));
            rollout.has_vanished()
        })
    };
    assert_eq!((vanished_at(0..100), vanished_at(80..100), vanished_at(0..0)), (Some(130), None, None));
}

#[test]
fn a_member_id_shows_the_instance_id() {
    let instance = |client_id| {
        Member::from_member_id("pod-1-0f8fad5b-d9cb-469f-a165-70867728950e", client_id).instance_id
    };
    assert_eq!((instance("rdkafka"), instance("pod-1")), (Some("pod-1".into()), None));
}

#[test]
fn one_forwarded_trial_instance_does_not_move_a_group_whose_other_members_restart() {
    let trial = Counts { listed: 1, forwarded: 1, peak: 6, ..Counts::default() };
    assert!(!trial.meet(Quorum::Half));
    assert!(Counts { listed: 6, forwarded: 6, ..trial }.meet(Quorum::Half));
}
