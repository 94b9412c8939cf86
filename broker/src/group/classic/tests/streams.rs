//! Threads of Kafka Streams: standby tasks while they are held, and their orderly stop.

use towpath_wire::consumer::streams::{Task, TaskId, passive_assignment, passive_subscription};

use super::*;

/// A thread that subscribes to topic `t`, and may own its first partition.
fn thread(id: &str, process: u128, owns: bool) -> Who {
    let user_data = passive_subscription(11, process).slice(6..);
    let owned: &[u8] = if owns { b"\0\0\0\x01\0\x01t\0\0\0\x01\0\0\0\0" } else { b"\0\0\0\0" };
    let metadata = [b"\0\x01\0\0\0\x01\0\x01t", &user_data[..], owned].concat().into();
    Who { protocols: vec!["stream"], metadata, ..dynamic(id) }
}

fn assignment(bench: &mut Bench, join: Token) -> Bytes {
    let joined = bench.joined(join).expect("the join is not parked");
    let sync = bench.sync(&joined.member_id, joined.generation, &[]);
    bench.synced(sync).unwrap().assignment
}

#[test]
fn held_threads_rejoin_only_when_their_standby_tasks_change() {
    let tasks =
        [0, 1].map(|partition| Task { id: TaskId { subtopology: 0, partition }, topics: vec!["t".into()] });
    let mut bench = Bench::new();
    bench.group.hold(bench.now, &mut bench.fx);
    bench.group.set_standby_tasks(&tasks);
    bench.group.release(bench.now, &mut bench.fx);
    bench.group.hold(bench.now, &mut bench.fx);
    let (a, join) = bench.arrive(&thread("", 1, false));
    assert_eq!(assignment(&mut bench, join), passive_assignment(11, &[&tasks[0], &tasks[1]]));
    assert_eq!(bench.heartbeat(&a), Ok(()));

    let (b, join) = bench.arrive(&thread("", 2, false));
    assert_eq!(assignment(&mut bench, join), passive_assignment(11, &[&tasks[1]]));
    assert_eq!(bench.heartbeat(&a), Err(Code::RebalanceInProgress));
    let join = bench.join(&thread(&a, 1, false));
    assert_eq!(assignment(&mut bench, join), passive_assignment(11, &[&tasks[0]]));
    bench.group.set_standby_tasks(&tasks);
    assert_eq!((bench.heartbeat(&a), bench.heartbeat(&b)), (Ok(()), Ok(())));
}

#[test]
fn a_thread_has_stopped_only_when_it_joins_without_partitions() {
    let mut bench = Bench::new();
    let (a, _) = bench.arrive(&thread("", 1, false));
    bench.pass(3_000);
    bench.sync(&a, 1, &[(&a, "tasks")]);
    bench.group.withdraw(bench.now, &mut bench.fx);
    // The thread misses its first assignment, and joins with other user data.
    for process in [2, 3] {
        let join = bench.join(&thread(&a, process, true));
        assert_eq!(assignment(&mut bench, join), passive_assignment(11, &[]));
        assert!(!bench.group.is_withdrawn());
    }
    bench.join(&thread(&a, 4, false));
    assert!(bench.group.is_withdrawn());
}
