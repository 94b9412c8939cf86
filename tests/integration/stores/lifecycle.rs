//! `doctor` reports the lifecycle rules of a broker's bucket, without credentials of its own.

use base64::prelude::{BASE64_STANDARD, Engine};
use object_store::aws::{AwsAuthorizer, AwsCredential};
use object_store::client::{HttpClient, HttpRequest};
use openssl::hash::{MessageDigest, hash};
use towpath_api::doctor::CheckResult::{self, Fail, Pass, Warn};
use towpath_env::Env;
use towpath_linker::doctor::examine;
use towpath_tests::daemon::Daemon;
use towpath_tests::folder::Folder;
use towpath_tests::stores::{BUCKET, Store, StoreKind};

use crate::available;

async fn configure(store: &Store, setting: &str, document: String) {
    let variable =
        |name: &str| store.environment().iter().find(|(known, _)| known == name).unwrap().1.clone();
    let checksum = BASE64_STANDARD.encode(hash(MessageDigest::md5(), document.as_bytes()).unwrap());
    let mut request = HttpRequest::new(document.into());
    *request.method_mut() = reqwest::Method::PUT;
    *request.uri_mut() = format!("{}/{BUCKET}?{setting}", variable("AWS_ENDPOINT_URL")).parse().unwrap();
    request.headers_mut().insert("content-md5", checksum.parse().unwrap());
    let credential = AwsCredential {
        key_id: variable("AWS_ACCESS_KEY_ID"),
        secret_key: variable("AWS_SECRET_ACCESS_KEY"),
        token: None,
    };
    AwsAuthorizer::new(&credential, "s3", "us-east-1").try_authorize(&mut request, None).unwrap();
    let response = HttpClient::new(reqwest::Client::new()).execute(request).await.unwrap();
    assert!(response.status().is_success(), "{:?}", response.into_body().bytes().await);
}

fn rule(actions: &str) -> String {
    format!(
        "<LifecycleConfiguration><Rule><ID>old</ID><Status>Enabled</Status><Filter><Prefix>estate/</Prefix></Filter>{actions}</Rule>\
         </LifecycleConfiguration>"
    )
}

#[tokio::test(flavor = "multi_thread")]
async fn doctor_finds_missing_and_destructive_rules_on_minio() {
    if !available(StoreKind::Minio) {
        return;
    }
    let folder = Folder::new("towpath-lifecycle-").unwrap();
    let store = Store::start(StoreKind::Minio, folder.path()).await.unwrap();
    let mut broker =
        Daemon::broker("broker", folder.path(), &["--store", store.url()].map(str::to_owned)).unwrap();
    broker.set_environment(store.environment().to_vec());
    broker.start().await.unwrap();
    let service = serde_json::json!({
        "clusters": { "towpath": { "bootstrap": broker.bootstrap() } },
        "store": format!("file://{}/journal", folder.path().display()),
        "data": folder.path().join("service"),
    });
    let config = folder.path().join("service.yaml");
    std::fs::write(&config, service.to_string()).unwrap();
    let expect = async |result: CheckResult, text: &str| {
        let checks = examine(&config, &[], &Env::real()).await;
        let found: Vec<_> = checks.iter().filter(|check| check.check == "lifecycle").collect();
        assert!(
            matches!(found[..], [check] if check.result == result && check.message.contains(text)),
            "{checks:#?}"
        );
    };
    expect(Pass, "versioning is off").await;
    configure(
        &store,
        "versioning",
        "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>".to_owned(),
    )
    .await;
    expect(Warn, "erased records").await;
    let recommended = "<NoncurrentVersionExpiration><NoncurrentDays>3</NoncurrentDays></NoncurrentVersionExpiration>\
                       <Expiration><ExpiredObjectDeleteMarker>true</ExpiredObjectDeleteMarker></Expiration>";
    configure(&store, "lifecycle", rule(recommended)).await;
    expect(Pass, "expire after 3 d").await;
    configure(&store, "lifecycle", rule("<Expiration><Days>30</Days></Expiration>")).await;
    expect(Fail, "rule \"old\" deletes").await;
}
