//! The orderly stop of groups that an ordinary generation without partitions would harm.

use towpath_wire::consumer::NO_PARTITIONS;

use super::*;

const OWNS: &[u8] = b"\0\0\0\x01\0\x01t\0\0\0\x01\0\0\0\0";
const OWNS_NOTHING: &[u8] = b"\0\0\0\0";

fn member(id: &str, assignor: &'static str, owned: &[u8]) -> Who {
    let user_data: &[u8] = if assignor == "custom" { b"\0\0\0\x02{}" } else { b"\0\0\0\x04\0\0\0\x01" };
    let metadata = [&b"\0\x01\0\0\0\x01\0\x01t"[..], user_data, owned].concat().into();
    Who { protocols: vec![assignor], metadata, ..dynamic(id) }
}

fn stable_pair_with(assignor: &'static str) -> (Bench, [String; 2]) {
    let mut bench = Bench::new();
    let [a, b] = [(); 2].map(|()| bench.arrive(&member("", assignor, OWNS_NOTHING)).0);
    bench.pass(6_000);
    bench.sync(&b, 1, &[]);
    bench.sync(&a, 1, &[(&a, "part-a"), (&b, "part-b")]);
    (bench, [a, b])
}

fn withdrawing_pair(assignor: &'static str) -> (Bench, [String; 2]) {
    let (mut bench, ids) = stable_pair_with(assignor);
    bench.group.withdraw(bench.now, &mut bench.fx);
    (bench, ids)
}

#[test]
fn a_cooperative_java_member_revokes_without_waiting_for_the_others() {
    let (mut bench, ids) = withdrawing_pair("cooperative-sticky");
    for id in &ids {
        assert_eq!(bench.heartbeat(id), Err(Code::RebalanceInProgress));
        let join = bench.join(&member(id, "cooperative-sticky", OWNS));
        let sync = bench.sync(id, bench.joined(join).unwrap().generation, &[]);
        assert_eq!(bench.synced(sync).unwrap().assignment, NO_PARTITIONS);
        assert!(!bench.group.is_withdrawn());
        bench.join(&member(id, "cooperative-sticky", OWNS_NOTHING));
    }
    assert!(bench.group.is_withdrawn());
}

#[test]
fn members_with_custom_user_data_wait_in_their_joins_and_resume_if_the_route_stays() {
    let (mut bench, ids) = withdrawing_pair("custom");
    let joins = ids.map(|id| bench.join(&member(&id, "custom", OWNS_NOTHING)));
    assert!(bench.group.is_withdrawn() && bench.joined(joins[0]).is_none());
    bench.pass(6_000);
    assert_eq!(bench.joined(joins[0]).unwrap().members.len(), 2);
}

#[test]
fn cooperative_members_with_custom_user_data_do_not_count_as_stopped_and_are_removed() {
    let (mut bench, ids) = withdrawing_pair("custom");
    let joins = ids.map(|id| bench.join(&member(&id, "custom", OWNS)));
    assert!(!bench.group.is_withdrawn());
    bench.group.hold(bench.now, &mut bench.fx);
    assert_eq!(bench.joined(joins[0]).unwrap().error, Some(Code::UnknownMemberId));
}

#[test]
fn parked_eager_members_resume_in_their_first_join_if_the_link_stops_its_requests() {
    let (mut bench, [a, b]) = stable_pair_with("range");
    bench.group.withdraw_eager(bench.now, &mut bench.fx);
    let join = bench.join(&member(&a, "range", OWNS_NOTHING));
    assert!(!bench.group.is_withdrawn());
    bench.join(&member(&b, "range", OWNS_NOTHING));
    assert!(bench.group.is_withdrawn() && bench.joined(join).is_none());
    bench.pass(6_000);
    assert_eq!(bench.joined(join).unwrap().members.len(), 2);
}
