//! The metrics by topic and by group, when a group's partitions are on several brokers.

use prometheus::TextEncoder;
use towpath_wire::batch::BatchBuilder;

use super::world::World;

/// The sum of a series over the brokers; `None` if none has it.
fn sum(world: &mut World, nodes: &[i32], series: &str) -> Option<i64> {
    let mut values = Vec::new();
    for node_id in nodes {
        let broker = world.broker(*node_id);
        let page = world.run(async move |_| {
            let _usage = broker.metrics.usage.refresh(&broker).await;
            TextEncoder::new().encode_to_string(&broker.metrics.usage.collect()).unwrap()
        });
        values.extend(page.lines().filter_map(|line| line.strip_prefix(series)?.trim().parse::<i64>().ok()));
    }
    values.into_iter().reduce(|sum, value| sum + value)
}

#[test]
fn the_brokers_export_the_bytes_of_each_topic_and_the_lag_of_each_group() {
    let mut world = World::with_brokers(3, 3);
    world.run(async |mut client| {
        for value in 0..30 {
            client.produce("events", value as i32 % 3, BatchBuilder::new(0), value).await;
        }
        for group in ["a", "b", "c", "d"] {
            client.commit_offset(group, 4).await;
        }
        client.read_all("events", 0).await;
    });
    let all = [1, 2, 3];
    for group in ["a", "b", "c", "d"] {
        assert_eq!(
            sum(&mut world, &all, &format!("towpath_broker_group_lag_records{{group=\"{group}\"}}")),
            Some(6)
        );
    }
    let mut of_topic = |name: &str| {
        sum(&mut world, &all, &format!("towpath_broker_topic_{name}{{topic=\"events\"}}")).unwrap()
    };
    let bytes_in = of_topic("in_bytes_total");
    assert!(bytes_in > 30 * 60);
    assert_eq!([of_topic("stored_bytes"), 3 * of_topic("out_bytes_total")], [bytes_in; 2]);
}
