//! What the service guarantees when no cluster answers.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use prometheus::Registry;
use tokio::net::TcpListener;
use towpath_api::{Request, exit};
use towpath_env::Env;
use towpath_linker::service::Service;
use towpath_linker_base::config::ServiceConfig;
use towpath_linker_base::error::LinkerError;
use towpath_linker_base::state::journal::Journal;
use towpath_linker_base::state::{Entry, Linked};
use towpath_plans::evidence::Actor;
use towpath_plans::model::GroupPlan;
use towpath_plans::transition::{GroupMove, GroupState, LinkRecord, LinkState, Route};
use towpath_plans::{OperationKind, Plan};
use towpath_shared_log::open_store;

/// A service of this name on the store under `folder`, with a cache of its own; both clusters are at
/// `address`.
async fn open_towards(folder: &Path, name: &str, address: &str) -> Arc<Service> {
    let place = folder.display();
    let text = format!(
        "clusters: {{ legacy: {{ bootstrap: \"{address}\" }}, towpath: {{ bootstrap: \"{address}\" }} }}\n\
         store: \"file://{place}/store\"\ndata: \"{place}/{name}\"\nname: {name}\n"
    );
    let config = ServiceConfig::parse(&text, "service.yaml").unwrap();
    let seed = name.bytes().map(u64::from).sum();
    Service::open(config, Env::seeded(seed, 0), Registry::new()).await.unwrap()
}

async fn open(folder: &Path, name: &str) -> Arc<Service> {
    open_towards(folder, name, "127.0.0.1:1").await
}

/// Families that an earlier service has linked.
async fn journaled(folder: &Path, families: &[&str]) -> Journal {
    let store = open_store(&format!("file://{}/store", folder.display())).await.unwrap();
    let journal = Journal::open(store, Env::seeded(7, 0), "the one before").await.unwrap();
    for family in families {
        let mut plan = Plan::new(*family, "legacy", "towpath");
        plan.topics = vec![towpath_plans::model::TopicSelector::Name((*family).into())];
        let linked = Linked { request: Some(ann()), ..Linked::of(plan) };
        journal.append(Entry::Linked(Box::new(linked))).await.unwrap();
    }
    journal
}

fn ann() -> Request {
    Request::by(Actor { name: "ann".into(), authenticated: false, role: "unauthenticated".into() })
}

/// A cluster that accepts connections and never answers.
async fn silent() -> (TcpListener, String) {
    let socket = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = socket.local_addr().unwrap().to_string();
    (socket, address)
}

#[tokio::test(start_paused = true)]
async fn a_service_that_does_nothing_notices_its_successor_and_drops_what_runs() {
    let folder = tempfile::tempdir().unwrap();
    let first = open(folder.path(), "first").await;
    let under_way = first.operations().begin(OperationKind::Cutover, "views", &ann());
    first.run_without_end(&under_way);
    let second = open(folder.path(), "second").await;
    let superseded = first.superseded().await.to_string();
    assert!(
        superseded.starts_with("linking service second (") && superseded.contains("fix:"),
        "{superseded}"
    );
    assert_eq!(first.ready().unwrap_err(), superseded);
    assert!(matches!(first.family("views"), Err(LinkerError::Superseded { .. })));
    let ended = under_way.ended().await;
    assert_eq!((ended.exit_code, ended.problem), (Some(7), Some(superseded)));
    second.ready().unwrap();
    first.close().await;
}

#[tokio::test(start_paused = true)]
async fn a_family_whose_cluster_hangs_is_cancelled_at_once_and_delays_no_other() {
    let (folder, (_socket, address)) = (tempfile::tempdir().unwrap(), silent().await);
    journaled(folder.path(), &["carts", "views"]).await;
    let service = open_towards(folder.path(), "towpath", &address).await;
    assert_eq!(service.starting().len(), 2);
    // The attempt to start it is under way, and waits for the cluster.
    while !service.is_family_locked("views") {
        tokio::task::yield_now().await;
    }
    let begun = service.env().elapsed();
    let dry = service.cancel("views", &Request { dry_run: true, ..ann() }).await.unwrap().ended().await;
    assert_eq!((dry.exit_code, service.starting().len()), (Some(exit::DONE), 2), "{dry:?}");
    let ended = service.cancel("views", &ann()).await.unwrap().ended().await;
    assert_eq!(ended.exit_code, Some(exit::DONE), "{ended:?}");
    assert!(service.env().elapsed() - begun < Duration::from_secs(1));
    assert_eq!(service.starting().into_keys().collect::<Vec<_>>(), ["carts"]);
    let link = |family: &str| service.journal().recorded().families[family].link.state.clone();
    assert_eq!((link("views"), link("carts")), (LinkState::Cancelled, LinkState::Created));
    let again = service.cancel("views", &ann()).await.unwrap().ended().await;
    assert_eq!(again.exit_code, Some(exit::DONE), "{again:?}");
    assert!(again.steps[0].text.contains("already"), "{again:?}");
    service.close().await;
}

