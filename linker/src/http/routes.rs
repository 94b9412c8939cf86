//! The API's routes. Each route is declared once, with its handler, its permission and its description, and
//! both the router and the OpenAPI document are built from that declaration.

use std::sync::Arc;

use axum::handler::Handler;
use axum::middleware::from_fn_with_state;
use axum::routing::{MethodRouter, any};
use axum::{Extension, Router};
use towpath_api::openapi::{self, Endpoint, HttpMethod, OpenApi};
use towpath_api::{
    AbortBody, AttestBody, Clusters, ClustersQuery, CommandBody, ConnectorsBody, ConnectorsSeen, CostBody,
    Discovery, DiscoveryQuery, DrillBody, ErasureBody, EvidenceLines, FamilyFreshness, FamilyStatus, Fences,
    Handbook, HandbookQuery, LinkBody, MigrateBody, Names, OperationView, Operations, OperationsQuery,
    PlanChecked, PlanText, ProducerHandbook, Recovery, ServiceStatus, StraysSeen, TableApplyBody,
    TableCommandBody, TableDraft, TableDraftBody, TableList, TablePreview, TableStatus, TranslateQuery,
    Translated, WORKER_PATH, WORKER_PROTOCOL,
};
use towpath_linker_base::config::Role;
use towpath_plans::readiness::Scorecard;

use super::guard::{self, Right};
use super::methods::{get, post};
use super::{
    HandlerState, clusters, connectors, discovery, events, evidence, families, handbook, iceberg, operations,
    pages, readiness, tables, workers,
};

/// Every route, without the middleware that applies to all requests.
pub(super) fn all() -> Router<HandlerState> {
    // Iceberg's own specification describes the catalog, so the OpenAPI document does not.
    let catalog = any(iceberg::serve).layer(from_fn_with_state(Right::Read, guard::require));
    declared().into_router().route("/iceberg/v1/{*path}", catalog)
}

/// The document that the service serves at `/v1/openapi.json`.
pub fn openapi_document() -> OpenApi {
    openapi::document(declared().endpoints)
}

