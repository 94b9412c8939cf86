//! Upgrades, downgrades, and groups with members of both protocols.

use bytes::Bytes;

use super::*;
use crate::config::MigrationPolicy;
use crate::group::records::{GroupRecord, Record};

#[tokio::test(start_paused = true)]
async fn a_group_is_upgraded_and_downgraded_while_its_classic_member_consumes() {
    for is_cooperative in [false, true] {
        let bench = Bench::new();
        let mut old = Classic { is_cooperative, ..Classic::default() };
        bench.rebalance(&mut old).await.unwrap();
        let mut new = bench.join("new").await;
        assert_eq!((bench.state(), new.owned.len()), (("consumer", "Reconciling"), 0));

        let bench = bench.restart().await;
        assert_eq!(bench.classic_beat(&old).await, Err(Code::RebalanceInProgress));
        assert_eq!(bench.commit(&old.id, old.generation).await, Ok(()));
        bench.rebalance(&mut old).await.unwrap();
        bench.beat(&mut new).await.unwrap();
        if is_cooperative {
            assert_eq!((old.owned.len(), new.owned.len()), (3, 0), "the revocation is not acknowledged yet");
            bench.rebalance(&mut old).await.unwrap();
            bench.beat(&mut new).await.unwrap();
        }
        assert_eq!((old.owned.len(), new.owned.len(), bench.classic_beat(&old).await), (3, 3, Ok(())));
        assert_eq!(bench.commit(&old.id, old.generation - 1).await, Err(Code::IllegalGeneration));

        bench.send(HeartbeatInput { epoch: -1, ..new.request() }).await.unwrap();
        assert_eq!(bench.state(), ("classic", "PreparingRebalance"));
        assert_eq!(bench.classic_beat(&old).await, Err(Code::RebalanceInProgress));
        assert_eq!(bench.commit(&old.id, old.generation).await, Ok(()));
        bench.rebalance(&mut old).await.unwrap();
        let bench = bench.restart().await;
        assert_eq!((bench.state(), old.owned.len()), (("classic", "Stable"), 6));
    }
}

#[tokio::test(start_paused = true)]
async fn a_classic_member_joins_and_gets_its_partitions_once_they_are_revoked() {
    let bench = Bench::new();
    let mut new = bench.join("new").await;
    let first =
        bench.groups.join(&client(), "g", JoinInput { version: 9, ..Classic::default().request() }).await;
    assert_eq!(first.error, Some(Code::MemberIdRequired));
    let mut old = Classic { id: first.member_id, ..Classic::default() };
    bench.rebalance(&mut old).await.unwrap();
    assert_eq!((old.owned.len(), bench.classic_beat(&old).await), (0, Ok(())));
    bench.settle([&mut new]).await;
    assert_eq!(bench.classic_beat(&old).await, Err(Code::RebalanceInProgress));
    bench.rebalance(&mut old).await.unwrap();
    assert_eq!((old.owned.len(), new.owned.len()), (3, 3));

    let mut other_assignor = Classic { is_cooperative: true, ..Classic::default() };
    assert_eq!(bench.rebalance(&mut other_assignor).await, Err(Code::InconsistentGroupProtocol));
    let worker = JoinInput { protocol_type: "connect".into(), ..Classic::default().request() };
    assert_eq!(bench.groups.join(&client(), "g", worker).await.error, Some(Code::InconsistentGroupProtocol));
    let long_name = write_assignment(&[TopicPartition::new("t".repeat(250), 0)]);
    assert!(read_assignment(&long_name).is_empty(), "each partition would copy the name");
    let mut large = Classic::default().request();
    large.protocols[0].metadata = vec![0; 2 << 20].into();
    assert_eq!(bench.groups.join(&client(), "g", large).await.error, Some(Code::InvalidRequest));
    pass(11_000).await;
    bench.beat(&mut new).await.unwrap();
    assert_eq!(new.owned.len(), 6, "a classic member has its own session timeout");
}

#[tokio::test(start_paused = true)]
async fn a_group_that_the_coordinator_cannot_lead_is_not_upgraded() {
    let with = |protocol_type: &str, name: &str, metadata: &'static [u8]| JoinInput {
        protocol_type: protocol_type.into(),
        protocols: vec![Protocol { name: name.into(), metadata: Bytes::from_static(metadata) }],
        ..Classic::default().request()
    };
    let disabled = MigrationPolicy::Disabled;
    for (input, consumer_migration_policy) in [
        (with("towpath-fence", "fence", b""), MigrationPolicy::Bidirectional),
        // The subscription of Towpath's holder.
        (with("consumer", "range", b"\0"), MigrationPolicy::Bidirectional),
        (with("consumer", "stream", b"\0\0\0\0\0\0\0\0\0\x01u"), MigrationPolicy::Bidirectional),
        (Classic::default().request(), disabled),
    ] {
        let bench = Bench::with(GroupConfig { consumer_migration_policy, ..GroupConfig::default() });
        assert_eq!(bench.groups.join(&client(), "g", input).await.error, None);
        assert_eq!(bench.send(Consumer::new("new").request()).await, Err(Code::GroupIdNotFound));
        assert_eq!(bench.state(), ("classic", "CompletingRebalance"));
    }
}

#[tokio::test(start_paused = true)]
async fn an_empty_group_takes_either_protocol_and_keeps_its_offsets() {
    let bench = Bench::with(GroupConfig {
        consumer_migration_policy: MigrationPolicy::Disabled,
        ..GroupConfig::default()
    });
    bench.commit("", -1).await.unwrap();
    let new = bench.join("new").await;
    bench.send(HeartbeatInput { epoch: -1, ..new.request() }).await.unwrap();
    let mut old = Classic::default();
    bench.rebalance(&mut old).await.unwrap();
    assert!(old.generation > new.epoch);
    let bench = bench.restart().await;
    assert_eq!(bench.state(), ("classic", "Stable"));
    assert_eq!(bench.link(GroupOp::Describe).await.offsets[0].offset, 7);
}

#[tokio::test(start_paused = true)]
async fn a_classic_group_that_an_earlier_version_wrote_replaces_the_records_that_it_skipped() {
    let bench = Bench::new();
    bench.pair().await;
    let record = GroupRecord {
        protocol_type: "consumer".into(),
        generation: 1,
        protocol: None,
        leader: None,
        state_since_ms: 1,
        members: Vec::new(),
    };
    drop(crate::group::backing::Backing::append(&bench.backing, 0, &[Record::group("g", Some(&record))]));
    let bench = bench.restart().await;
    assert_eq!(bench.state(), ("classic", "Empty"));
    let mut c = bench.join("c").await;
    let bench = bench.restart().await;
    bench.settle([&mut c]).await;
    assert_eq!((c.owned.len(), bench.link(GroupOp::Describe).await.members.len()), (6, 1));
}
