//! Serves HTTP, or HTTPS with a certificate that is renewed without a restart. Bounds the connections and the time until a
//! request's head is complete. The broker's pages and the linking service's API are routers that others make; this crate
//! knows nothing of what they answer. The broker's listeners renew their certificates by [`Certificate`] too.
#![forbid(unsafe_code)]

mod certificate;
mod server;

pub use certificate::{Certificate, PemFile, PemFiles, TlsFiles, server_config};
pub use server::{Bounds, Counters, Server};
