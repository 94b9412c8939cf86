//! Groups that move after an hour, as polls that are five seconds apart.

use super::*;
use crate::starvation::FirstRecord;

const MOVE_S: u64 = 3_600;

/// One partition at one second.
#[derive(Clone, Copy)]
struct Polled {
    topic: &'static str,
    index: i32,
    committed: Option<u64>,
    end: u64,
    /// The offsets from this one on are markers and aborted records.
    records_end: u64,
    member: Option<u64>,
}

/// A record arrives every second, and is committed at once.
fn healthy(topic: &'static str, index: i32, second: u64) -> Polled {
    Polled { topic, index, committed: Some(second), end: second + 2, records_end: u64::MAX, member: Some(0) }
}

fn poll_at(second: u64, group: &impl Fn(u64) -> Vec<Polled>) -> ProgressPoll {
    let uses_target = second >= MOVE_S;
    let (mut topics, mut is_unchanged) = (BTreeMap::<String, TopicProgress>::new(), uses_target);
    for (now, at_move) in group(second).into_iter().zip(group(MOVE_S)) {
        let partition = PartitionProgress {
            committed: now.committed.map(|offset| offset as i64),
            end: now.end as i64,
            has_lag: now.committed.is_some_and(|offset| offset + 1 < now.end),
            is_unchanged_since_move: uses_target && now.committed == at_move.committed,
        };
        is_unchanged &= partition.is_unchanged_since_move;
        let topic = topics.entry(now.topic.to_owned()).or_default();
        topic.member_ids.extend(now.member.map(|id| id.to_string()));
        topic.partitions.insert(now.index, partition);
    }
    ProgressPoll {
        at: Duration::from_secs(second),
        side: if uses_target { Side::Target } else { Side::Source },
        has_members: topics.values().any(|topic| !topic.member_ids.is_empty()),
        topics,
        hidden_member_ids: BTreeSet::new(),
        uses_target,
        unchanged_since_move: Duration::from_secs(if is_unchanged { second - MOVE_S } else { 0 }),
    }
}

/// The first second from `from_s` at which partitions are reported, and those partitions. The report must then last.
fn reported_from(
    from_s: u64,
    group: impl Fn(u64) -> Vec<Polled>,
    report: impl Fn(&StallWatch) -> Vec<WaitingPartition>,
) -> Option<(u64, String)> {
    let (mut watch, mut first) = (StallWatch::default(), None);
    for second in (from_s..2 * MOVE_S).step_by(5) {
        watch.observe(&poll_at(second, &group));
        for due in watch.searches_due(None) {
            let is_due = |it: &Polled| it.topic == due.topic && it.index == due.partition;
            let (offset, polled) = (due.offsets.start, group(second).into_iter().find(is_due).unwrap());
            let record = SearchResult::Record(FirstRecord { offset, receivable_at: offset });
            let has_record = (offset as u64) < polled.records_end;
            watch.record_search(&due, if has_record { record } else { SearchResult::NoRecord });
        }
        let names = Vec::from_iter(report(&watch).iter().map(|it| format!("{}-{}", it.topic, it.partition)));
        assert!(!names.is_empty() || first.is_none(), "the report ends at {second}");
        first = first.or((!names.is_empty()).then(|| (second, names.join(" "))));
    }
    first
}

fn alarm_from(from_s: u64, group: impl Fn(u64) -> Vec<Polled>) -> Option<(u64, String)> {
    reported_from(from_s, group, |watch| watch.stalled(Duration::ZERO))
}

/// A single partition that always has lag.
fn lagging(committed: u64, member: Option<u64>) -> Vec<Polled> {
    vec![Polled { member, ..healthy("views", 0, committed) }]
}

#[test]
fn a_crash_loop_has_an_alarm_whenever_the_service_has_started() {
    let crashes = |second: u64| match second.checked_sub(MOVE_S - 10) {
        None => lagging(second, Some(0)),
        Some(since) => lagging(MOVE_S - 10, (since % 60 < 45).then_some(1 + since / 60)),
    };
    for (started_s, latest_s) in [(0, 3_730), (3_595, 3_800), (3_900, 4_100), (6_000, 6_000)] {
        let first = alarm_from(started_s, crashes);
        assert!(first.as_ref().is_some_and(|(first, _)| *first <= latest_s), "{started_s}: {first:?}");
    }
}

#[test]
fn rare_commits_no_commits_and_an_hourly_job_raise_no_alarm() {
    for started_s in [0, 3_500, 4_190] {
        assert_eq!(alarm_from(started_s, |second| lagging(1 + second / 600, Some(0))), None);
    }
    assert_eq!(alarm_from(0, |_| lagging(7, Some(0))), None);
    // It is listed for 45 s after its last commit.
    let job = |second: u64| {
        lagging(
            second / 1_800 * 100 + (second % 1_800).min(50),
            (second % 1_800 < 95).then_some(second / 1_800),
        )
    };
    assert_eq!(alarm_from(0, job), None);
}

