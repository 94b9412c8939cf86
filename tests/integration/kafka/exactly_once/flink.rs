//! Flink's exactly-once sink, which commits a transaction for each checkpoint. Its client predates KIP-890
//! part 2.

use towpath_tests::java_program::{FLINK, Program};
use towpath_tests::wait;

use super::trial::{Feeder, PROGRESS_MAX, Trial, assert_each_number_once};

const COPY: Program = Program { class: "Copy", source: include_str!("Copy.java"), dependencies: FLINK };

#[tokio::test]
#[ignore = "downloads Flink"]
async fn flink_copies_each_record_once_through_kills_and_a_restored_checkpoint() {
    let mut trial = Trial::start("disk").await.unwrap();
    let failure = trial.folder().join("fail");
    let mut command = COPY.command(trial.folder()).await.unwrap();
    command.arg(trial.bootstrap()).arg(&failure);
    trial.launch(command).unwrap();
    let feeder = Feeder::of_topic(&trial.bootstrap(), |number| number.to_string()).unwrap();
    trial.kill_broker_repeatedly().await.unwrap();

    // The restored job commits the transactions of its checkpoint again, and aborts the later ones.
    std::fs::write(&failure, "").unwrap();
    wait::until("the job to fail", PROGRESS_MAX, async || Ok((!failure.exists()).then_some(())))
        .await
        .unwrap();
    trial.await_more_output().await.unwrap();
    let inputs = feeder.finish().await.unwrap();
    assert_each_number_once(&trial.finish(inputs).await.unwrap(), inputs);
}
