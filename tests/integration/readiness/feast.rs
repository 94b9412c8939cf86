//! The Redis probe reads what Feast itself has written.

use std::process::Command;

use serde_json::json;
use towpath_tests::cache::python_with_feast;
use towpath_tests::process::output_of;

use crate::world::{LIMIT, World, request};

#[tokio::test(flavor = "multi_thread")]
#[ignore = "installs Feast, which takes 600 MB"]
async fn the_probe_tells_fresh_from_stale_features_of_feast() {
    let python = python_with_feast().await.unwrap();
    let (world, mut plan) = (World::start().await, World::plan(json!({})));
    plan["groups"] = json!([{ "name": "features", "freshness_budget": "2s", "feature_store": "feast" }]);
    world.service.link("plan.yaml", &plan.to_string(), &request()).await.unwrap().ended().await;
    // A probe rejects a time that is more than a minute ahead.
    for (seconds_from_now, is_stale) in [("-3600", true), ("55", false)] {
        let mut write = Command::new(&python);
        write.current_dir(world.folder.path()).args([
            "-c",
            include_str!("write_features.py"),
            &world.redis_port.address(),
            seconds_from_now,
        ]);
        output_of("Feast", write, LIMIT).await.unwrap();
        // Records that have waited since the earlier write still end within the first window.
        world.next_window().await;
        let seen = world.next_window().await;
        assert_eq!(seen.over_budget, if is_stale { seen.samples } else { 0 }, "{seen:#?}");
    }
    world.stop().await;
}