#[tokio::test(start_paused = true)]
async fn a_family_that_cannot_start_is_not_cancelled_while_a_group_is_on_the_target() {
    let folder = tempfile::tempdir().unwrap();
    let journal = journaled(folder.path(), &["views"]).await;
    let mut group = GroupMove::new("views", "ranker", 1);
    group.state = GroupState::OnTarget;
    assert_eq!(group.route(), Route::Target);
    journal.append(Entry::Group(Box::new(group))).await.unwrap();
    let service = open(folder.path(), "towpath").await;
    let ended = service.cancel("views", &ann()).await.unwrap().ended().await;
    assert_eq!(ended.exit_code, Some(exit::FAILED), "{ended:?}");
    assert!(ended.problem.unwrap().contains("ranker"));
    assert_eq!(service.starting().len(), 1);
    service.close().await;
}

#[tokio::test(start_paused = true)]
async fn a_service_that_waits_for_a_cluster_stops_within_the_grace_period() {
    let (folder, (_socket, address)) = (tempfile::tempdir().unwrap(), silent().await);
    journaled(folder.path(), &["views"]).await;
    let service = open_towards(folder.path(), "towpath", &address).await;
    let stuck = service.operations().begin(OperationKind::Cutover, "views", &ann());
    service.run_without_end(&stuck);
    let begun = service.env().elapsed();
    service.close().await;
    assert!(service.env().elapsed() - begun <= Duration::from_secs(6));
    let ended = stuck.ended().await;
    assert_eq!(ended.exit_code, Some(exit::UNKNOWN));
    assert!(ended.problem.unwrap().contains("resumes the operation from the journal"));
}

/// A newer plan of family `views`, with these groups.
fn newer(groups: &[&str]) -> Linked {
    let mut plan = Plan::new("views", "legacy", "towpath");
    plan.topics = vec![towpath_plans::model::TopicSelector::Name("views".into())];
    plan.groups = groups.iter().map(|group| GroupPlan::named(*group)).collect();
    Linked { request: Some(ann()), ..Linked::of(plan) }
}

#[tokio::test(start_paused = true)]
async fn a_plan_is_not_replaced_under_a_group_that_began_to_move_since_it_was_checked() {
    let folder = tempfile::tempdir().unwrap();
    let journal = journaled(folder.path(), &["views"]).await;
    let moving = GroupMove { state: GroupState::Draining, ..GroupMove::new("views", "ranker", 1) };
    journal.append(Entry::Group(Box::new(moving))).await.unwrap();
    let service = open(folder.path(), "towpath").await;
    let operation = service.operations().begin(OperationKind::Link, "views", &ann());
    let refused =
        service.activate_unchecked(newer(&["ranker"]), &ann(), &operation).await.unwrap_err().to_string();
    assert!(refused.contains("group ranker is") && refused.contains("fix: wait"), "{refused}");
    assert!(service.journal().recorded().families["views"].linked.plan.groups.is_empty());
    service.close().await;
}

#[tokio::test(start_paused = true)]
async fn a_group_is_not_dropped_while_its_route_at_the_target_cannot_be() {
    let folder = tempfile::tempdir().unwrap();
    let journal = journaled(folder.path(), &[]).await;
    journal.append(Entry::Linked(Box::new(newer(&["audit", "ranker"])))).await.unwrap();
    journal
        .append(Entry::Link(LinkRecord { state: LinkState::Mirroring, ..LinkRecord::new("views") }))
        .await
        .unwrap();
    let service = open(folder.path(), "towpath").await;
    let operation = service.operations().begin(OperationKind::Link, "views", &ann());
    let refused =
        service.activate_unchecked(newer(&["audit"]), &ann(), &operation).await.unwrap_err().to_string();
    assert!(refused.starts_with("group ranker is no longer in the plan, but its route on the target cannot be deleted because family views"), "{refused}");
    assert!(refused.contains("towpath cancel views"), "{refused}");
    assert_eq!(service.journal().recorded().families["views"].linked.plan.groups.len(), 2);
    service.close().await;
}

#[tokio::test(start_paused = true)]
async fn a_plan_in_force_that_does_not_start_is_reported_and_retried() {
    let folder = tempfile::tempdir().unwrap();
    let service = open(folder.path(), "towpath").await;
    let operation = service.operations().begin(OperationKind::Link, "views", &ann());
    let ending = service.activate_unchecked(newer(&["ranker"]), &ann(), &operation).await.unwrap();
    assert_eq!(ending.exit_code, exit::RUNNING, "{ending:?}");
    let problem = ending.problem.unwrap().to_string();
    assert!(
        problem.starts_with("the plan is active, but family views is not running yet: source"),
        "{problem}"
    );
    assert!(problem.matches("fix: ").count() == 1 && problem.contains("towpath cancel views"), "{problem}");
    assert!(service.starting().contains_key("views"));
    service.close().await;
}

