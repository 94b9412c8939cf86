//! Axum's `get` and `post` for routers with many routes. Axum compiles a stack of services for each type of
//! handler, so these functions first give all handlers the same type.

use std::sync::Arc;

use axum::extract::Request;
use axum::handler::Handler;
use axum::response::Response;
use axum::routing::{MethodFilter, MethodRouter, on};
use futures::FutureExt;
use futures::future::BoxFuture;

pub fn get<T, S: Clone + Send + Sync + 'static>(handler: impl Handler<T, S>) -> MethodRouter<S> {
    on(MethodFilter::GET, BoxedHandler::new(handler))
}

pub fn post<T, S: Clone + Send + Sync + 'static>(handler: impl Handler<T, S>) -> MethodRouter<S> {
    on(MethodFilter::POST, BoxedHandler::new(handler))
}

type ResponseFuture = BoxFuture<'static, Response>;

#[derive(Clone)]
struct BoxedHandler<S>(Arc<dyn Fn(Request, S) -> ResponseFuture + Send + Sync>);

impl<S> BoxedHandler<S> {
    fn new<T>(handler: impl Handler<T, S>) -> Self {
        BoxedHandler(Arc::new(move |request, state| handler.clone().call(request, state).boxed()))
    }
}

impl<S: Clone + 'static> Handler<(), S> for BoxedHandler<S> {
    type Future = ResponseFuture;

    fn call(self, request: Request, state: S) -> ResponseFuture {
        (self.0)(request, state)
    }
}
