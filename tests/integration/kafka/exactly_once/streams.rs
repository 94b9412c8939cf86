//! Kafka Streams with `exactly_once_v2`, a repartition topic and a state store. Its client uses KIP-890
//! part 2.

use anyhow::Result;
use towpath_tests::java_program::Program;

use super::trial::{Feeder, Trial};

const SUMS: Program = Program {
    class: "Sums",
    source: include_str!("Sums.java"),
    dependencies: &["org.apache.kafka:kafka-streams:4.1.1"],
};
const ACCOUNTS: usize = 7;

async fn launch(trial: &mut Trial) -> Result<()> {
    let mut command = SUMS.command(trial.folder()).await?;
    command.arg(trial.bootstrap()).arg(trial.folder().join("state"));
    trial.launch(command)
}

async fn sums_are_exact(wal: &str) -> Result<()> {
    let mut trial = Trial::start(wal).await?;
    launch(&mut trial).await?;
    let feeder = Feeder::of_topic(&trial.bootstrap(), |number| format!("{} {number}", number % ACCOUNTS))?;
    trial.kill_broker_repeatedly().await?;
    // The new instance fences the killed one, and restores its store from the changelog.
    launch(&mut trial).await?;
    trial.await_more_output().await?;
    let inputs = feeder.finish().await?;
    let outputs = trial.finish(inputs).await?;

    for account in 0..ACCOUNTS {
        let amounts: Vec<usize> = (account..inputs).step_by(ACCOUNTS).collect();
        let totals = outputs.iter().filter(|(key, _)| *key == account.to_string());
        let totals: Vec<(&str, &str)> = totals.filter_map(|(_, total)| total.split_once(' ')).collect();
        let counts: Vec<usize> = totals.iter().map(|(count, _)| count.parse()).collect::<Result<_, _>>()?;
        assert_eq!(counts, Vec::from_iter(1..=amounts.len()), "the counts of account {account}");
        let sum = amounts.iter().sum::<usize>().to_string();
        assert_eq!(totals.last().map(|(_, sum)| *sum), Some(sum.as_str()), "the sum of account {account}");
    }
    Ok(())
}

#[tokio::test]
async fn streams_ends_with_exact_sums_after_kills_with_a_disk_wal() {
    sums_are_exact("disk").await.unwrap();
}

#[tokio::test]
#[ignore = "the full tier runs it with the disk WAL"]
async fn streams_ends_with_exact_sums_after_kills_with_an_object_wal() {
    sums_are_exact("object").await.unwrap();
}
