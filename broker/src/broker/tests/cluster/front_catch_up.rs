//! A consumer that replays unmerged segments through a front.

use tokio::time::Instant;
use towpath_wire::batch::views;

use super::client::{fetch_request, text};
use super::world::{World, ms};
use crate::partition::Origin;
use crate::partition::tests::batch;

const PARTITIONS: i32 = 16;
const UPLOADS: i64 = 20;

#[test]
fn a_front_reads_the_quiet_partitions_of_an_object_with_one_request() {
    let mut world = World::new(1);
    world.config.cluster.as_mut().unwrap().balance = false;
    world.config.storage.merge_layers_max = 0;
    world.config.rack = Some("1".into());
    world.start_all(1..=1);
    world.run(async move |mut client| client.create_topic("events", PARTITIONS, &[]).await);
    world.config.rack = Some("2".into());
    world.start_all(2..=2);
    let topic_id = world.image().topic("events").unwrap().id;
    let (runtime, owner) = world.network.hosts.lock()[&1].clone();
    let writer = runtime.spawn(async move {
        for _ in 0..UPLOADS {
            for index in 0..PARTITIONS {
                let partition = owner.partitions.get(topic_id, index).unwrap();
                partition.append(batch(&["value"]), Origin::Client).unwrap();
            }
            owner.partitions.maintenance.uploader().upload_once().await;
        }
    });
    world.run(move |_| writer).unwrap();
    world.run(async move |mut client| {
        let mut request = fetch_request("events", 0, 0).with_rack_id(text("2"));
        let first = request.topics[0].partitions[0].clone().with_partition_max_bytes(1 << 20);
        request.topics[0].partitions =
            (0..PARTITIONS).map(|index| first.clone().with_partition(index)).collect();
        let began = Instant::now();
        let response = client.send(2, 12, &request).await.unwrap();
        assert!(began.elapsed() < ms(500));
        for partition in &response.responses[0].partitions {
            let batches = views(partition.records.as_ref().unwrap());
            assert!(batches.map(|batch| batch.unwrap().base_offset()).eq(0..UPLOADS));
        }
    });
    let gets = world.broker(2).objects.requests.with_label_values(&["segment", "get"]).get();
    assert_eq!(gets, UPLOADS as u64);
}
