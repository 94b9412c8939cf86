//! The addresses on which a broker listens.

use std::net::SocketAddr;
use std::sync::Arc;

use tokio::net::{TcpListener, TcpSocket};
use towpath_env::{Env, Problem};

use super::advertised::advertised;
use crate::client::Endpoint;
use crate::config::ListenerConfig;
use crate::security::{PrincipalMapping, ServerTls};

const BACKLOG: u32 = 1_024;

/// A broker of a cluster refuses connections until it has recovered, so that clients and other brokers do not
/// wait for it. The clients of a single broker have no alternative, and wait in the backlog.
pub(super) struct Socket {
    pub address: SocketAddr,
    state: State,
}

enum State {
    /// The listener has been handed out or closed.
    Released,
    Bound(TcpSocket),
    Listening(TcpListener),
}

impl Socket {
    pub fn bind(address: SocketAddr) -> Result<Socket, Problem> {
        let socket = bind(address)?;
        let address = socket.local_addr().map_err(|error| unusable(address, &error))?;
        Ok(Socket { address, state: State::Bound(socket) })
    }

    /// Binds the address again after its listener was closed.
    pub fn reserve(&mut self) -> Result<(), Problem> {
        if matches!(self.state, State::Released) {
            self.state = State::Bound(bind(self.address)?);
        }
        Ok(())
    }

    pub fn queue_connections(&mut self) -> Result<(), Problem> {
        self.state = State::Listening(self.listen()?);
        Ok(())
    }

    pub fn listen(&mut self) -> Result<TcpListener, Problem> {
        let socket = match std::mem::replace(&mut self.state, State::Released) {
            State::Listening(listener) => return Ok(listener),
            State::Bound(socket) => socket,
            State::Released => bind(self.address)?,
        };
        socket.listen(BACKLOG).map_err(|error| unusable(self.address, &error))
    }

    pub fn close(&mut self) {
        self.state = State::Released;
    }
}

/// Reads a listener's certificates and binds its address.
pub(super) async fn open_endpoint(
    config: ListenerConfig,
    mapping: &Arc<PrincipalMapping>,
    env: &Env,
) -> Result<(Socket, Endpoint), Problem> {
    let mechanisms = config.mechanisms();
    let ListenerConfig { name, address, advertised: configured, protocol, tls, .. } = config;
    // A login names the user by itself: then a certificate only has to be valid.
    let mapping = if protocol.is_sasl() { Arc::default() } else { Arc::clone(mapping) };
    let open = |files| ServerTls::open(files, mapping);
    let tls = tls.map(open).transpose().map_err(|problem| problem.within(format!("listener {name:?}")))?;
    let socket = Socket::bind(address)?;
    let address = socket.address;
    let advertised = advertised(&configured, address, env).await;
    Ok((socket, Endpoint { name, protocol, address, advertised, mechanisms, tls }))
}

fn bind(address: SocketAddr) -> Result<TcpSocket, Problem> {
    let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() };
    let bound = socket.and_then(|socket| {
        socket.set_reuseaddr(true)?;
        socket.bind(address)?;
        Ok(socket)
    });
    bound.map_err(|error| unusable(address, &error))
}

fn unusable(address: SocketAddr, error: &std::io::Error) -> Problem {
    let message = format!("cannot listen on {address}: {error}");
    Problem::new(message, "free the port or choose another with --listen or --http")
}
