//! The API for pages in the same process. Their requests pass the same routes, roles and limits as those of
//! the CLI.

use std::sync::Arc;

use axum::Router;
use axum::body::{Body, to_bytes};
use axum::http::request::Parts;
use axum::http::{Request, header};
use axum::middleware::Next;
use axum::response::Response;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tower::ServiceExt;
use towpath_api::{ErrorDocument, Problem};

use super::guard::{Caller, Guard, Right, refuse_other_hosts};
use super::limits::Limiter;
use crate::service::Service;

/// What the console gets from the API.
#[derive(Clone)]
pub struct Gateway {
    pub service: Arc<Service>,
    /// The API's routes behind their role checks, without the authentication by bearer token.
    pub(super) routes: Router,
    pub(super) guard: Arc<Guard>,
    pub(super) limiter: Arc<Limiter>,
}

impl Gateway {
    /// The holder of a configured token that may read the status.
    pub fn holder_of(&self, token: &str) -> Option<Caller> {
        self.guard.holder_of(token).filter(|caller| caller.may(Right::Read))
    }

    /// The caller of a service without tokens, which serves only its own host; `None` if the service has
    /// tokens.
    ///
    /// # Errors
    /// The request names another host, as after DNS rebinding, or comes from another user of this machine.
    pub async fn local_caller(&self, request: &Parts) -> Result<Option<Caller>, Problem> {
        if self.guard.has_tokens() {
            return Ok(None);
        }
        refuse_other_hosts(&request.headers)?;
        self.guard.check_user(request.extensions.get()).await?;
        Ok(Some(Caller::Unauthenticated))
    }

    /// Serves the request of an authenticated caller, within the API's limit of concurrent requests.
    pub async fn serve(&self, request: Request<Body>, next: Next) -> Response {
        self.limiter.serve(request, next).await
    }

    /// `path` must be percent-encoded.
    ///
    /// # Errors
    /// The API's error document.
    pub async fn get<T: DeserializeOwned>(&self, caller: &Caller, path: &str) -> Result<T, Problem> {
        self.send(caller, Request::get(path).body(Body::empty()).map_err(bug)?).await
    }

    /// # Errors
    /// As [`Gateway::get`].
    pub async fn post<T: DeserializeOwned>(
        &self,
        caller: &Caller,
        path: &str,
        body: &impl Serialize,
    ) -> Result<T, Problem> {
        let request = Request::post(path).header(header::CONTENT_TYPE, "application/json");
        self.send(caller, request.body(serde_json::to_vec(body).map_err(bug)?.into()).map_err(bug)?).await
    }

    async fn send<T: DeserializeOwned>(
        &self,
        caller: &Caller,
        mut request: Request<Body>,
    ) -> Result<T, Problem> {
        request.extensions_mut().insert(caller.clone());
        let Ok(response) = self.routes.clone().oneshot(request).await;
        let is_success = response.status().is_success();
        let body = to_bytes(response.into_body(), usize::MAX).await.map_err(bug)?;
        if is_success {
            serde_json::from_slice(&body).map_err(bug)
        } else {
            Err(serde_json::from_slice::<ErrorDocument>(&body).map_err(bug)?.error)
        }
    }
}

fn bug(error: impl std::fmt::Display) -> Problem {
    Problem { kind: "bug".into(), message: format!("cannot call the API: {error}"), fix: None }
}