#[tokio::test(start_paused = true)]
async fn a_family_whose_evidence_is_damaged_is_cancelled_and_the_ending_says_so() {
    let folder = tempfile::tempdir().unwrap();
    journaled(folder.path(), &["views"]).await;
    let evidence = folder.path().join("store/evidence/views");
    std::fs::create_dir_all(&evidence).unwrap();
    std::fs::write(evidence.join(format!("{:020}", 0)), "no entry").unwrap();
    let service = open(folder.path(), "towpath").await;
    let ended = service.cancel("views", &ann()).await.unwrap().ended().await;
    assert_eq!(ended.exit_code, Some(exit::UNKNOWN), "{ended:?}");
    let problem = ended.problem.unwrap();
    assert!(
        problem.starts_with("the family is cancelled, but this is not recorded in the evidence: "),
        "{problem}"
    );
    assert!(service.starting().is_empty());
    assert_eq!(service.journal().recorded().families["views"].link.state, LinkState::Cancelled);
    service.close().await;
}

#[tokio::test(start_paused = true)]
async fn the_status_has_an_alarm_while_the_store_is_unavailable() {
    let folder = tempfile::tempdir().unwrap();
    let service = open(folder.path(), "towpath").await;
    let alarms_become = async |count: usize| {
        while towpath_linker::service::status(&service).alarms.len() != count {
            service.env().sleep(Duration::from_secs(1)).await;
        }
    };
    let (journal, aside) = (folder.path().join("store/linker/journal"), folder.path().join("aside"));
    std::fs::rename(&journal, &aside).unwrap();
    // Every path through a link to itself is an error.
    std::os::unix::fs::symlink(&journal, &journal).unwrap();
    tokio::time::timeout(Duration::from_secs(10), alarms_become(1)).await.unwrap();
    std::fs::remove_file(&journal).unwrap();
    std::fs::rename(&aside, &journal).unwrap();
    tokio::time::timeout(Duration::from_secs(60), alarms_become(0)).await.unwrap();
    service.close().await;
}

#[tokio::test]
async fn the_history_outlasts_its_service_and_keeps_only_the_latest_operations() {
    let folder = tempfile::tempdir().unwrap();
    let open = async |name: &str| {
        let place = folder.path().display();
        let text = format!(
            "clusters: {{}}\nstore: \"file://{place}/store\"\ndata: \"{place}/{name}\"\nlimits: {{ operations_kept_max: 2 }}\n"
        );
        let (config, start_ms) = (ServiceConfig::parse(&text, "service.yaml").unwrap(), name.len() as i64);
        Service::open(config, Env::seeded(start_ms as u64, start_ms * 3_600_000), Registry::new())
            .await
            .unwrap()
    };
    let mut ids = Vec::new();
    // Each service has a later clock, and the last one stops in the middle of its operation.
    for (name, ends) in [("a", true), ("bb", true), ("ccc", false)] {
        let service = open(name).await;
        let operation = service.operations().begin(OperationKind::Pause, name, &ann());
        if ends {
            operation.end(towpath_linker_base::operation::dry(&operation, "pause the mirror"));
        }
        ids.push(operation.view().id);
        service.close().await;
    }
    let service = open("dddd").await;
    service.close().await;
    let history: Vec<_> = service.history().list().into_iter().map(|it| (it.family, it.exit_code)).collect();
    assert_eq!(history, [("ccc".into(), None), ("bb".into(), Some(exit::DONE))]);
    assert_eq!(service.history().saved_operation(&ids[1]).await.unwrap().unwrap().steps.len(), 1);
    assert!(!folder.path().join(format!("store/linker/history/{}.json", ids[0])).exists());
}

#[tokio::test(start_paused = true)]
async fn a_cluster_is_pinned_until_its_last_family_is_cancelled() {
    let (folder, (_socket, address)) = (tempfile::tempdir().unwrap(), silent().await);
    journaled(folder.path(), &["views"]).await;
    let service = open_towards(folder.path(), "towpath", &address).await;
    let pin = service.config().client("legacy").unwrap().pin;
    assert!(pin.is_set());
    service.cancel("views", &ann()).await.unwrap().ended().await;
    // The clock is simulated, and the current probe must time out first.
    service.env().sleep(Duration::from_secs(30)).await;
    assert!(!pin.is_set());
    service.close().await;
}
