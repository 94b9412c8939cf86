//! The time and the memory that the scan of a large cluster takes, with the default options.

use std::process::Command;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::iter;
use towpath_api::Discovery;
use towpath_env::Env;
use towpath_tests::clients::built;
use towpath_tests::mirroring::{broker, connect, produce};
use towpath_tests::process::{Output, Process};
use towpath_tests::wait;
use towpath_wire::client::TopicPartition;
use towpath_wire::client::admin::{NewTopic, create_topics};

use super::commit;

const TOPICS: usize = 5_000;
const PARTITIONS: i32 = 10;
const GROUPS: usize = 2_000;
const TOPICS_PER_FAMILY: usize = 5;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "creates 50,000 partitions"]
#[allow(clippy::print_stderr)]
async fn a_scan_of_50_000_partitions_takes_less_than_a_minute_and_500_mb() {
    let (folder, env) = (tempfile::tempdir().unwrap(), Env::real());
    let source = broker(folder.path(), 0).await.unwrap();
    let client = &connect(&source.address().to_string()).await.unwrap();
    let names: Vec<String> =
        (0..TOPICS).map(|n| format!("team{}.events-{n}", n / TOPICS_PER_FAMILY)).collect();
    for some in names.chunks(50) {
        let topics: Vec<NewTopic> = some.iter().map(|name| NewTopic::new(name, PARTITIONS)).collect();
        assert!(create_topics(client, &topics, false).await.unwrap().values().all(Result::is_ok));
    }
    let fill = async |name: &String| {
        produce(client, &TopicPartition::new(name, 0), 20).await.unwrap();
    };
    iter(&names).for_each_concurrent(16, fill).await;
    let families: Vec<&[String]> = names.chunks(TOPICS_PER_FAMILY).collect();
    let consume = async |n: usize| commit(client, &format!("group-{n}"), families[n % families.len()]).await;
    iter(1..GROUPS).for_each_concurrent(16, consume).await;
    commit(client, "archiver", &names).await;

    let mut command = Command::new(built("towpath").unwrap());
    command.args(["discover", "--json", "--bootstrap", &source.address().to_string(), "--plans"]);
    command.arg(folder.path().join("plans"));
    let (output, began, mut peak_kb) = (folder.path().join("output"), env.elapsed(), 0);
    let mut scan = Process::spawn("discover", command, &Output::File(output.clone())).unwrap();
    let ended = wait::until("the scan to end", Duration::from_secs(60), async || {
        let status = std::fs::read_to_string(format!("/proc/{}/status", scan.id())).unwrap_or_default();
        let peak = status
            .lines()
            .find_map(|line| line.strip_prefix("VmHWM:")?.trim().strip_suffix(" kB")?.parse().ok());
        peak_kb = peak.unwrap_or(peak_kb);
        scan.exit_status()
    });
    let (status, elapsed) = (ended.await.unwrap(), env.elapsed() - began);
    let output = std::fs::read_to_string(output).unwrap();
    assert!(status.success(), "{output}");
    eprintln!(
        "{elapsed:.1?}, {} MB at the peak, {} MB of JSON",
        peak_kb * 1024 / 1_000_000,
        output.len() / 1_000_000
    );
    assert!((1..500_000_000_u64 / 1024).contains(&peak_kb), "{peak_kb} kB");
    let found: Discovery = serde_json::from_str(output.lines().last().unwrap()).unwrap();
    assert_eq!(found.inventory.gaps, []);
    assert_eq!((found.inventory.groups.len(), found.proposal.families.len()), (GROUPS, families.len() + 1));
    source.stop().await;
}