#[rustfmt::skip]
fn declared() -> Routes {
    use Right::{Approve, Audit, Operate, Read, Work};
    let family = |path: &str| format!("/v1/families/{{family}}/{path}");
    let command = |path: &str, id, summary| Endpoint::post::<CommandBody>(&family(path), id, summary).starts_operation();
    let of_table = |path: &str, id, summary| {
        Endpoint::post::<TableCommandBody>(&format!("/v1/tables/{{table}}/{path}"), id, summary).starts_operation()
    };
    Routes::default()
        .open(async || "ok\n",
            Endpoint::get("/healthz", "getHealth", "Liveness probe").returns_media("text/plain"))
        .open(pages::ready,
            Endpoint::get("/readyz", "getReadiness", "Readiness probe").returns_media("text/plain").may_be_unready())
        .route(Read, pages::metrics,
            Endpoint::get("/metrics", "getMetrics", "Get Prometheus metrics").returns_media("text/plain"))
        .route(Read, pages::openapi,
            Endpoint::get("/v1/openapi.json", "getOpenApi", "Get the OpenAPI document").returns_media("application/json"))
        .route(Read, families::all,
            Endpoint::get("/v1/status", "getStatus", "Get the status of all families").returns::<ServiceStatus>())
        .route(Read, families::names,
            Endpoint::get("/v1/families", "listFamilies", "List families and their groups").returns::<Names>())
        .route(Read, clusters::answering,
            Endpoint::get("/v1/clusters", "checkClusters", "Check which clusters are reachable")
                .query::<ClustersQuery>().returns::<Clusters>())
        .route(Read, discovery::latest,
            Endpoint::get("/v1/clusters/{cluster}/discovery", "getDiscovery", "Get the latest scan of a source cluster")
                .query::<DiscoveryQuery>().returns::<Discovery>())
        .route(Read, families::status,
            Endpoint::get(&family("status"), "getFamilyStatus", "Get the status of a family").returns::<FamilyStatus>())
        .route(Read, families::translate,
            Endpoint::get(&family("translate"), "translateOffset", "Translate an offset to the other cluster")
                .query::<TranslateQuery>().returns::<Translated>())
        .route(Read, families::fences,
            Endpoint::get(&family("fences"), "listFences", "List the fences on the source cluster").returns::<Fences>())
        .route(Read, families::strays,
            Endpoint::get(&family("strays"), "listStrays", "List direct writes").returns::<StraysSeen>())
        .route(Read, families::recovery,
            Endpoint::get(&family("recovery"), "getRecovery", "Get the recovery sheets").returns::<Recovery>())
        .route(Read, connectors::list,
            Endpoint::get(&family("connectors"), "listConnectors", "List the connectors").returns::<ConnectorsSeen>())
        .route(Read, handbook::facts,
            Endpoint::get(&family("handbook"), "getHandbook", "Get the facts for the owner of a consumer group")
                .query::<HandbookQuery>().returns::<Handbook>())
        .route(Read, handbook::producers,
            Endpoint::get(&family("handbook/producers"), "getProducerHandbook", "Get the facts for the owners of producers")
                .returns::<ProducerHandbook>())
        .route(Read, readiness::scorecard,
            Endpoint::get(&family("scorecard"), "getScorecard", "Get the readiness scorecard").returns::<Scorecard>())
        .route(Read, readiness::freshness,
            Endpoint::get(&family("freshness"), "getFreshness", "Get the freshness of each group").returns::<FamilyFreshness>())
        .route(Read, operations::list,
            Endpoint::get("/v1/operations", "listOperations", "List operations")
                .query::<OperationsQuery>().returns::<Operations>())
        .route(Read, operations::one,
            Endpoint::get("/v1/operations/{id}", "getOperation", "Get an operation").returns::<OperationView>())
        .route(Read, events::follow,
            Endpoint::get("/v1/operations/{id}/events", "followOperation", "Stream an operation until it ends")
                .streams::<OperationView>())
        .route(Audit, evidence::lines,
            Endpoint::get(&family("evidence"), "listEvidence", "List the evidence entries").returns::<EvidenceLines>())
        .route(Audit, evidence::bundle,
            Endpoint::get(&family("evidence/bundle"), "exportEvidence", "Export the evidence for offline verification")
                .returns_media("application/octet-stream"))
        .route(Audit, evidence::report,
            Endpoint::get(&family("evidence/report"), "getEvidenceReport", "Get the evidence as a web page")
                .returns_media("text/html"))
        .route(Operate, families::check,
            Endpoint::post::<LinkBody>("/v1/plans/check", "checkPlan", "Validate a plan against both clusters")
                .returns::<PlanChecked>())
        .route(Operate, families::link,
            Endpoint::post::<LinkBody>("/v1/links", "link", "Link a plan and start mirroring").starts_operation())
        .route(Operate, families::migrate,
            Endpoint::post::<MigrateBody>(&family("migrate"), "migrate", "Move each part of a family when it is ready")
                .starts_operation())
        .route(Operate, families::cutover, command("cutover", "cutover", "Move groups or producers to the target"))
        .route(Operate, families::rollback, command("rollback", "rollback", "Move groups or producers back to the source"))
        .route(Operate, families::pause, command("pause", "pause", "Pause mirroring"))
        .route(Operate, families::resume, command("resume", "resume", "Resume mirroring"))
        .route(Operate, families::cancel, command("cancel", "cancel", "Cancel a link (all groups must be on the source)"))
        .route(Operate, families::diff, command("diff", "diff", "Compare the records of both clusters"))
        .route(Operate, families::release_fence, command("fences/release", "releaseFence", "Release an unneeded fence"))
        .route(Operate, families::copy_strays, command("strays/copy", "copyStrays", "Copy direct writes"))
        .route(Operate, connectors::cutover,
            Endpoint::post::<ConnectorsBody>(&family("connectors/cutover"), "cutOverConnectors", "Move connectors to the target")
                .starts_operation())
        .route(Operate, connectors::rollback,
            Endpoint::post::<ConnectorsBody>(&family("connectors/rollback"), "rollBackConnectors", "Move connectors back to the source")
                .starts_operation())
        .route(Operate, readiness::drill,
            Endpoint::post::<DrillBody>(&family("drills"), "runDrill", "Run a drill").starts_operation())
        .route(Operate, readiness::erasure,
            Endpoint::post::<ErasureBody>(&family("erasure/check"), "checkErasure", "Search for the values of a key").starts_operation())
        .route(Operate, readiness::cost,
            Endpoint::post::<CostBody>(&family("cost"), "estimateCost", "Estimate the monthly cost").starts_operation())
        .route(Operate, operations::abort,
            Endpoint::post::<AbortBody>("/v1/operations/{id}/abort", "abortOperation", "Abort an operation")
                .returns::<OperationView>())
        .route(Approve, readiness::attest,
            Endpoint::post::<AttestBody>(&family("attest"), "attest", "Attest a domain of the scorecard").starts_operation())
        .route(Approve, families::complete, command("complete", "complete", "End the rollback window (cannot be undone)"))
        .route(Read, tables::list,
            Endpoint::get("/v1/tables", "listTables", "Get the status of all tables").returns::<TableList>())
        .route(Read, tables::status,
            Endpoint::get("/v1/tables/{table}/status", "getTableStatus", "Get the status of a table").returns::<TableStatus>())
        .route(Operate, tables::draft,
            Endpoint::post::<TableDraftBody>("/v1/tables/draft", "draftTable", "Propose a table file").returns::<TableDraft>())
        .route(Operate, tables::preview,
            Endpoint::post::<PlanText>("/v1/tables/preview", "previewTable", "Show the columns and some rows for a table file")
                .returns::<TablePreview>())
        .route(Operate, tables::apply,
            Endpoint::post::<TableApplyBody>("/v1/tables", "applyTable", "Create or change a table").starts_operation())
        .route(Operate, tables::command, of_table("diff", "diffTable", "Compare a table with its topic"))
        .route(Operate, tables::command, of_table("move", "moveTable", "Move a table to another cluster"))
        .route(Operate, tables::command, of_table("erase", "eraseKeys", "Erase keys from a table (cannot be undone)"))
        .route(Operate, tables::command, of_table("pause", "pauseTable", "Pause a table"))
        .route(Operate, tables::command, of_table("resume", "resumeTable", "Resume a table"))
        .route(Operate, tables::command, of_table("remove", "removeTable", "Stop writing a table, and keep its data"))
        .route(Work, workers::join,
            Endpoint::get(WORKER_PATH, "joinAsWorker", "Join as a worker").upgrades_to(WORKER_PROTOCOL))
}

