//! `GET /v1/clusters`: which clusters are reachable, for a command that waits for one.

use std::collections::BTreeMap;
use std::time::Duration;

use axum::Json;
use axum::extract::{Query, State};
use futures::future::join_all;
use tokio::net::TcpStream;
use tokio::time::timeout;
use towpath_api::{ClusterAnswer, Clusters, ClustersQuery, OperationView};
use towpath_plans::gates::Risk;
use towpath_wire::client::Client;

use super::HandlerState;
use crate::service::Service;

/// How long one answer may take. With two attempts and the delay before the command asks, a person learns
/// within 2 s that a cluster does not answer.
const ANSWER_MAX: Duration = Duration::from_millis(600);
const LOGIN_MAX: Duration = Duration::from_secs(10);

/// Asks both sides of one family, the clusters that are named, or all of the service's file.
pub async fn answering(
    State(shared): State<HandlerState>,
    Query(query): Query<ClustersQuery>,
) -> Json<Clusters> {
    let service = &shared.service;
    let sides = query.family.and_then(|family| {
        let plan =
            service.journal().with(|recorded| Some(recorded.families.get(&family)?.linked.plan.clone()));
        let is_failover =
            |view: &OperationView| view.ended_ms.is_none() && view.request.allows(Risk::SourceLost);
        // A failover does not wait for the source.
        let needs_source = !service.operations().map_of(&family, is_failover).contains(&true);
        plan.map(|plan| if needs_source { vec![plan.source, plan.target] } else { vec![plan.target] })
            .or_else(|| Some(vec![service.tables().status(&family).ok()?.cluster]))
    });
    let named = query.names.map(|names| names.split(',').map(str::to_owned).collect());
    let wanted: Option<Vec<String>> = sides.or(named);
    let known = service.config().clusters.keys();
    let asked = known.filter(|name| wanted.as_ref().is_none_or(|wanted| wanted.contains(name)));
    let answers = asked.map(|name| async move {
        let problem = ask(service, name).await.err().unwrap_or_default();
        ClusterAnswer { name: name.clone(), answers: problem.is_empty(), problem }
    });
    let clusters = join_all(answers).await;
    let mut cluster_ids = BTreeMap::new();
    if query.ids {
        let logins =
            Vec::from_iter(clusters.iter().filter(|it| it.answers).map(|it| identify(service, &it.name)));
        cluster_ids.extend(join_all(logins).await.into_iter().flatten());
    }
    Json(Clusters { clusters, cluster_ids })
}

/// The cluster's name and ID.
async fn identify(service: &Service, name: &str) -> Option<(String, String)> {
    let connecting = Client::connect(service.config().client(name).ok()?, service.env().clone());
    let client = timeout(LOGIN_MAX, Box::pin(connecting)).await.ok()?.ok()?;
    let id = client.cluster_id();
    client.close();
    Some((name.to_owned(), id))
}

/// Asks over the connections that a family has, and if they do not answer, or there are none, whether
/// anything listens.
async fn ask(service: &Service, name: &str) -> Result<(), String> {
    if let Some(client) = client_of(service, name)
        && let Ok(Ok(_)) = timeout(ANSWER_MAX, client.metadata::<&str>(&[])).await
    {
        return Ok(());
    }
    let config = service.config().client(name).map_err(|error| error.one_line())?;
    let mut problem = String::new();
    let tries = join_all(config.bootstrap.iter().map(|address| connects(address))).await;
    for tried in tries {
        match tried {
            Ok(()) if client_of(service, name).is_none() => return Ok(()),
            Ok(()) => problem = format!("no response within {} ms", ANSWER_MAX.as_millis()),
            Err(why) => problem = why,
        }
    }
    Err(problem)
}

fn client_of(service: &Service, name: &str) -> Option<Client> {
    let families = service.families();
    let mut sides = families.iter().flat_map(|running| [&running.link.source, &running.link.target]);
    sides.find(|side| side.name == name).map(|side| side.client.clone())
}

async fn connects(address: &str) -> Result<(), String> {
    match timeout(ANSWER_MAX, TcpStream::connect(address)).await {
        Ok(Ok(_)) => Ok(()),
        Ok(Err(error)) => Err(format!("{address}: {error}")),
        Err(_) => Err(format!("{address}: no connection within {} ms", ANSWER_MAX.as_millis())),
    }
}
