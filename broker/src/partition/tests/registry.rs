//! The ordered list of all partitions, which background tasks iterate over.

use super::*;
use crate::metadata::entry::{PartitionsAdded, TopicDeleted};

fn named(world: &World) -> Vec<(Uuid, i32)> {
    let all = world.partitions.registry.all();
    all.iter().map(|partition| (partition.name.topic_id, partition.name.index)).collect()
}

#[tokio::test]
async fn partitions_are_sorted_only_when_they_have_changed() {
    let world = World::new(&[]).await;
    let registry = &world.partitions.registry;
    let apply = async |entry: Entry| registry.sync(&world.metadata.propose(entry).await.unwrap());
    let first = registry.all();
    assert_eq!(named(&world), [(TOPIC, 0), (TOPIC, 1)]);
    apply(crate::metadata::ProducerIdsTaken { from: 1 << 62, up_to: (1 << 62) + 1 }.into()).await;
    assert!(Arc::ptr_eq(&first, &registry.all()));
    let before = Uuid::from_u128(3);
    let topic = TopicCreated {
        name: "carts".to_owned(),
        id: before,
        partitions: 1,
        configs: BTreeMap::new(),
        internal: false,
    };
    apply(topic.into()).await;
    assert_eq!(named(&world), [(before, 0), (TOPIC, 0), (TOPIC, 1)]);
    let held = world.partition();
    apply(PartitionsAdded { topic_id: before, total: 2 }.into()).await;
    assert_eq!(named(&world), [(before, 0), (before, 1), (TOPIC, 0), (TOPIC, 1)]);
    assert!(Arc::ptr_eq(&held, &world.partition()), "what is open stays open");
    apply(TopicDeleted { topic_id: TOPIC }.into()).await;
    assert_eq!(named(&world), [(before, 0), (before, 1)]);
    assert!(held.append(batch(&["late"]), Origin::Client).is_err());
}
