//! The web console of the linking service: pages that are rendered on the server, and forms that run the
//! API's commands.
//!
//! A page shows only what the service has already observed, so an open tab sends no request to a cluster. A
//! form goes through [`Gateway`], and so through the routes, roles and evidence of the HTTP API.

#![forbid(unsafe_code)]

mod access;
mod actions;
mod assets;
mod batches;
mod command;
mod estate;
mod family;
mod pages;
mod paths;
mod reviews;
mod sessions;
mod trends;
mod view;
mod visit;

use std::sync::Arc;

use axum::Router;
use axum::middleware::{from_fn, from_fn_with_state};
use axum::response::Redirect;
use towpath_linker::http::methods::{get, post};
use towpath_linker::http::{self, Gateway};
use towpath_linker::service::Service;

pub use command::example_commands;

struct Console {
    gateway: Gateway,
    sessions: sessions::Sessions,
    reviews: reviews::Reviews,
    batches: batches::Batches,
    trends: Arc<trends::Trends>,
    estate: estate::LatestEstate,
    chains: pages::evidence::RecentChains,
}

impl Console {
    fn service(&self) -> &Arc<Service> {
        &self.gateway.service
    }
}

/// The console, for [`http::Api::with_console`].
pub fn console() -> http::Console {
    Box::new(|gateway| {
        let service = &gateway.service;
        router(Arc::new(Console {
            sessions: sessions::Sessions::new(
                service.env().clone(),
                service.config().console.session_ms.get(),
            ),
            reviews: Default::default(),
            batches: Default::default(),
            trends: trends::Trends::start(service),
            estate: Default::default(),
            chains: Default::default(),
            gateway,
        }))
    })
}

fn router(console: Arc<Console>) -> Router {
    let home = || get(async || Redirect::to(paths::ESTATE));
    Router::new()
        .route(paths::ESTATE, get(pages::estate::families))
        .route(paths::MAP, get(pages::estate::maps))
        .route("/console/discovered", get(pages::discovered::page))
        .route(paths::LINK, get(pages::link::page))
        .route("/console/families/{family}", get(pages::family::overview))
        .route("/console/families/{family}/{tab}", get(pages::family::tab))
        .route("/console/groups", get(pages::group::page))
        .route("/console/operations/{id}", get(pages::operation::page))
        .route(paths::TABLES, get(pages::tables::index))
        .route("/console/tables/{table}", get(pages::tables::page))
        .route(paths::BROKERS, get(pages::brokers::page))
        .route(paths::HISTORY, get(pages::history::page))
        .route(paths::EVIDENCE, get(pages::evidence::index))
        .route(paths::ESTATE_REPORT, get(pages::downloads::estate_report))
        .route("/console/evidence/{family}", get(pages::evidence::timeline))
        .route("/console/evidence/{family}/{file}", get(pages::downloads::of_family))
        .route(paths::COMMANDS, post(actions::begin))
        .route("/console/operations/{id}/accept", post(actions::accept))
        .route("/console/operations/{id}/run", post(actions::run))
        .route("/console/operations/{id}/abort", post(actions::abort))
        .route(paths::BATCHES, post(actions::begin_batch))
        .route("/console/batches/{id}", get(pages::batch::page).post(actions::run_batch))
        .route(paths::LOGOUT, post(access::log_out))
        .route("/console/{*unknown}", get(pages::not_found))
        .layer(from_fn_with_state(console.clone(), access::authenticate))
        .route(paths::LOGIN, get(access::login_page).post(access::log_in))
        .route("/console/assets/{file}", get(assets::serve))
        .route("/", home())
        .route("/console/", home())
        .layer(from_fn(access::protect))
        .with_state(console)
}
