//! Serves HTTP, or HTTPS with a certificate that is renewed without a restart. Limits the number of
//! connections and the time to receive a request's headers. The routers of the broker's pages and of the
//! linking service's API are built elsewhere. The broker's listeners renew their certificates with
//! [`Certificate`] too.
#![forbid(unsafe_code)]

mod certificate;
mod local_user;
mod peers;
mod server;

pub use certificate::{Certificate, PemFile, PemFiles, TlsFiles, server_config};
pub use peers::Peer;
pub use server::{Bounds, Counters, Server, upgraded};
