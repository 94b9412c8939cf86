//! An application's password changes in the file that `clusters.NAME.users` names.

use std::path::Path;

use serde_json::json;
use towpath_env::Env;
use towpath_linker::link::access::sync::{Compared, Sides};
use towpath_linker_base::cluster::Cluster as Connected;
use towpath_linker_base::config::ServiceConfig;
use towpath_plans::Side;
use towpath_wire::client::admin::{NewPassword, set_scram_passwords};
use towpath_wire::client::{Client, ClientConfig, Mechanism, Protocol, Sasl, Secret, Security};
use towpath_wire::scram::Hash;

use super::estate::{Cluster, TOPIC, bundled, listeners};
use crate::discovery::commands::add_acls;

/// The clusters as a service sees them that has just started.
async fn sides(folder: &Path, source: &Cluster, target: &Cluster) -> Sides {
    let file = |name: &str| format!("file:{}", folder.join(name).display());
    let sasl = json!({ "mechanism": "PLAIN", "username": "towpath", "password": file("password") });
    let security = json!({ "protocol": "SASL_PLAINTEXT", "sasl": sasl });
    let config = json!({
        "clusters": {
            "legacy": { "bootstrap": source.address, "security": security },
            "modern": { "bootstrap": target.address, "security": security, "users": file("users.yaml") },
        },
        "store": "file:///unused",
        "data": "unused",
    });
    let config = ServiceConfig::parse(&config.to_string(), "service.yaml").unwrap();
    let source = Connected::connect(&config, "legacy", Side::Source, &Env::real()).await.unwrap();
    let target = Connected::connect(&config, "modern", Side::Target, &Env::real()).await.unwrap();
    Sides::new(&config, &source, &target, &Default::default())
}

async fn sync(sides: &Sides) -> Compared {
    let compared = Box::pin(sides.compare([TOPIC.to_owned()], &[], |_| true)).await.unwrap();
    sides.copy(&Default::default(), &compared).await.unwrap();
    compared
}

async fn set_password(cluster: &Cluster, password: &str) {
    let new = NewPassword { user: "ann".into(), mechanism: Hash::Sha512, password: password.into() };
    assert!(set_scram_passwords(&cluster.admin, &[new]).await.unwrap().values().all(Result::is_ok));
}

async fn log_in(cluster: &Cluster, password: &str) {
    let sasl = Sasl::new(Mechanism::ScramSha512, "ann", Secret::Literal(password.into()));
    let security = Security { protocol: Protocol::SaslPlaintext, sasl: Some(sasl), tls: None };
    Client::connect(ClientConfig::new(&cluster.address, security), Env::real()).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_changed_password_reaches_the_target_and_one_that_the_target_rejects_holds_the_redeploy() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path();
    let mut listeners = listeners(None);
    listeners[1]["mechanisms"] = json!(["PLAIN", "SCRAM-SHA-512"]);
    let settings = json!({ "listeners": listeners, "super_users": ["User:ANONYMOUS", "User:towpath"] });
    let (at_source, source) = bundled(path, "source", settings.clone()).await;
    let (at_target, target) = bundled(path, "target", settings).await;
    add_acls(&source.admin, "--allow-principal User:ann --operation Write --topic views").await;
    set_password(&source, "first").await;
    std::fs::write(path.join("users.yaml"), "ann: first").unwrap();
    let running = sides(path, &source, &target).await;
    sync(&running).await;
    log_in(&target, "first").await;

    std::fs::write(path.join("users.yaml"), "ann: secnod").unwrap();
    sync(&running).await;
    log_in(&target, "first").await;

    set_password(&source, "second").await;
    std::fs::write(path.join("users.yaml"), "ann: second").unwrap();
    sync(&running).await;
    log_in(&target, "second").await;
    let compared = sync(&running).await;
    assert!(compared.changed_passwords.is_empty() && compared.admission.obstacle.is_none(), "{compared:?}");

    // An administrator's change on the target is reported, and stays.
    set_password(&target, "third").await;
    let obstacle = sync(&sides(path, &source, &target).await).await.admission.obstacle.unwrap();
    assert!(
        obstacle.reason.contains("rejects the password in clusters.modern.users for ann"),
        "{obstacle:?}"
    );
    log_in(&target, "third").await;
    at_target.stop().await;
    at_source.stop().await;
}
