//! What the clients of cloud stores send, against mocks. Each test configures static credentials, so no metadata service is contacted.

use std::sync::Arc;

use object_store::path::Path;
use object_store::{Error, ObjectStoreExt, PutMode};
use rustls::{ServerConfig, ServerConnection, StreamOwned};
use towpath_shared_log::{advice, open_store_in};
use towpath_tests::web::{WebServer, exchange};

fn environment(variables: &[(&str, &str)]) -> Vec<(String, String)> {
    variables.iter().map(|(name, value)| (name.to_string(), value.to_string())).collect()
}

/// The mock follows the documentation of the XML API: a write with generation 0 fails with 412 if the object exists.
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
    let put = async |bundle: &str| {
        let variables = [
            ("AWS_ENDPOINT_URL", &url[..]),
            ("AWS_ACCESS_KEY_ID", "a"),
            ("AWS_SECRET_ACCESS_KEY", "b"),
            ("AWS_CA_BUNDLE", bundle),
        ];
        open_store_in("s3://bucket", &environment(&variables))
            .await
            .unwrap()
            .put(&Path::from("a"), "b".into())
            .await
    };
    put(bundle.path().to_str().unwrap()).await.unwrap();
    let untrusted = put("").await.unwrap_err();
    assert!(advice::fix(&untrusted).contains("AWS_CA_BUNDLE"), "{untrusted}");
}
