//! Moves of groups whose source is far away.

use std::net::SocketAddr;
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use towpath_api::exit;
use towpath_broker::{Broker, BrokerConfig};
use towpath_env::Env;
use towpath_plans::transition::MoveKind;
use towpath_tests::mirroring::{broker, connect, produce};
use towpath_wire::client::TopicPartition;
use towpath_wire::client::admin::{CommitAs, CommittedOffset, NewTopic, create_topic, offset_commit};

use super::{FAMILY, Sides, request, serve};

const ROUND_TRIP: Duration = Duration::from_millis(100);

async fn delay_requests(mut client: TcpStream, broker: SocketAddr) -> std::io::Result<()> {
    let mut broker = TcpStream::connect(broker).await?;
    client.set_nodelay(true)?;
    broker.set_nodelay(true)?;
    let (mut requests, mut to_client) = client.split();
    let (mut responses, mut to_broker) = broker.split();
    let forward = async {
        let mut buffer = vec![0; 1 << 16];
        while let length @ 1.. = requests.read(&mut buffer).await? {
            tokio::time::sleep(ROUND_TRIP).await;
            to_broker.write_all(&buffer[..length]).await?;
        }
        to_broker.shutdown().await
    };
    tokio::try_join!(forward, tokio::io::copy(&mut responses, &mut to_client)).map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn only_the_default_pause_max_grows_with_the_round_trip_time() {
    let folder = tempfile::tempdir().unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let mut config = BrokerConfig {
        listen: ([127, 0, 0, 1], 0).into(),
        advertised: Some(("127.0.0.1".into(), listener.local_addr().unwrap().port())),
        data: folder.path().join("source"),
        ..BrokerConfig::default()
    };
    config.groups.initial_rebalance_delay_ms = 0;
    let source = Broker::start(config, Env::real()).await.unwrap();
    let address = source.address();
    tokio::spawn(async move {
        while let Ok((client, _)) = listener.accept().await {
            tokio::spawn(delay_requests(client, address));
        }
    });
    let target = broker(&folder.path().join("target"), 0).await.unwrap();
    let client = connect(&address.to_string()).await.unwrap();
    let id = TopicPartition::new("views", 0);
    create_topic(&client, NewTopic::new("views", 1)).await.unwrap();
    produce(&client, &id, 3).await.unwrap();
    let offsets = [(id, CommittedOffset { offset: 1, leader_epoch: -1, metadata: None })].into();
    for group in ["ranker", "audit", "fenced"] {
        offset_commit(&client, group, &CommitAs::NonMember, &offsets).await.unwrap();
    }
    let service = serve(folder.path(), &source, &target).await;
    let sides = Sides { source, target, service, folder };
    assert_eq!(
        sides.link("ranker, { name: audit, pause_max: 30s }, { name: fenced, fence: evict }").await.exit_code,
        Some(exit::DONE)
    );
    for (group, expected_ms) in
        [("ranker", 7_000..10_000), ("audit", 30_000..30_001), ("fenced", 7_000..10_000)]
    {
        let moving = sides.service.move_groups(MoveKind::Cutover, FAMILY, Some(group), &request()).await;
        let moved = moving.unwrap().ended().await;
        assert_eq!(moved.exit_code, Some(exit::DONE), "{moved:#?}");
        let pause_max_ms = sides.service.family(FAMILY).unwrap().movers[group].pause_max_ms();
        assert!(expected_ms.contains(&pause_max_ms), "{group}: {pause_max_ms}");
    }
    sides.stop().await;
}
