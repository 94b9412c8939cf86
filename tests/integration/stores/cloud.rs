//! What the clients of cloud stores send, against mocks. Each test configures static credentials or the
//! address of a mock that issues them, so no metadata service is contacted.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use object_store::path::Path;
use object_store::{Error, ObjectStoreExt, PutMode, PutOptions};
use rustls::{ServerConfig, ServerConnection, StreamOwned};
use towpath_shared_log::write_pace::{PIECE_BYTES_MAX, WritePace};
use towpath_shared_log::{Lifecycle, advice, check_lifecycle_in, open_store_in};
use towpath_tests::wait;
use towpath_tests::web::{WebServer, exchange};

fn environment(variables: &[(&str, &str)]) -> Vec<(String, String)> {
    variables.iter().map(|(name, value)| (name.to_string(), value.to_string())).collect()
}

/// The mock follows the documentation of the XML API: a write with generation 0 fails with 412 if the object
/// exists.
#[tokio::test]
async fn a_put_if_absent_on_google_cloud_storage_is_conditional() {
    let mut exists = false;
    let google = WebServer::start(move |request| match request.starts_with("PUT /bucket/estate%2Fslot ") {
        true if std::mem::replace(&mut exists, true)
            && request.contains("x-goog-if-generation-match: 0\r\n") =>
        {
            (412, String::new())
        }
        true => (200, String::new()),
        false => (400, request.to_owned()),
    })
    .unwrap();
    let account = r#"{"private_key": "", "private_key_id": "", "client_email": "", "disable_oauth": true}"#;
    let url = format!("http://{}", google.address);
    let environment = environment(&[("GOOGLE_BASE_URL", &url), ("GOOGLE_SERVICE_ACCOUNT_KEY", account)]);
    let (store, slot) =
        (open_store_in("gs://bucket/estate", &environment).await.unwrap(), Path::from("slot"));
    store.put_opts(&slot, "one".into(), PutMode::Create.into()).await.unwrap();
    let again = store.put_opts(&slot, "two".into(), PutMode::Create.into()).await;
    assert!(matches!(again, Err(Error::AlreadyExists { .. })), "{again:?}");
}

#[tokio::test]
async fn a_private_authority_is_trusted_through_aws_ca_bundle() {
    let own = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
    let bundle = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(bundle.path(), own.cert.pem()).unwrap();
    let tls = ServerConfig::builder_with_provider(rustls::crypto::ring::default_provider().into());
    let tls = tls.with_safe_default_protocol_versions().unwrap().with_no_client_auth();
    let key = own.signing_key.serialize_der().try_into().unwrap();
    let tls = Arc::new(tls.with_single_cert(vec![own.cert.der().clone()], key).unwrap());
    let s3 = WebServer::start_with(move |stream| {
        exchange(StreamOwned::new(ServerConnection::new(tls.clone()).unwrap(), stream), |_| {
            (200, String::new())
        })
    })
    .unwrap();
    let url = format!("https://{}", s3.address);
    let put = async |bundle: &str, size_bytes: usize| {
        let variables = [
            ("AWS_ENDPOINT_URL", &url[..]),
            ("AWS_ACCESS_KEY_ID", "a"),
            ("AWS_SECRET_ACCESS_KEY", "b"),
            ("AWS_CA_BUNDLE", bundle),
        ];
        let store = open_store_in("s3://bucket", &environment(&variables)).await.unwrap();
        let mut options = PutOptions::default();
        options.extensions.insert(WritePace::default());
        store.put_opts(&Path::from("a"), vec![b'b'; size_bytes].into(), options).await
    };
    // A paced upload has its own HTTP client.
    for size_bytes in [1, PIECE_BYTES_MAX + 1] {
        put(bundle.path().to_str().unwrap(), size_bytes).await.unwrap();
        let untrusted = put("", size_bytes).await.unwrap_err();
        assert!(advice::fix(&untrusted).contains("AWS_CA_BUNDLE"), "{untrusted}");
    }
}

#[tokio::test]
async fn requests_continue_while_the_issuer_of_credentials_fails() {
    let calls = Arc::new(AtomicU32::new(0));
    let counted = calls.clone();
    // The first credential is due for a refresh at once, and that refresh fails.
    let issuer = WebServer::start(move |_| {
        let (key, year) = match counted.fetch_add(1, Ordering::SeqCst) {
            0 => ("first", 2000),
            1 => return (403, String::new()),
            _ => ("second", 2100),
        };
        let expiration = format!("{year}-01-01T00:00:00Z");
        let issued = serde_json::json!({ "AccessKeyId": key, "SecretAccessKey": "s", "Token": "t", "Expiration": expiration });
        (200, issued.to_string())
    })
    .unwrap();
    let s3 = WebServer::start(|request| (200, request.contains("Credential=second/").to_string())).unwrap();
    let token = tempfile::NamedTempFile::new().unwrap();
    let issuer_url = format!("http://{}", issuer.address);
    let environment = environment(&[
        ("AWS_ENDPOINT_URL", &format!("http://{}", s3.address)),
        ("AWS_METADATA_ENDPOINT", &issuer_url),
        ("AWS_CONTAINER_CREDENTIALS_FULL_URI", &issuer_url),
        ("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE", token.path().to_str().unwrap()),
    ]);
    let store = open_store_in("s3://bucket", &environment).await.unwrap();
    wait::until("the second credential", Duration::from_secs(30), async || {
        let is_second = store.get(&Path::from("a")).await.unwrap().bytes().await.unwrap() == "true";
        Ok(is_second.then_some(()))
    })
    .await
    .unwrap();
    assert_eq!(calls.load(Ordering::SeqCst), 3);
}

#[tokio::test]
async fn lifecycle_rules_on_google_cloud_storage_are_unknown_without_the_permission() {
    const RULES: &str = "<LifecycleConfiguration><Rule><Action><Delete/></Action><Condition><Age>9</Age></Condition></Rule>\
                         </LifecycleConfiguration>";
    let google = WebServer::start(|request| match request {
        _ if request.contains("list-type=2") => (200, "<ListBucketResult/>".to_owned()),
        _ if request.starts_with("GET /allowed?lifecycle ") => (200, RULES.to_owned()),
        _ => (403, String::new()),
    })
    .unwrap();
    let account = r#"{"private_key": "", "private_key_id": "", "client_email": "", "disable_oauth": true}"#;
    let url = format!("http://{}", google.address);
    let environment = environment(&[("GOOGLE_BASE_URL", &url), ("GOOGLE_SERVICE_ACCOUNT_KEY", account)]);
    let found = check_lifecycle_in("gs://allowed/estate", &environment).await.unwrap();
    assert!(matches!(found, Lifecycle::Destructive { .. }), "{found:?}");
    let found = check_lifecycle_in("gs://denied/estate", &environment).await.unwrap();
    assert!(
        matches!(&found, Lifecycle::Unknown { fix, .. } if fix.contains("storage.buckets.get")),
        "{found:?}"
    );
}
