//! The account of a family on the bundled broker, whose source has a record that the link omits on purpose.

use towpath_api::{Outcome, exit};
use towpath_env::Env;
use towpath_linker::producers::Direct;
use towpath_plans::diff::OffsetClasses;
use towpath_plans::transition::MoveKind;
use towpath_tests::mirroring::produce;
use towpath_wire::batch::BatchBuilder;
use towpath_wire::client::admin::NewTopic;
use towpath_wire::client::{Records, To};
use towpath_wire::private::cluster_bits;

use super::own_writes::{first_partition, forwarding};
use super::{FAMILY, LIMIT, request};

#[tokio::test(flavor = "multi_thread")]
async fn a_forwarded_request_that_arrives_after_the_producer_cutover_is_omitted_on_purpose() {
    let (sides, source, target) = forwarding(NewTopic::new("views", 1), |_| ()).await;
    produce(&target, &first_partition(), 3).await.unwrap();
    let moved = sides.service.move_producers(MoveKind::Cutover, FAMILY, Direct::default(), &request()).await;
    let moved = moved.unwrap().ended().await;
    assert_eq!(moved.exit_code, Some(exit::DONE), "{moved:#?}");

    let alias = (1 << 62) | cluster_bits(&target.cluster_id());
    let mut late = BatchBuilder::new(0).producer(alias, 0, 0);
    late.append(Env::real().now_ms(), None, Some(b"late"), &[]);
    let records = Records { topic: "views".into(), partition: 0, batches: late.build().unwrap().freeze() };
    let connection = source.connection(To::Leader("views".into(), 0)).await.unwrap();
    connection.begin_produce(-1, LIMIT, [&records]).await.unwrap().wait_within(LIMIT).await.unwrap();
    produce(&source, &first_partition(), 2).await.unwrap();
    sides.service.copy_strays(FAMILY, &request()).await.unwrap().ended().await;

    let diff = sides.service.diff(FAMILY, false, &request()).await.unwrap().ended().await;
    let (Some(exit::DONE), Some(Outcome::Diff(report))) = (diff.exit_code, &diff.outcome) else {
        panic!("{diff:#?}")
    };
    let account = report.partitions[0].offsets.unwrap();
    assert_eq!(account.source.classes, OffsetClasses { equal: 5, omitted: 1, ..OffsetClasses::default() });
    sides.stop().await;
}
