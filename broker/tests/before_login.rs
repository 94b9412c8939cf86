//! What clients send before they have logged in, valid or not: the broker answers or disconnects them, lets
//! in nobody without a password, and takes little more memory than they send.

mod memory;

use std::net::SocketAddr;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use kafka_protocol::messages::{
    ApiKey, ApiVersionsRequest, MetadataRequest, RequestHeader, SaslAuthenticateRequest, SaslHandshakeRequest,
};
use kafka_protocol::protocol::{Encodable, Request, StrBytes};
use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::Mutex;
use tokio::time::timeout;
use towpath_broker::config::ListenerConfig;
use towpath_broker::{Broker, BrokerConfig};
use towpath_env::Env;
use towpath_wire::client::{Client, ClientConfig, Mechanism, Protocol, Sasl, Secret, Security};
use towpath_wire::frame::request_header_version;
use towpath_wire::guard::sample;

use self::memory::{LIVE, PEAK};

/// Only one test at a time: the memory of all is counted together.
static ALONE: Mutex<()> = Mutex::const_new(());
/// Nothing here takes as long.
const PATIENCE: Duration = Duration::from_secs(30);
const PASSWORD: &str = "correct horse battery staple";
/// The correlation id of the request that only a client that has logged in gets an answer to.
const FORBIDDEN: i32 = 0x7e57_ab1e;

/// A broker whose only listener wants a login, and whose only user is alice.
async fn broker(folder: &TempDir) -> Broker {
    let listener = ListenerConfig {
        name: "CLIENTS".to_owned(),
        address: "127.0.0.1:0".parse().unwrap(),
        advertised: None,
        protocol: Protocol::SaslPlaintext,
        tls: None,
        mechanisms: Some(vec![Mechanism::Plain, Mechanism::ScramSha256, Mechanism::ScramSha512]),
    };
    let config = BrokerConfig {
        listeners: vec![listener],
        users: [("alice".to_owned(), Secret::Literal(PASSWORD.to_owned()))].into(),
        data: folder.path().to_owned(),
        ..BrokerConfig::default()
    };
    Broker::start(config, Env::real()).await.unwrap()
}

/// Sends all of it, and returns what the broker answers until it closes the connection.
async fn answers(address: SocketAddr, sent: &[u8]) -> Vec<u8> {
    let mut answers = Vec::new();
    let conversation = async {
        let mut socket = TcpStream::connect(address).await.unwrap();
        // Who sends what is no request is disconnected before the rest has arrived.
        let _ = socket.write_all(sent).await;
        let _ = socket.shutdown().await;
        let _ = socket.read_to_end(&mut answers).await;
    };
    timeout(PATIENCE, conversation).await.expect("the broker answers or disconnects");
    answers
}

/// A frame with its length.
fn framed(frame: &[u8]) -> Vec<u8> {
    [&(frame.len() as u32).to_be_bytes(), frame].concat()
}

fn request<R: Request>(correlation_id: i32, version: i16, request: &R) -> Vec<u8> {
    let mut frame = Vec::new();
    let header = RequestHeader::default()
        .with_request_api_key(R::KEY)
        .with_request_api_version(version)
        .with_correlation_id(correlation_id);
    header.encode(&mut frame, R::header_version(version)).unwrap();
    request.encode(&mut frame, version).unwrap();
    frame
}

fn handshake(version: i16, mechanism: &'static str) -> Vec<u8> {
    let mechanism = StrBytes::from_static_str(mechanism);
    request(1, version, &SaslHandshakeRequest::default().with_mechanism(mechanism))
}

fn authenticate(message: Vec<u8>) -> Vec<u8> {
    request(1, 2, &SaslAuthenticateRequest::default().with_auth_bytes(message.into()))
}