#[derive(Default)]
struct Routes {
    router: Router<HandlerState>,
    endpoints: Vec<Endpoint>,
}

impl Routes {
    /// Adds a route that needs no permission.
    fn open<T: 'static>(self, handler: impl Handler<T, HandlerState>, endpoint: Endpoint) -> Routes {
        self.add(method_router(&endpoint, handler), endpoint)
    }

    fn route<T: 'static>(
        self,
        right: Right,
        handler: impl Handler<T, HandlerState>,
        endpoint: Endpoint,
    ) -> Routes {
        self.add_guarded(right, method_router(&endpoint, handler), endpoint)
    }

    fn add_guarded(self, right: Right, handler: MethodRouter<HandlerState>, endpoint: Endpoint) -> Routes {
        let roles = [Role::Viewer, Role::Auditor, Role::Operator, Role::Approver, Role::Worker];
        let allowed: Vec<&str> = roles.into_iter().filter(|role| role.may(right)).map(Role::as_str).collect();
        let guarded = handler.layer(from_fn_with_state(right, guard::require));
        self.add(guarded, endpoint.for_roles(&allowed))
    }

    fn add(mut self, handler: MethodRouter<HandlerState>, endpoint: Endpoint) -> Routes {
        self.router = self.router.route(&endpoint.path, handler);
        self.endpoints.push(endpoint);
        self
    }

    fn into_router(self) -> Router<HandlerState> {
        self.router.layer(Extension(Arc::new(openapi::document(self.endpoints))))
    }
}

fn method_router<T: 'static>(
    endpoint: &Endpoint,
    handler: impl Handler<T, HandlerState>,
) -> MethodRouter<HandlerState> {
    if endpoint.method == HttpMethod::Post { post(handler) } else { get(handler) }
}
