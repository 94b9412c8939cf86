//! `towpath complete --all` with enough families for batches.

use std::process::Command;
use std::sync::Arc;

use futures::future::join_all;
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;
use towpath_api::exit;
use towpath_broker::{Broker, BrokerConfig, SourceConfig};
use towpath_env::Env;
use towpath_linker::http::Api;
use towpath_linker::producers::Direct;
use towpath_linker::service::Service;
use towpath_plans::OperationKind;
use towpath_plans::model::PlanSet;
use towpath_plans::transition::{LinkState, MoveKind};
use towpath_tests::clients::built;
use towpath_tests::mirroring::{broker, connect, produce};
use towpath_tests::process::output_of;
use towpath_wire::client::TopicPartition;
use towpath_wire::client::admin::{NewTopic, create_topic};

use crate::starvation::done;
use crate::{LIMIT, Sides, request, serve};

/// The batches double in size, so this family is inside the third one, which has the families 3 to 6.
const BLOCKED: usize = 5;
/// The second command still has enough families for batches.
const FAMILIES: usize = BLOCKED + PlanSet::FEW + 1;

fn name(family: usize) -> String {
    format!("f{family:02}")
}

async fn cut_over_producers(service: &Arc<Service>, family: usize) {
    let direct = Direct { accept: true, ..Direct::default() };
    let cutover = service.move_producers(MoveKind::Cutover, &name(family), direct, &request()).await.unwrap();
    done(cutover.ended().await);
}

/// Only the producers of [`BLOCKED`] have not moved.
async fn estate() -> Sides {
    let folder = tempfile::tempdir().unwrap();
    let source = broker(&folder.path().join("source"), 0).await.unwrap();
    let forward_to = SourceConfig { bootstrap: source.address().to_string(), ..SourceConfig::default() };
    let config = BrokerConfig {
        listen: ([127, 0, 0, 1], 0).into(),
        data: folder.path().join("target"),
        sources: [("legacy".to_owned(), forward_to)].into(),
        ..BrokerConfig::default()
    };
    let target = Broker::start(config, Env::real()).await.unwrap();
    let client = connect(&source.address().to_string()).await.unwrap();
    let service = serve(folder.path(), &source, &target).await;
    let link = async |name: String| {
        create_topic(&client, NewTopic::new(&name, 1)).await.unwrap();
        produce(&client, &TopicPartition::new(&name, 0), 1).await.unwrap();
        let plan = format!(
            "family: {name}\nsource: legacy\ntarget: towpath\ntopics: [{name}]\n\
             gates: {{ lag_max: 10m, uncompared_max: 10m }}\n"
        );
        done(service.link("plan.yaml", &plan, &request()).await.unwrap().ended().await);
        done(service.diff(&name, false, &request()).await.unwrap().ended().await);
    };
    join_all((0..FAMILIES).map(|family| link(name(family)))).await;
    for family in (0..FAMILIES).filter(|family| *family != BLOCKED) {
        cut_over_producers(&service, family).await;
    }
    Sides { source, target, service, folder }
}

fn completed(service: &Service) -> Vec<usize> {
    let recorded = service.journal().recorded();
    (0..FAMILIES)
        .filter(|family| recorded.families[&name(*family)].link.state == LinkState::Completed)
        .collect()
}

/// The family's operations of `complete`, oldest first.
fn runs(service: &Service, family: usize) -> Vec<&'static str> {
    let mut views = service.operations().views(None);
    views.retain(|view| view.verb == OperationKind::Complete && view.family == name(family));
    let outcomes =
        views.iter().map(|view| match (view.request.dry_run, view.exit_code == Some(exit::DONE)) {
            (true, true) => "dry run",
            (true, false) => "blocked dry run",
            (false, true) => "completed",
            (false, false) => "blocked",
        });
    outcomes.collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_batch_follows_its_dry_runs_and_no_family_after_a_blocked_one_is_completed() {
    let sides = estate().await;
    let service = &sides.service;
    let socket = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", socket.local_addr().unwrap());
    let registry = prometheus::Registry::new();
    let api = Api::new(service.config(), &registry, |_| Box::pin(async { Ok(Ok(String::new())) })).unwrap();
    let stop = CancellationToken::new();
    tokio::spawn(api.serve(service.clone(), socket, stop.clone()));
    let complete_all = async || {
        let mut command = Command::new(built("towpath").unwrap());
        // The clusters have no ACLs.
        command.args(["complete", "--all", "--accept", "no-stop", "--service", &url]);
        command.current_dir(sides.folder.path());
        output_of("complete", command, 2 * LIMIT).await
    };

    let output = complete_all().await.unwrap_err().to_string();
    assert_eq!(completed(service), Vec::from_iter(0..BLOCKED), "{output}");
    assert!(output.contains("complete of 6 families: 5 done\nf05: "), "{output}");
    for family in 1..BLOCKED {
        assert_eq!(runs(service, family), ["dry run", "completed"]);
    }
    assert!(runs(service, BLOCKED).ends_with(&["blocked dry run", "blocked"]), "{output}");
    assert_eq!(runs(service, BLOCKED + 1).last(), Some(&"dry run"), "it was ready, and in the same batch");
    for family in BLOCKED + 1..FAMILIES {
        assert!(output.contains(&format!("{} was not completed", name(family))), "{output}");
    }

    cut_over_producers(service, BLOCKED).await;
    let output = complete_all().await.unwrap();
    assert_eq!(completed(service), Vec::from_iter(0..FAMILIES), "{output}");
    for family in BLOCKED + 1..FAMILIES {
        assert!(runs(service, family).ends_with(&["dry run", "completed"]), "{}", name(family));
    }
    stop.cancel();
    sides.stop().await;
}
