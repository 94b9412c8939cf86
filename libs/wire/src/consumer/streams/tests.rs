//! The encodings of Kafka Streams, and the distribution of standby tasks.

use super::*;

fn task(partition: i32) -> Task {
    Task { id: TaskId { subtopology: 1, partition }, topics: vec!["t".into()] }
}

/// A subscription to topic `t`, with the offset sums of tasks of subtopology 1.
fn subscription(version: i32, process: u128, state: &[(i32, i64)]) -> Bytes {
    let mut data = BytesMut::new();
    data.put_i32(version);
    data.put_i32(version);
    data.put_u128(process);
    data.put_slice(b"\0\0\0\x03h:1");
    data.put_i32(state.len() as i32);
    for (partition, sum) in state {
        data.put_i32(1);
        if version < 10 {
            data.put_i32(1);
        }
        data.put_i32(*partition);
        data.put_i64(*sum);
        if version >= 10 {
            data.put_i16(-1);
        }
    }
    [b"\0\x01\0\0\0\x01\0\x01t", &(data.len() as i32).to_be_bytes()[..], &data[..]].concat().into()
}

#[test]
fn supported_subscriptions_are_read_and_truncated_ones_are_rejected() {
    for version in VERSION_MIN..=VERSION_MAX {
        let bytes = subscription(version, 5, &[(0, 40), (3, LATEST_OFFSET)]);
        let offset_sums = [(task(0).id, 40), (task(3).id, i64::MAX)].into();
        assert_eq!(StreamThread::read(&bytes), Some(StreamThread { version, process: (0, 5), offset_sums }));
        assert!((0..bytes.len()).all(|cut| StreamThread::read(&bytes.slice(..cut)).is_none()));
        assert_eq!(StreamThread::read(&passive_subscription(version, 1)).unwrap().version, version);
        assert_eq!(active_tasks(&passive_assignment(version, &[&task(0)])), Some(Vec::new()));
    }
    assert_eq!(StreamThread::read(&subscription(6, 5, &[])), None);
    assert_eq!(StreamThread::read(&subscription(12, 5, &[])).unwrap().version, VERSION_MAX);
}

#[test]
fn standby_tasks_follow_the_newest_state_as_far_as_the_balance_allows() {
    let tasks: Vec<Task> = (0..4).map(task).collect();
    for (first, second, expected) in [
        (vec![], vec![], [[0, 2], [1, 3]]),
        (vec![(0, 5), (3, 9)], vec![(0, 9), (1, 9)], [[2, 3], [0, 1]]),
        (vec![], vec![(0, 9), (1, 9), (2, 9), (3, 9)], [[2, 3], [0, 1]]),
    ] {
        let members = [
            ("a", subscription(11, 1, &first)),
            ("b", subscription(11, 2, &second)),
            ("holder", passive_subscription(11, 0)),
        ];
        let assigned = standby_assignments(members, &tasks);
        let expected =
            expected.map(|own: [usize; 2]| passive_assignment(11, &own.map(|index| &tasks[index])));
        assert_eq!([assigned["a"].clone(), assigned["b"].clone()], expected);
    }
}

#[test]
fn a_thread_that_owns_partitions_or_lacks_the_topic_gets_no_standby_task() {
    let owner = [&subscription(11, 1, &[])[..], b"\0\0\0\x01\0\x01t\0\0\0\x01\0\0\0\0"].concat();
    let foreign = Task { topics: vec!["u".into()], ..task(0) };
    for (member, task) in [(owner.into(), task(0)), (subscription(11, 1, &[]), foreign)] {
        assert_eq!(standby_assignments([("a", member)], &[task])["a"], passive_assignment(11, &[]));
    }
}
