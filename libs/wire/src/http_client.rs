//! The settings that all of Towpath's HTTP clients share. Only `object_store` builds its own clients.

use reqwest::{Client, ClientBuilder, redirect};
use url::{Host, Url};

/// A client that follows no redirect, because a redirect would send credentials to another server.
pub(crate) fn builder() -> ClientBuilder {
    // A client cannot be built without a TLS provider. A second installation is rejected and harmless.
    let _ = rustls::crypto::ring::default_provider().install_default();
    Client::builder().redirect(redirect::Policy::none())
}

/// Whether `url` names this machine.
pub fn is_loopback(url: &Url) -> bool {
    match url.host() {
        Some(Host::Domain(name)) => name == "localhost",
        Some(Host::Ipv4(address)) => address.is_loopback(),
        Some(Host::Ipv6(address)) => address.is_loopback(),
        None => false,
    }
}

/// A client for the server at `url`. It follows no redirect, and uses no proxy for a server on this machine.
pub fn builder_for(url: &Url) -> ClientBuilder {
    let mut builder = builder();
    if is_loopback(url) {
        builder = builder.no_proxy();
    }
    if url.scheme() == "http" {
        // A minimal image has no trust store, and loading it would fail.
        builder = builder.tls_certs_only([]);
    }
    builder
}
