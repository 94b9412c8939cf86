//! A small HTTP server on loopback that stands in for an outside service: a token issuer, a proxy, a store.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// Handles one connection at a time, until it is dropped.
pub struct WebServer {
    pub address: SocketAddr,
    is_stopped: Arc<AtomicBool>,
}

impl WebServer {
    /// `respond` gets each request as text, and returns a status and a body.
    ///
    /// # Errors
    /// No port is free.
    pub fn start(mut respond: impl FnMut(&str) -> (u16, String) + Send + 'static) -> io::Result<WebServer> {
        WebServer::start_with(move |stream| exchange(stream, &mut respond))
    }

    /// As [`WebServer::start`], for a caller that wraps each connection before [`exchange`].
    ///
    /// # Errors
    /// No port is free.
    pub fn start_with(
        mut handle: impl FnMut(TcpStream) -> io::Result<()> + Send + 'static,
    ) -> io::Result<WebServer> {
        let listener = TcpListener::bind("127.0.0.1:0")?;
        let server = WebServer { address: listener.local_addr()?, is_stopped: Arc::default() };
        let is_stopped = server.is_stopped.clone();
        std::thread::spawn(move || {
            for stream in listener.incoming().flatten().take_while(|_| !is_stopped.load(Ordering::SeqCst)) {
                // The client reports a failed exchange.
                let _ = handle(stream);
            }
        });
        Ok(server)
    }
}

impl Drop for WebServer {
    fn drop(&mut self) {
        self.is_stopped.store(true, Ordering::SeqCst);
        // Wakes the thread.
        let _ = TcpStream::connect(self.address);
    }
}

/// Reads one request and writes its response.
///
/// # Errors
/// Those of the stream.
pub fn exchange(stream: impl Read + Write, respond: impl FnOnce(&str) -> (u16, String)) -> io::Result<()> {
    let (mut stream, mut request) = (BufReader::new(stream), String::new());
    while !request.ends_with("\r\n\r\n") {
        if stream.read_line(&mut request)? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
    }
    let length =
        request.to_lowercase().lines().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
    stream.by_ref().take(length.unwrap_or(0)).read_to_string(&mut request)?;
    let (status, body) = respond(&request);
    let head = format!(
        "HTTP/1.1 {status} X\r\nconnection: close\r\ncontent-type: application/json\r\netag: \"1\"\r\ncontent-length: {}",
        body.len()
    );
    stream.get_mut().write_all(format!("{head}\r\n\r\n{body}").as_bytes())?;
    stream.get_mut().flush()
}
