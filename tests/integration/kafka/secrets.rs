//! The linking service as it runs: it logs in to its source, its API speaks HTTPS, and no secret is in what
//! it or the broker writes, whatever goes wrong.

use std::path::{Path, PathBuf};
use std::process::Command;

use kafka_protocol::messages::CreateAclsRequest;
use kafka_protocol::messages::create_acls_request::AclCreation;
use kafka_protocol::protocol::StrBytes;
use rcgen::{CertificateParams, KeyPair};
use towpath_tests::clients::built;
use towpath_tests::daemon::Daemon;
use towpath_tests::mirroring::{connect, ends, produce};
use towpath_tests::ports::Port;
use towpath_tests::wait;
use towpath_wire::client::admin::{NewTopic, create_topic};
use towpath_wire::client::{Client, To, TopicPartition};

use crate::estate::{LIMIT, TOPIC};
use crate::rights::{PASSWORD, secured};

const TOKEN: &str = "a-token-that-nobody-guesses";
const WRONG: &str = "a-password-of-yesterday";

/// Lets the service do everything.
async fn allow(admin: &Client) {
    let text = |value: &str| StrBytes::from_string(value.to_owned());
    let all = [(2, "*"), (3, "*"), (4, "kafka-cluster")].map(|(kind, name)| {
        AclCreation::default()
            .with_resource_type(kind)
            .with_resource_name(text(name))
            .with_resource_pattern_type(3)
            .with_principal(text("User:towpath"))
            .with_host(text("*"))
            .with_operation(2)
            .with_permission_type(3)
    });
    let answer = admin.send(To::Any, CreateAclsRequest::default().with_creations(all.to_vec())).await;
    assert!(answer.unwrap().results.iter().all(|result| result.error_code == 0));
}

/// A certificate that signs itself; returns the text of its key.
fn certificate(folder: &Path) -> String {
    let key = KeyPair::generate().unwrap();
    let certificate =
        CertificateParams::new(vec!["localhost".to_owned()]).unwrap().self_signed(&key).unwrap();
    std::fs::write(folder.join("api.pem"), certificate.pem()).unwrap();
    std::fs::write(folder.join("api.key"), key.serialize_pem()).unwrap();
    key.serialize_pem().lines().nth(1).unwrap().to_owned()
}

/// The command line of somebody who holds the token.
struct Cli {
    service: String,
    secrets: PathBuf,
}

impl Cli {
    /// Exit code and everything that it says.
    async fn run(&self, arguments: &[&str]) -> (i32, String) {
        let mut command = Command::new(built("towpath").unwrap());
        let token = format!("file:{}", self.secrets.join("token").display());
        command.args(arguments).args(["--service", &self.service, "--token", &token]);
        command.env("TOWPATH_CA", self.secrets.join("api.pem")).env("TOWPATH_LOG", "debug");
        let output = tokio::task::spawn_blocking(move || command.output().unwrap()).await.unwrap();
        let said = [output.stdout, output.stderr].concat();
        (output.status.code().unwrap(), String::from_utf8_lossy(&said).into_owned())
    }
}

