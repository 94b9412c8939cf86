//! Requests of clients at addresses of their own, and what the answers say about rights.

use std::fmt::Debug;
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use bytes::{Buf, BufMut, Bytes, BytesMut};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::{RequestHeader, SaslAuthenticateRequest, SaslHandshakeRequest};
use kafka_protocol::protocol::{Decodable, Encodable, HeaderVersion, Request, StrBytes};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpSocket, TcpStream};
use towpath_wire::versions::range;

/// An answer that takes longer is missing.
const PATIENCE: Duration = Duration::from_secs(60);

/// One client's connection.
pub struct Connection {
    socket: TcpStream,
}

impl Connection {
    /// Connects from one of this machine's addresses, and logs in by PLAIN if there are a name and a
    /// password.
    pub async fn open(
        from: Ipv4Addr,
        to: SocketAddr,
        login: Option<(&'static str, &'static str)>,
    ) -> Result<Connection> {
        let socket = TcpSocket::new_v4()?;
        socket.bind((from, 0).into())?;
        let mut connection = Connection { socket: socket.connect(to).await? };
        if let Some((name, password)) = login {
            let handshake =
                SaslHandshakeRequest::default().with_mechanism(StrBytes::from_static_str("PLAIN"));
            let offered = connection.call(1, &handshake).await?;
            ensure!(offered.error_code == 0, "{offered:?}");
            let message = format!("\0{name}\0{password}").into_bytes();
            let proof = SaslAuthenticateRequest::default().with_auth_bytes(message.into());
            let accepted = connection.call(1, &proof).await?;
            ensure!(accepted.error_code == 0, "{accepted:?}");
        }
        Ok(connection)
    }

    /// Sends a request and reads its response.
    pub async fn call<R: Request>(&mut self, version: i16, request: &R) -> Result<R::Response> {
        decode::<R>(self.exchange(&frame(version, request)?).await?, version)
    }

    /// What the answer says about rights.
    pub async fn ask(&mut self, question: &Question) -> Result<String> {
        let answer = self.exchange(&question.frame).await.with_context(|| question.what.clone())?;
        Ok(about_rights(&(question.read)(answer, question.version)?))
    }

    async fn exchange(&mut self, frame: &[u8]) -> Result<Bytes> {
        let exchange = async {
            self.socket.write_all(frame).await?;
            let mut answer = vec![0; self.socket.read_u32().await? as usize];
            self.socket.read_exact(&mut answer).await?;
            Ok::<_, std::io::Error>(Bytes::from(answer))
        };
        Ok(tokio::time::timeout(PATIENCE, exchange).await??)
    }
}

/// A request that many clients send.
pub struct Question {
    /// Its API, and what it names.
    pub what: String,
    version: i16,
    frame: BytesMut,
    read: fn(Bytes, i16) -> Result<String>,
}

impl Question {
    /// In the highest version that Towpath supports.
    pub fn new<R: Request>(about: &str, request: &R) -> Question
    where
        R::Response: Debug,
    {
        Question::of_version(range(R::KEY).unwrap().1, about, request)
    }

    /// In a version of its own.
    pub fn of_version<R: Request>(version: i16, about: &str, request: &R) -> Question
    where
        R::Response: Debug,
    {
        let api = std::any::type_name::<R>().rsplit("::").next().unwrap_or_default();
        Question {
            what: format!("{} {about}", api.trim_end_matches("Request")),
            version,
            frame: frame(version, request).unwrap(),
            read: |answer, version| Ok(format!("{:?}", decode::<R>(answer, version)?)),
        }
    }
}

fn frame<R: Request>(version: i16, request: &R) -> Result<BytesMut> {
    let mut frame = BytesMut::from(&[0; 4][..]);
    let header = RequestHeader::default().with_request_api_key(R::KEY).with_request_api_version(version);
    header.encode(&mut frame, R::header_version(version))?;
    request.encode(&mut frame, version)?;
    let size = frame.len() as u32 - 4;
    (&mut frame[..4]).put_u32(size);
    Ok(frame)
}

fn decode<R: Request>(mut answer: Bytes, version: i16) -> Result<R::Response> {
    let head = if R::Response::header_version(version) >= 1 { 5 } else { 4 };
    ensure!(answer.len() >= head, "an answer without a header");
    answer.advance(head);
    R::Response::decode(&mut answer, version)
}

/// The refusal that a code stands for; empty: it is none.
pub fn refusal(code: i16) -> String {
    use ResponseError::*;
    let refusals = [
        TopicAuthorizationFailed,
        GroupAuthorizationFailed,
        ClusterAuthorizationFailed,
        TransactionalIdAuthorizationFailed,
    ];
    refusals.iter().find(|error| error.code() == code).map(ToString::to_string).unwrap_or_default()
}

/// Of a response as `Debug` prints it: refusals, operations and names of ours, wherever they are. Clusters
/// differ in the rest, as in the order of a list.
fn about_rights(response: &str) -> String {
    let mut told: Vec<String> = Vec::new();
    for field in response.split(['{', '}', ',']) {
        let (name, value) = field.trim().split_once(": ").unwrap_or_default();
        let is_name = value.contains("\"api.") && !name.ends_with("message");
        if name.ends_with("error_code") {
            told.extend(value.parse().ok().map(refusal).filter(|refusal| !refusal.is_empty()));
        } else if is_name || name.ends_with("authorized_operations") {
            told.push(value.to_owned());
        }
    }
    told.sort_unstable();
    told.join(" ")
}
