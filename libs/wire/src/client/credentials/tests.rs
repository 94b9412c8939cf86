use std::sync::Arc;

use parking_lot::Mutex;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;

use super::*;

/// An HTTP server on loopback that responds with a status and a body. It ends with the test's runtime.
struct HttpMock {
    url: String,
    requests: Arc<Mutex<Vec<String>>>,
}

impl HttpMock {
    async fn start(respond: fn(&str) -> (u16, String)) -> HttpMock {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mock =
            HttpMock { url: format!("http://{}", listener.local_addr().unwrap()), requests: Arc::default() };
        let requests = mock.requests.clone();
        tokio::spawn(async move {
            while let Ok((mut stream, _)) = listener.accept().await {
                let mut request = String::new();
                while !request.ends_with("\r\n\r\n") {
                    request.push(stream.read_u8().await.unwrap().into());
                }
                let length =
                    request.lines().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
                for _ in 0..length.unwrap_or(0) {
                    request.push(stream.read_u8().await.unwrap().into());
                }
                let (status, body) = respond(&request);
                requests.lock().push(request);
                let head =
                    format!("HTTP/1.1 {status} X\r\nconnection: close\r\ncontent-length: {}", body.len());
                stream.write_all(format!("{head}\r\n\r\n{body}").as_bytes()).await.unwrap();
            }
        });
        mock
    }
}

fn client(token_endpoint: String) -> Sasl {
    let (client_secret, scope) = (Secret::Literal("hunter2".into()), Some("api://kafka read".into()));
    Credentials::Oauth(
        OauthClient {
            token_endpoint,
            client_id: "link".into(),
            client_secret,
            scope,
            audience: None,
            ca: None,
            ca_password: None,
        }
        .into(),
    )
    .into()
}

#[tokio::test]
async fn connections_that_open_together_share_one_token() {
    // The claims are {"sub":"svc"}.
    let issuer = HttpMock::start(|_| {
        (200, r#"{"access_token":"e30.eyJzdWIiOiJzdmMifQ.x","expires_in":"600"}"#.into())
    })
    .await;
    let (sasl, env) = (client(format!("{}/token", issuer.url)), Env::real());
    let other = sasl.clone();
    let (first, second) = tokio::join!(sasl.access_token("a:1", &env), other.access_token("b:1", &env));
    assert!(first.unwrap() == second.unwrap());
    assert_eq!(sasl.principal_name(), "svc");
    assert!(!format!("{sasl:?}").contains("e30"));
    let requests = issuer.requests.lock();
    assert_eq!(requests.len(), 1);
    assert!(requests[0].contains("authorization: Basic bGluazpodW50ZXIy\r\n"), "{requests:?}");
    assert!(
        requests[0].ends_with("grant_type=client_credentials&scope=api%3A%2F%2Fkafka+read"),
        "{requests:?}"
    );
}

#[tokio::test]
async fn an_outage_of_the_issuer_is_retriable_and_a_rejection_is_not() {
    let issuer = HttpMock::start(|request| {
        if request.contains("/busy") {
            (503, String::new())
        } else {
            (401, r#"{"error":"invalid_client","error_description":"hunter2 is wrong"}"#.into())
        }
    })
    .await;
    let fail = async |path: &str| {
        client(format!("{}{path}", issuer.url)).access_token("a:1", &Env::real()).await.err().unwrap()
    };
    assert!(fail("/busy").await.is_retriable());
    let rejected = fail("/token?key=hunter2").await;
    let text = rejected.to_string();
    assert!(
        !rejected.is_retriable() && text.contains("invalid_client") && !text.contains("hunter2"),
        "{text}"
    );
}

#[test]
fn each_mechanism_has_its_own_credentials() {
    let read = |text: &str| serde_json::from_str::<Sasl>(text);
    for text in [
        r#"{"mechanism":"PLAIN","username":"link","password":"env:PW"}"#,
        r#"{"mechanism":"OAUTHBEARER","token":"file:/run/token"}"#,
        r#"{"mechanism":"OAUTHBEARER","username":"link","token":"env:TOKEN"}"#,
        r#"{"mechanism":"OAUTHBEARER","oauth":{"token_endpoint":"https://a/t","client_id":"c","client_secret":"env:S"},"extensions":{"a":"b"}}"#,
        r#"{"mechanism":"AWS_MSK_IAM","aws":{"profile":"msk"}}"#,
        r#"{"mechanism":"GSSAPI","kerberos":{"principal":"link@CORP","keytab":"/etc/k"}}"#,
    ] {
        assert_eq!(serde_json::to_string(&read(text).unwrap()).unwrap(), text);
    }
    for (wrong, wanted) in [
        (r#"{"mechanism": "PLAIN", "username": "link", "token": "env:T"}"#, "PLAIN, username, password"),
        (r#"{"mechanism": "PLAIN", "password": "env:PW"}"#, "PLAIN, username, password"),
        (r#"{"mechanism": "OAUTHBEARER", "username": "a", "password": "env:PW"}"#, "OAUTHBEARER, token"),
        (r#"{"mechanism": "OAUTHBEARER", "password": "env:PW", "token": "env:T"}"#, "OAUTHBEARER, token"),
        (r#"{"mechanism": "GSSAPI", "extensions": {"a": "b"}}"#, "GSSAPI, kerberos"),
    ] {
        let refused = read(wrong).unwrap_err().to_string();
        assert!(refused.contains(wanted), "{refused}");
    }
    for extensions in [r#"{"auth":"x"}"#, r#"{"a_b":"x"}"#, r#"{"a":"x\u0001b=y"}"#] {
        let sasl =
            read(&format!(r#"{{"mechanism":"OAUTHBEARER","token":"env:T","extensions":{extensions}}}"#));
        assert!(sasl.unwrap().validate().is_err(), "{extensions}");
    }
}

#[test]
fn a_keytab_needs_a_principal_and_must_be_readable() {
    let login = Kerberos { keytab: Some("/no/such/keytab".into()), ..Kerberos::default() };
    let error = Sasl::from(Credentials::Kerberos(login.clone().into())).validate().unwrap_err();
    assert!(error.to_string().contains("without a principal"), "{error}");
    let login = Kerberos { principal: Some("link@CORP".into()), ..login };
    for error in [login.ensure_ticket().err(), login.context("localhost").err()] {
        assert!(error.unwrap().to_string().contains("/no/such/keytab cannot be read"));
    }
}

#[test]
fn neither_the_client_secret_nor_the_user_and_query_of_the_endpoint_are_shown() {
    let url = "https://ann:pencil@idp/token?key=pencil";
    let sasl = client(url.to_owned());
    let redacted =
        Redactor::new(Some(&sasl)).redact(&format!("ssl://a:1/1: no token from {url} for hunter2"));
    assert_eq!(redacted, "ssl://a:1/1: no token from https://...@idp/token?... for ...");
    let written =
        crate::client::Security { sasl: Some(sasl), ..Default::default() }.java_properties().join("\n");
    assert!(written.contains("idp/token") && !written.contains("pencil"), "{written}");
}