/// The frames of one client, some with wrong bytes, and then a request for the cluster's topics.
fn script(random: &mut dyn FnMut() -> u64) -> Vec<u8> {
    const MECHANISMS: [&str; 5] = ["PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512", "GSSAPI", ""];
    const MESSAGES: [&str; 9] = [
        "\0alice\0wrong",
        "alice\0alice\0wrong",
        "\0nobody\0wrong",
        "\0\0\0",
        "",
        "n,,n=alice,r=rOprNGfwEbeRWgbNEkqO",
        "y,a=alice,n=alice,r=x,tokenauth=true",
        "n,,n=no=2Cbody,r=x",
        "c=biws,r=rOprNGfwEbeRWgbNEkqO,p=dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ=",
    ];
    const APIS: [ApiKey; 3] = [ApiKey::ApiVersions, ApiKey::SaslHandshake, ApiKey::SaslAuthenticate];
    let mut sent = Vec::new();
    let mut sends_tokens = false;
    for _ in 0..1 + random() % 6 {
        let message = MESSAGES[random() as usize % MESSAGES.len()].as_bytes().to_vec();
        let mut frame = match random() % 8 {
            0..=2 => {
                let version = (random() % 2) as i16;
                sends_tokens = version == 0;
                handshake(version, MECHANISMS[random() as usize % MECHANISMS.len()])
            }
            3 => {
                let (key, version) = (APIS[random() as usize % APIS.len()] as i16, (random() % 5) as i16);
                let mut frame =
                    [key.to_be_bytes(), version.to_be_bytes(), [0, 0], [0, 1], [0xff; 2]].concat();
                if request_header_version(key, version) == Some(2) {
                    frame.push(0);
                }
                frame.extend(sample::request(key, version, random).unwrap_or_default());
                frame
            }
            _ if sends_tokens => message,
            _ => authenticate(message),
        };
        for _ in 0..(random() % 6).saturating_sub(2) {
            let at = random() as usize % (frame.len() + 1);
            match frame.get_mut(at) {
                Some(byte) => *byte = random() as u8,
                None => frame.push(random() as u8),
            }
        }
        sent.extend(framed(&frame));
    }
    sent.extend(framed(&request(FORBIDDEN, 9, &MetadataRequest::default().with_topics(None))));
    sent
}

/// The correlation ids of all answers; those to bare SASL messages have none, and stand for themselves.
fn correlation_ids(mut answers: &[u8]) -> Vec<i32> {
    let mut ids = Vec::new();
    while let Some((size, rest)) = answers.split_first_chunk() {
        ids.extend(rest.first_chunk().map(|id| i32::from_be_bytes(*id)));
        answers = rest.get(u32::from_be_bytes(*size) as usize..).unwrap_or_default();
    }
    ids
}

#[tokio::test]
async fn no_message_gets_a_client_in_but_the_password() {
    const CLIENTS: u64 = 400;
    let _alone = ALONE.lock().await;
    let folder = tempfile::tempdir().unwrap();
    let broker = broker(&folder).await;
    let address = broker.address();
    let clients = (0..CLIENTS).map(|seed| async move {
        let mut state = seed;
        let sent = script(&mut || {
            state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
            state >> 33
        });
        let answers = answers(address, &sent).await;
        assert!(!correlation_ids(&answers).contains(&FORBIDDEN), "client {seed}: {answers:?}");
        !answers.is_empty()
    });
    let answered = join_all(clients).await.into_iter().filter(|answered| *answered).count();
    assert!(answered > CLIENTS as usize / 4, "{answered} clients: most scripts fail at once");

    let password = Secret::Literal(PASSWORD.to_owned());
    let sasl = Sasl::new(Mechanism::ScramSha512, "alice", password);
    let security = Security { protocol: Protocol::SaslPlaintext, sasl: Some(sasl), tls: None };
    let config = ClientConfig::new(&address.to_string(), security).with_request_timeout(PATIENCE);
    Client::connect(config, Env::real()).await.unwrap();
    broker.stop().await;
}

#[tokio::test]
async fn who_has_not_logged_in_takes_little_more_memory_than_it_sends() {
    /// A frame before the login may have 512 KiB.
    const BYTES: usize = 500_000;
    const CLIENTS_OF_EACH: usize = 8;
    let _alone = ALONE.lock().await;
    // Each takes four bytes in the frame, and many times that when decoded.
    let tags = || (1 << 14..).take(BYTES / 4).map(|tag| (tag, Bytes::new())).collect();
    let scripts = [
        framed(&request(1, 3, &ApiVersionsRequest::default().with_unknown_tagged_fields(tags()))),
        [
            framed(&handshake(1, "SCRAM-SHA-256")),
            framed(&request(1, 2, &SaslAuthenticateRequest::default().with_unknown_tagged_fields(tags()))),
        ]
        .concat(),
        [
            framed(&handshake(1, "SCRAM-SHA-256")),
            framed(&authenticate(format!("n,,n=alice,r={}", "x".repeat(BYTES)).into())),
        ]
        .concat(),
        [
            framed(&handshake(1, "PLAIN")),
            framed(&authenticate(format!("\0alice\0{}", "x".repeat(BYTES)).into())),
        ]
        .concat(),
        [framed(&handshake(0, "PLAIN")), framed(&vec![0; BYTES])].concat(),
    ];
    let folder = tempfile::tempdir().unwrap();
    let broker = broker(&folder).await;
    let address = broker.address();
    let before = LIVE.load(Relaxed);
    PEAK.store(before, Relaxed);
    let clients = scripts.iter().cycle().take(CLIENTS_OF_EACH * scripts.len());
    join_all(clients.map(|sent| answers(address, sent))).await;
    let (taken, sent) = (PEAK.load(Relaxed) - before, CLIENTS_OF_EACH * scripts.len() * BYTES);
    assert!(taken < 3 * sent, "{taken} bytes of memory for {sent} that were sent");
    broker.stop().await;
}
