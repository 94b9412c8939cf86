//! An issuer of credentials for tests.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpListener;
use std::sync::Arc;

use parking_lot::Mutex;

/// An HTTP server on loopback that responds with a status and a body, until the process ends.
pub struct HttpMock {
    pub url: String,
    pub requests: Arc<Mutex<Vec<String>>>,
}

impl HttpMock {
    pub fn start(respond: fn(&str) -> (u16, String)) -> HttpMock {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let mock =
            HttpMock { url: format!("http://{}", listener.local_addr().unwrap()), requests: Arc::default() };
        let requests = Arc::clone(&mock.requests);
        std::thread::spawn(move || {
            for mut stream in listener.incoming().flatten().map(BufReader::new) {
                let mut request = String::new();
                while stream.read_line(&mut request).unwrap() > "\r\n".len() {}
                let length =
                    request.lines().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
                stream.by_ref().take(length.unwrap_or(0)).read_to_string(&mut request).unwrap();
                let (status, body) = respond(&request);
                requests.lock().push(request);
                write!(stream.get_mut(), "HTTP/1.0 {status} X\r\n\r\n{body}").unwrap();
            }
        });
        mock
    }
}