#[test]
fn one_stuck_partition_is_named_long_after_the_move_and_after_a_restart() {
    let group = |second: u64| {
        let stuck = Polled { committed: Some(second.min(5_000)), ..healthy("views", 1, second) };
        vec![healthy("carts", 0, second), healthy("views", 0, second), stuck]
    };
    assert_eq!(alarm_from(0, group), Some((5_065, "views-1".into())));
    assert_eq!(alarm_from(6_000, group), Some((6_900, "views-1".into())));
}

#[test]
fn a_partition_that_never_gets_a_commit_is_named_if_records_arrive() {
    let group = |end: u64, second| {
        vec![healthy("views", 0, second), Polled { committed: None, end, ..healthy("views", 1, second) }]
    };
    assert_eq!(alarm_from(0, |second| group(second.max(4_000), second)), Some((4_905, "views-1".into())));
    assert_eq!(alarm_from(0, |second| group(50, second)), None);
}

#[test]
fn markers_a_dropped_topic_and_a_slow_sink_beside_a_busy_topic_raise_no_alarm() {
    let group = |second: u64| {
        let aborted =
            Polled { committed: Some(second.min(4_000)), records_end: 4_000, ..healthy("views", 1, second) };
        let old = Polled { committed: Some(7), member: None, ..healthy("legacy", 0, second) };
        let dropped = Polled {
            committed: Some(second.min(4_000)),
            member: (second <= 4_000).then_some(2),
            ..healthy("retries", 0, second)
        };
        let sink =
            Polled { committed: Some(second / 600 * 600), member: Some(1), ..healthy("carts", 0, second) };
        vec![healthy("views", 0, second), aborted, old, dropped, sink]
    };
    assert_eq!(alarm_from(0, group), None);
    assert_eq!(alarm_from(4_500, group), None);
}

#[test]
fn a_group_may_work_through_a_backlog_one_partition_at_a_time() {
    let group = |second: u64| {
        let end = if second < 4_000 { second + 2 } else { 100_000 };
        let waits = (4_000..4_400).contains(&second);
        let later =
            Polled { committed: Some(if waits { 4_000 } else { second }), end, ..healthy("views", 1, 0) };
        vec![Polled { end, ..healthy("views", 0, second) }, later]
    };
    assert_eq!(alarm_from(0, group), None);
}

#[test]
fn the_first_commit_of_one_partition_does_not_stand_for_another() {
    let group = |records_end, second: u64| {
        let stuck =
            Polled { committed: Some(second.min(MOVE_S)), records_end, ..healthy("carts", 0, second) };
        vec![healthy("views", 0, second), stuck]
    };
    let lacking = |records_end, allowed_s| {
        let report = |watch: &StallWatch| watch.lacking_first_commit(Duration::from_secs(allowed_s));
        reported_from(0, |second| group(records_end, second), report)
    };
    assert_eq!(lacking(u64::MAX, 0), Some((MOVE_S + 10, "carts-0".into())));
    assert_eq!(lacking(u64::MAX, 600), Some((MOVE_S + 600, "carts-0".into())));
    assert_eq!(lacking(MOVE_S, 0), None);
}

/// A sink that commits every 20 records. Its second partition has `uncommitted` ones.
fn sink(second: u64, uncommitted: u64) -> Vec<Polled> {
    let busy = Polled { committed: Some(second / 20 * 20), ..healthy("views", 0, second) };
    vec![busy, Polled { committed: Some(20), end: 20 + uncommitted, ..healthy("views", 1, second) }]
}

/// What blocks a migration, fails a soak or raises the alarm.
fn any_report(watch: &StallWatch) -> Vec<WaitingPartition> {
    let mut reported = watch.lacking_first_commit(Duration::ZERO);
    reported.extend(watch.overdue(LIMIT_MIN));
    reported.extend(watch.stalled(Duration::ZERO));
    reported.retain(|it| it.partition == 1);
    reported
}

#[test]
fn records_that_a_sink_has_left_uncommitted_on_the_source_are_not_reported() {
    for started_s in [0, MOVE_S - 15] {
        assert_eq!(reported_from(started_s, |second| sink(second, 5), any_report), None);
        let trickle = |second: u64| sink(second, 5 + second.saturating_sub(MOVE_S) / 300);
        assert_eq!(reported_from(started_s, trickle, any_report), None);
    }
}

#[test]
fn a_partition_of_a_sink_is_reported_if_it_worked_on_the_source_or_its_lag_outgrows_the_commits() {
    let new_records = |second| sink(second, if second < MOVE_S - 5 { 0 } else { 5 });
    assert_eq!(reported_from(0, new_records, any_report), Some((MOVE_S + 10, "views-1".into())));
    let growing = |second| sink(second, if second < 5_000 { 5 } else { 50 });
    assert_eq!(alarm_from(0, growing), Some((5_000, "views-1".into())));
    // The members on the source were killed, and stayed listed for their session.
    let killed = |second: u64| {
        vec![Polled { committed: Some(second.min(MOVE_S - 45)), ..healthy("views", 1, second) }]
    };
    assert_eq!(reported_from(0, killed, any_report), Some((MOVE_S + 10, "views-1".into())));
}
