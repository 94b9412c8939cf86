//! Rollouts as sequences of polls. A member is a letter, and a capital letter is a static member. These consume
//! `views`. A digit consumes `carts`, and the subscription of `?` is hidden.

use super::*;
use crate::transition::MoveKind::{Cutover, Rollback};

/// `members` is `SOURCE|TARGET`. The group has lag.
fn poll(second: u64, members: &str, committed: u64) -> MembersPoll {
    let member = |name: char| Member {
        member_id: name.into(),
        instance_id: name.is_uppercase().then(|| name.into()),
        subscription: match name {
            '?' => Subscription::default(),
            '0'..='9' => Subscription::of(&["carts".into()]),
            _ => Subscription::of(&["views".into()]),
        },
        is_forwarded: false,
    };
    let (source, target) = members.split_once('|').unwrap();
    MembersPoll {
        at: Duration::from_secs(second),
        source: source.chars().map(member).collect(),
        target: target.chars().map(member).collect(),
        committed: committed.into(),
        has_lag: true,
        ..MembersPoll::default()
    }
}

fn forwarded(mut poll: MembersPoll) -> MembersPoll {
    poll.source.iter_mut().for_each(|member| member.is_forwarded = true);
    poll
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
fn stopped_at(
    verb: MoveKind,
    is_fenced: bool,
    poll_at: impl Fn(u64) -> MembersPoll,
) -> Option<(u64, Stopped)> {
    let mut rollout = Rollout::default();
    (0..600).find_map(|second| {
        rollout.observe(Some(verb.leaving()), poll_at(second));
        Some((second, rollout.stopped(verb, is_fenced)?))
    })
}

/// The members change after 100 s, and the commits end then.
fn redeployed(second: u64, before: &str, after: &str) -> MembersPoll {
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
    assert_eq!(stopped_at(Cutover, false, |second| forwarded(poll(second, "AB|", 0))), None);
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
    let streams = |second| MembersPoll { is_streams: true, ..redeployed(second, "ab|", "ab|xy") };
    let assigned = |second| MembersPoll { held_fetchers: 1, ..redeployed(second, "|", "|") };
    assert_eq!(stopped_at(Cutover, false, streams), Some((108, Stopped::NoCommits)));
    assert_eq!(stopped_at(Cutover, false, assigned), Some((108, Stopped::NoCommits)));
}

#[test]
fn a_request_for_the_offsets_of_an_idle_group_is_not_a_redeploy() {
    let mut rollout = Rollout::default();
    for second in 0..60 {
        rollout.observe(Some(Side::Source), MembersPoll { held_fetchers: 1, ..poll(second, "|", 0) });
        for quorum in [Quorum::Half, Quorum::One, Quorum::All] {
            assert!(!rollout.counts(Cutover).meet(quorum), "{quorum:?} after {second} s");
        }
    }
    assert!(rollout.has_only_offset_requests());
}

#[test]
fn a_second_deployment_beside_a_slow_or_idle_group_has_not_stopped_it() {
    let slow = |second| poll(second, if second < 100 { "A|" } else { "A|A" }, second / 60);
    let streams = |second| MembersPoll { is_streams: true, ..poll(second, "a|x", second / 30) };
    let idle = |second| MembersPoll { has_lag: false, ..poll(second, "A|A", 0) };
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

#[test]
fn a_group_is_ready_when_each_topic_has_a_waiting_member() {
    for (steps, ready) in [
        ("abc1| abc1|xyzw 1|xyz 1|xyz2", "1|xyz2"),
        // The second service restarts on the source.
        ("abc1| |xyz 2|xyz 2|xyz3", "2|xyz3"),
        ("a1| a1|x? a1|x2", "a1|x2"),
        ("a| a|?", "a|?"),
    ] {
        assert_eq!(ready_at(Cutover, Quorum::Half, steps), Some(ready));
    }
    assert_eq!(ready_at(Rollback, Quorum::Half, "|x1 ab|x1 ab2|x1"), Some("ab2|x1"));
    assert_eq!(ready_at(Cutover, Quorum::All, "a1| |x |x2"), Some("|x2"));
    assert_eq!(ready_at(Cutover, Quorum::One, "a1| a1|x"), Some("a1|x"));
}

#[test]
fn a_topic_that_has_lost_its_subscribers_delays_a_move_for_a_minute() {
    let mut rollout = Rollout::default();
    rollout.observe(Some(Side::Source), poll(0, "a1|", 0));
    for (second, lacking) in [(59, vec!["carts"]), (60, vec![])] {
        rollout.observe(Some(Side::Source), forwarded(poll(second, "b|", second)));
        assert_eq!(rollout.topics_without_member(Cutover), lacking);
        assert_eq!(rollout.counts(Cutover).meet(Quorum::Half), lacking.is_empty());
    }
}

#[test]
fn a_rebalance_does_not_hide_that_a_topic_lacks_a_member() {
    let mut rollout = Rollout::default();
    rollout.observe(Some(Side::Source), poll(0, "a1|x", 0));
    let mut hidden = poll(1, "a1|x", 1);
    hidden.target[0].subscription = Subscription::default();
    rollout.observe(Some(Side::Source), hidden);
    assert_eq!(rollout.topics_without_member(Cutover), ["carts"]);
}

#[test]
fn a_hidden_subscription_counts_for_the_matches_of_a_regular_expression() {
    let matched = Subscription { has_regex: true, ..Subscription::of(&["carts".into()]) };
    let leaving = [Subscription::of(&["views".into()]), matched];
    assert_eq!(topics_without_member(&leaving, &[Subscription::default()]), ["views"]);
}

#[test]
fn a_topic_without_a_consumer_is_named_and_one_with_only_old_offsets_is_not() {
    let after = |before: &str, members: &str, seconds: u64, has_advanced_since_move: bool| {
        let mut rollout = Rollout::default();
        rollout.observe(Some(Side::Source), poll(0, before, 0));
        for second in [1, 1 + seconds] {
            let mut poll = poll(second, members, second);
            let lagging = CommittedTopic { has_lag: true, has_advanced_since_move };
            poll.topics.extend(["views", "carts"].map(|topic| ((Side::Target, topic.to_owned()), lagging)));
            rollout.observe(Some(Side::Target), poll);
        }
        let abandoned = rollout.abandoned_topics(Side::Target, Duration::ZERO);
        format!("{}|{}", rollout.stranded_topics(Side::Target).concat(), abandoned.concat())
    };
    assert_eq!([after("a1|", "1|x", 4, false), after("a1|", "1|x", 5, false)], ["|", "carts|"]);
    assert_eq!([after("a1|", "|x", 29, false), after("a1|", "|x", 30, false)], ["|", "|carts"]);
    assert_eq!([after("a|", "|x", 30, false), after("a|", "|x", 30, true)], ["|", "|carts"]);
    assert_eq!([after("a1|", "1|x2", 30, false), after("a1|", "1|x?", 30, false)], ["|", "|"]);
    assert_eq!(after("a1|", "|x", TOPIC_DROPPED_AFTER.as_secs(), false), "|");
}

#[test]
fn a_group_follows_only_when_no_instance_is_left_and_more_than_a_trial_instance_waits() {
    for (steps, has_left) in
        [("ab| b|x", false), ("ab| b|x |xy", true), ("AB| AB|AB", true), ("abcd| |x", false), ("a| |", false)]
    {
        let mut rollout = Rollout::default();
        for (step, second) in steps.split(' ').zip(0..) {
            rollout.observe(Some(Side::Source), poll(second, step, 0));
        }
        assert_eq!(rollout.has_left(Cutover), has_left, "{steps}");
    }
}

#[test]
fn a_group_returns_only_after_its_instances_have_run_on_the_target_and_stayed_away() {
    let returned_at = |before: &str| {
        let mut rollout = Rollout::default();
        (0..200).find(|second| {
            rollout.observe(Some(Side::Target), poll(*second, if *second < 100 { before } else { "a|" }, 0));
            rollout.has_returned(Rollback)
        })
    };
    assert_eq!(returned_at("a|x"), Some(105));
    // A person has moved the group ahead of its instances.
    assert_eq!(returned_at("a|"), None);
}
