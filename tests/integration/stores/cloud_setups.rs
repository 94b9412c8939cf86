//! The commands in the ordinary setups of AWS and Google Cloud. Each process has mocks as its metadata services.

use std::process::Command;
use std::time::Duration;

use serde_json::{Value, json};
use towpath_tests::clients::built;
use towpath_tests::daemon::Daemon;
use towpath_tests::folder::Folder;
use towpath_tests::mirroring::{connect, produce};
use towpath_tests::stores::bucket_mock::{BucketMock, Rules};
use towpath_tests::web::WebServer;
use towpath_wire::client::TopicPartition;
use towpath_wire::client::admin::{NewTopic, create_topic};

/// A permanent error must not be retried for a minute.
const AT_ONCE: Duration = Duration::from_secs(20);
const LIMIT: Duration = Duration::from_secs(120);

/// A machine with an identity of its own, and a bucket.
struct Cloud {
    folder: Folder,
    bucket: BucketMock,
    issuer: WebServer,
}

/// The metadata service of EC2, the agent of containers, and the token services of AWS and Google.
fn issue(request: &str) -> (u16, String) {
    let keys = |id: &str| {
        let expiration = "2999-01-01T00:00:00Z";
        let keys = json!({ "Code": "Success", "AccessKeyId": id, "SecretAccessKey": "s", "Token": "t", "Expiration": expiration });
        (200, keys.to_string())
    };
    match request.split([' ', '?']).nth(1).unwrap() {
        "/latest/api/token" => (200, "session".into()),
        "/latest/meta-data/iam/security-credentials/" => (200, "node".into()),
        "/latest/meta-data/iam/security-credentials/node" => keys("NODE"),
        "/container" => keys("CONTAINER"),
        "/v1/token" => {
            (200, r#"{"access_token":"federated","token_type":"Bearer","expires_in":3600}"#.into())
        }
        _ if request.contains("Credential=REVOKED") => {
            (403, "<Error><Code>InvalidClientTokenId</Code></Error>".into())
        }
        _ if request.contains("GetCallerIdentity") => {
            (200, "<Arn>arn:aws:sts::1:assumed-role/node/i-1</Arn>".into())
        }
        _ => (
            403,
            "<Error><Code>AccessDenied</Code><Message>Not authorized for this subject</Message></Error>"
                .into(),
        ),
    }
}

impl Cloud {
    fn new(rules: Rules) -> Cloud {
        let folder = Folder::new("towpath-cloud-").unwrap();
        Cloud { folder, bucket: BucketMock::start(rules).unwrap(), issuer: WebServer::start(issue).unwrap() }
    }

    fn issuer_url(&self, path: &str) -> String {
        format!("http://{}{path}", self.issuer.address)
    }

    fn write(&self, name: &str, content: &str) -> String {
        let path = self.folder.path().join(name);
        std::fs::write(&path, content).unwrap();
        path.display().to_string()
    }

    fn environment(&self, more: &[(&str, &str)]) -> Vec<(String, String)> {
        let (issuer, home) = (self.issuer_url(""), self.folder.path().display().to_string());
        let host = self.issuer.address.to_string();
        let mut variables =
            vec![("HOME", &home[..]), ("GCE_METADATA_HOST", &host), ("GCE_METADATA_IP", &host)];
        for name in ["AWS_EC2_METADATA_SERVICE_ENDPOINT", "AWS_METADATA_ENDPOINT", "AWS_ENDPOINT_URL_STS"] {
            variables.push((name, &issuer));
        }
        for name in ["AWS_ENDPOINT_URL", "TOWPATH_WAL_AWS_ENDPOINT_URL", "GOOGLE_BASE_URL"] {
            variables.push((name, &self.bucket.url));
        }
        variables.iter().chain(more).map(|(name, value)| (name.to_string(), value.to_string())).collect()
    }

    /// The JSON document that the command has printed.
    async fn towpath(&self, line: &str, variables: &[(&str, &str)], limit: Duration) -> Value {
        let mut command = Command::new(built("towpath").unwrap());
        command.current_dir(self.folder.path()).env_clear().envs(self.environment(variables));
        command.args(line.split(' ')).arg("--json");
        let output =
            tokio::time::timeout(limit, tokio::process::Command::from(command).kill_on_drop(true).output())
                .await;
        let output = output.unwrap_or_else(|_| panic!("{line}: no end within {limit:?}")).unwrap();
        serde_json::from_slice(&output.stdout).unwrap_or_else(|_| panic!("{line}: {output:?}"))
    }

    /// A running broker with ten records in `views`. Its store is `broker/data/store`, unless the arguments name one.
    async fn broker(&self, arguments: &str, variables: &[(&str, &str)]) -> Daemon {
        let arguments = Vec::from_iter(arguments.split_whitespace().map(str::to_owned));
        let mut broker = Daemon::broker("broker", &self.folder.path().join("broker"), &arguments).unwrap();
        broker.set_environment(self.environment(variables));
        broker.start().await.unwrap();
        let client = connect(&broker.bootstrap()).await.unwrap();
        create_topic(&client, NewTopic::new("views", 1)).await.unwrap();
        produce(&client, &TopicPartition::new("views", 0), 10).await.unwrap();
        broker
    }

    async fn back_up(&self, variables: &[(&str, &str)]) -> Value {
        self.towpath("broker backup --store broker/data/store --to s3://vault/shop", variables, AT_ONCE).await
    }
}

fn assert_error(result: &Value, field: &str, expected: &str) {
    assert!(result["error"][field].as_str().is_some_and(|text| text.contains(expected)), "{result}");
}

fn assert_done(result: &Value) {
    assert!(result["error"].is_null(), "{result}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_named_identity_is_used_and_never_replaced_by_that_of_the_node() {
    for (name, value, signers) in [
        ("AWS_REGION", "eu-west-1", &["NODE"][..]),
        ("AWS_PROFILE", "shop", &["PROFILE"]),
        ("AWS_PROFILE", "misspelled", &[]),
        ("AWS_EC2_METADATA_DISABLED", "true", &[]),
        ("AWS_CONTAINER_CREDENTIALS_FULL_URI", "ISSUER/container", &["CONTAINER"]),
    ] {
        let cloud = Cloud::new(Rules::default());
        let config =
            cloud.write("config", "[profile shop]\naws_access_key_id=PROFILE\naws_secret_access_key=s");
        let variables =
            [("AWS_CONFIG_FILE", &config[..]), (name, &value.replace("ISSUER", &cloud.issuer_url("")))];
        let result = cloud.towpath("broker audit --store s3://bucket/shop", &variables, AT_ONCE).await;
        assert_eq!(cloud.bucket.signers(), signers, "{name}: {result}");
        if signers.is_empty() {
            assert_error(&result, "fix", "AWS_PROFILE");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_wrong_trust_policy_is_reported_with_the_reason_of_sts() {
    let cloud = Cloud::new(Rules::default());
    let variables =
        [("AWS_ROLE_ARN", "arn:pod"), ("AWS_WEB_IDENTITY_TOKEN_FILE", &cloud.write("token", "jwt"))];
    let result =
        cloud.towpath("broker --listen 127.0.0.1:0 --store s3://bucket/shop", &variables, AT_ONCE).await;
    assert_error(&result, "message", "Not authorized for this subject");
    assert_error(&result, "fix", "trust policy");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_reaches_a_bucket_with_object_lock() {
    let cloud = Cloud::new(Rules { has_object_lock: true, ..Rules::default() });
    cloud.broker("", &[]).await.stop().await.unwrap();
    assert_done(&cloud.back_up(&[]).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_fixes_for_a_backup_in_another_region_with_a_kms_policy_work_and_spare_the_main_store() {
    let cloud = Cloud::new(Rules { region: Some("eu-north-1"), demands_kms: true, ..Rules::default() });
    cloud.broker("", &[]).await.stop().await.unwrap();
    let mut variables = Vec::new();
    for (name, value) in [
        ("TOWPATH_BACKUP_AWS_REGION", "eu-north-1"),
        ("TOWPATH_BACKUP_AWS_SERVER_SIDE_ENCRYPTION", "aws:kms"),
    ] {
        assert_error(&cloud.back_up(&variables).await, "fix", &format!("set {name} to {value}"));
        variables.push((name, value));
    }
    assert_done(&cloud.back_up(&variables).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_wal_on_s3_express_has_its_session_and_not_the_encryption_of_the_main_store() {
    let cloud = Cloud::new(Rules { is_directory_bucket: true, ..Rules::default() });
    // A session from AWS's own host would fail here, without leaving this machine.
    let variables = [("AWS_SERVER_SIDE_ENCRYPTION", "aws:kms"), ("HTTPS_PROXY", &cloud.bucket.url[..])];
    let mut broker = cloud.broker("--wal-store s3://wal--euw1-az1--x-s3/shop", &variables).await;
    broker.kill().await.unwrap();
    broker.start().await.unwrap();
    let client = connect(&broker.bootstrap()).await.unwrap();
    assert_eq!(produce(&client, &TopicPartition::new("views", 0), 1).await.unwrap(), 10);
    assert_eq!(cloud.bucket.signers(), ["NODE", "SESSION"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn googles_file_without_a_key_logs_in() {
    let cloud = Cloud::new(Rules::default());
    let account = json!({
        "type": "external_account",
        "audience": "//iam.googleapis.com/projects/1/locations/global/workloadIdentityPools/p/providers/eks",
        "subject_token_type": "urn:ietf:params:oauth:token-type:jwt",
        "token_url": cloud.issuer_url("/v1/token"),
        "credential_source": { "file": cloud.write("token", "jwt") },
    });
    let file = cloud.write("account.json", &account.to_string());
    cloud.broker("--store gs://bucket/shop", &[("GOOGLE_APPLICATION_CREDENTIALS", &file)]).await;
    assert_eq!(cloud.bucket.signers(), ["Bearer federated"]);
}

fn service_config(store: &str, broker: &Daemon) -> Value {
    json!({ "store": store, "data": broker.folder().join("service"), "clusters": { "towpath": { "bootstrap": broker.bootstrap() } } })
}

#[tokio::test(flavor = "multi_thread")]
async fn everything_that_writes_works_with_one_change_of_a_name_each_second() {
    let cloud = Cloud::new(Rules { limits_changes: true, ..Rules::default() });
    let token = [("GOOGLE_BEARER_TOKEN", "static")];
    let broker = cloud.broker("--store gs://bucket/shop --wal object", &token).await;
    let mut config = service_config("gs://bucket/shop", &broker);
    config["catalogs"] = json!({ "lake": { "warehouse": "gs://bucket/lake" } });
    let mut service = Daemon::serve("service", &cloud.folder.path().join("service"), |http| {
        config["http"] = json!(http);
        Ok(config.to_string())
    })
    .unwrap();
    service.set_environment(cloud.environment(&token));
    service.start().await.unwrap();
    let url = format!("http://{}", service.http_address());
    let towpath = async |line: &str| {
        let result = cloud.towpath(line, &[token[0], ("TOWPATH_SERVICE", &url)], LIMIT).await;
        assert_done(&result);
        result
    };

    cloud.write(
        "table.yaml",
        "{ table: shop.views, cluster: towpath, topic: views, catalog: lake, format: raw }",
    );
    assert_eq!(towpath("table apply table.yaml --wait").await["outcome"]["table"]["rows"], 10);
    for line in ["table pause shop.views", "table resume shop.views", "table diff shop.views"] {
        towpath(line).await;
    }
    service.stop().await.unwrap();
    service.start().await.unwrap();
    for _ in 0..2 {
        towpath("broker backup --store gs://bucket/shop --to gs://bucket/vault").await;
    }
    towpath("broker restore --from gs://bucket/vault --store gs://bucket/restored").await;
    towpath("broker audit --store gs://bucket/restored --checksums").await;
    for daemon in [&service, &broker] {
        let log = std::fs::read_to_string(daemon.log_path()).unwrap();
        assert!(!log.contains("429 Too Many"), "{log}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn doctor_names_the_identity_of_each_store_and_tries_its_requests() {
    let cloud = Cloud::new(Rules::default());
    let of_broker = [("AWS_ACCESS_KEY_ID", "KEY-OF-A-NODE"), ("AWS_SECRET_ACCESS_KEY", "s")];
    let broker = cloud.broker("--store s3://bucket/shop --wal-store s3://bucket/wal", &of_broker).await;
    let vault = BucketMock::start(Rules { demands_kms: true, ..Rules::default() }).unwrap();
    cloud.write("service.yaml", &service_config("s3://bucket/service", &broker).to_string());
    let revoked = [("AWS_ACCESS_KEY_ID", "REVOKED"), ("AWS_SECRET_ACCESS_KEY", "s")];
    let result = cloud.towpath("doctor --config service.yaml", &revoked, LIMIT).await;
    let mut checks = result["checks"].as_array().unwrap().iter();
    let identity = checks.find(|found| found["subject"] == "store" && found["check"] == "identity").unwrap();
    assert!(
        identity["result"] == "fail" && identity.to_string().contains("InvalidClientTokenId"),
        "{identity}"
    );

    let variables = [("BACKUP_TO", "s3://vault/shop"), ("TOWPATH_BACKUP_AWS_ENDPOINT_URL", &vault.url)];
    let result = cloud.towpath("doctor --config service.yaml", &variables, LIMIT).await;
    for (subject, check, verdict, text) in [
        ("store", "identity", "pass", "assumed-role/node/i-1, which is the role of the EC2 instance"),
        ("store", "probe", "pass", "overwrites"),
        ("broker store s3://bucket/shop", "identity", "pass", "****NODE of the environment"),
        ("broker store s3://bucket/wal", "probe", "pass", "put-if-absent"),
        ("backups s3://vault/shop", "identity", "unknown", "fix the probe first"),
        ("backups s3://vault/shop", "probe", "fail", "set TOWPATH_BACKUP_AWS_SERVER_SIDE_ENCRYPTION"),
    ] {
        let mut checks = result["checks"].as_array().unwrap().iter();
        let found = checks.find(|found| found["subject"] == subject && found["check"] == check);
        let found = found.unwrap_or_else(|| panic!("no {check} of {subject}: {result}"));
        assert!(found["result"] == verdict && found.to_string().contains(text), "{found}");
    }
}