/// Every file below a folder.
fn files(folder: &Path, found: &mut Vec<PathBuf>) {
    for entry in std::fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() { files(&path, found) } else { found.push(path) }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn no_secret_is_in_a_log_an_error_the_evidence_or_a_topic() {
    let (folder, secrets) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let port = Port::reserve().unwrap();
    let mut kafka = secured(secrets.path(), &port).await;
    let admin = connect(&kafka.bootstrap()).await.unwrap();
    create_topic(&admin, NewTopic::new(TOPIC, 1)).await.unwrap();
    produce(&admin, &TopicPartition::new(TOPIC, 0), 10).await.unwrap();
    allow(&admin).await;
    let key = certificate(secrets.path());
    std::fs::write(secrets.path().join("token"), TOKEN).unwrap();

    let mut target = Daemon::broker("target", &folder.path().join("target"), &[]).unwrap();
    target.start().await.unwrap();
    let place = secrets.path().display();
    let mut service = Daemon::serve("service", &folder.path().join("service"), |http| {
        Ok(format!(
            "clusters:\n  legacy:\n    bootstrap: \"localhost:{}\"\n    security:\n      protocol: SASL_SSL\n      \
             sasl: {{ mechanism: PLAIN, username: towpath, password: \"file:{place}/password\" }}\n      \
             tls: {{ ca: \"{place}/ca.pem\" }}\n  towpath: {{ bootstrap: \"{target}\" }}\n\
             store: \"file://{1}/journal\"\ndata: \"{1}/linker\"\nhttp: \"{http}\"\n\
             http_tls: {{ certificate: \"{place}/api.pem\", key: \"{place}/api.key\" }}\n\
             tokens: [{{ name: ann, role: approver, token: \"file:{place}/token\" }}]\n\
             limits: {{ fetch_wait_ms: 100, topic_check_ms: 200 }}\n",
            port.number(),
            folder.path().display(),
            target = target.bootstrap(),
        ))
    })
    .unwrap();
    service.set_environment(vec![("TOWPATH_LOG".to_owned(), "debug".to_owned())]);
    service.launch().unwrap();
    let api = format!("https://localhost:{}", service.http_address().rsplit(':').next().unwrap());
    let cli = Cli { service: api, secrets: secrets.path().to_owned() };
    let mut said = Vec::new();
    wait::until("the service to answer by HTTPS", LIMIT, async || {
        let (code, status) = cli.run(&["status", "--json"]).await;
        Ok((code == 0).then(|| said.push(status)))
    })
    .await
    .unwrap();

    let plan = folder.path().join("plan.yaml");
    std::fs::write(&plan, format!("family: views\nsource: legacy\ntarget: towpath\ntopics: [{TOPIC}]\n"))
        .unwrap();
    let (code, linked) = cli.run(&["link", &plan.display().to_string(), "--accept=open-target"]).await;
    assert_eq!(code, 0, "{linked}");
    said.push(linked);
    let mirror = connect(&target.bootstrap()).await.unwrap();
    wait::until("the topic to be mirrored", LIMIT, async || {
        Ok((ends(&mirror, TOPIC).await? == ends(&admin, TOPIC).await?).then_some(()))
    })
    .await
    .unwrap();

    // The source refuses the service for a while: that must be told, without the password.
    std::fs::write(secrets.path().join("password"), WRONG).unwrap();
    kafka.kill(0).await.unwrap();
    kafka.start_again().await.unwrap();
    wait::until("the wrong password to be told", LIMIT, async || {
        let (_, checked) = cli.run(&["link", &plan.display().to_string(), "--dry-run", "--json"]).await;
        said.push(checked);
        Ok(said
            .last()
            .is_some_and(|text| {
                text.contains("authentication of user towpath") && text.contains("`sasl.username`")
            })
            .then_some(()))
    })
    .await
    .unwrap();
    std::fs::write(secrets.path().join("password"), PASSWORD).unwrap();
    for arguments in [&["status", "views", "--json"][..], &["evidence", "list", "views"]] {
        said.push(cli.run(arguments).await.1);
    }
    service.stop().await.unwrap();
    target.stop().await.unwrap();

    let mut written = Vec::new();
    files(folder.path(), &mut written);
    assert!(written.iter().any(|file| file.ends_with("service.log")) && written.len() > 10, "{written:?}");
    let contents = written.iter().map(|file| (file.display().to_string(), std::fs::read(file).unwrap()));
    let outputs = said.into_iter().map(|text| ("an output".to_owned(), text.into_bytes()));
    for (place, bytes) in contents.chain(outputs) {
        for secret in [PASSWORD, WRONG, TOKEN, &key] {
            let found = bytes.windows(secret.len()).any(|window| window == secret.as_bytes());
            assert!(!found, "{place} has {secret}");
        }
    }
    kafka.stop().await.unwrap();
}
