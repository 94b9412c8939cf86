//! What travels with a family besides its records: schemas, connectors and quotas. The tests run `towpath` as
//! a user does. They need no JVM, but start too many processes for the fast tier.

mod connectors;
mod quotas;
mod registry;
mod schemas;
mod server;
mod workers;

use std::process::Command;

use serde_json::{Value, json};
use tempfile::TempDir;
use towpath_tests::clients::built;
use towpath_tests::daemon::Daemon;
use towpath_tests::estate::cluster::Cluster;
use towpath_tests::wait;
use towpath_wire::client::admin::{NewTopic, create_topic};

use self::server::PASSWORD;
use crate::estate::LIMIT;

/// A source with the topic `views`, and a target that behaves as a Kafka cluster.
struct Clusters {
    source: Cluster,
    target: Cluster,
    folder: TempDir,
}

impl Clusters {
    async fn start() -> Clusters {
        Clusters::start_with(true).await
    }

    async fn start_with(is_kafka_target: bool) -> Clusters {
        let folder = tempfile::tempdir().unwrap();
        let source = Cluster::start(&folder.path().join("source"), false).await;
        let target = Cluster::start(&folder.path().join("target"), is_kafka_target).await;
        create_topic(&source.client, NewTopic::new("views", 1)).await.unwrap();
        Clusters { source, target, folder }
    }

    /// A server's entry in the service configuration.
    fn rest(&self, url: &str) -> Value {
        let file = self.folder.path().join("password");
        std::fs::write(&file, PASSWORD).unwrap();
        json!({ "url": url, "username": "towpath", "password": format!("file:{}", file.display()) })
    }

    /// `legacy` and `modern` are further keys of the two clusters.
    async fn serve(&self, legacy: Value, modern: Value) -> Towpath {
        self.serve_in("service", legacy, modern).await
    }

    /// Each folder has its own store.
    async fn serve_in(&self, folder: &str, mut legacy: Value, mut modern: Value) -> Towpath {
        legacy["bootstrap"] = json!(self.source.address);
        modern["bootstrap"] = json!(self.target.address);
        let folder = self.folder.path().join(folder);
        let config = |http: &str| {
            let config = json!({
                "clusters": { "legacy": legacy, "modern": modern }, "http": http, "data": folder.join("data"),
                "store": format!("file://{}/store", folder.display()),
                "limits": { "fetch_wait_ms": 100, "topic_check_ms": 100 },
            });
            Ok(config.to_string())
        };
        let mut service = Daemon::serve("service", &folder, config).unwrap();
        service.start().await.unwrap();
        Towpath { service }
    }

    async fn stop(self, mut towpath: Towpath) {
        towpath.service.kill().await.unwrap();
        self.target.stop().await;
        self.source.stop().await;
    }
}

struct Towpath {
    service: Daemon,
}

impl Towpath {
    /// Starts a command. Its result is the exit code and the output, with each run of white space as one
    /// space.
    fn begin(&self, line: &str) -> tokio::task::JoinHandle<(i32, String)> {
        let mut command = Command::new(built("towpath").unwrap());
        command.args(line.split(' ')).current_dir(self.service.folder());
        command.env("TOWPATH_SERVICE", format!("http://{}", self.service.http_address()));
        tokio::task::spawn_blocking(move || {
            let output = command.output().unwrap();
            let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
            assert!(!text.contains(PASSWORD), "{text}");
            (output.status.code().unwrap(), text.split_whitespace().collect::<Vec<_>>().join(" "))
        })
    }

    async fn expect(&self, line: &str, exit_code: i32, says: &[&str]) {
        let (code, text) = self.begin(line).await.unwrap();
        assert!(
            code == exit_code && says.iter().all(|part| text.contains(part)),
            "{line}: {code}, {says:?}: {text}"
        );
    }

    /// Waits until a command that changes nothing says `part`.
    async fn until(&self, line: &str, part: &str) {
        let mut last = String::new();
        let said = wait::until(part, LIMIT, async || {
            last = self.begin(line).await?.1;
            Ok(last.contains(part).then_some(()))
        });
        assert!(said.await.is_ok(), "{line}: {part}: {last}");
    }

    /// `more` are further lines of the plan of the family `views`.
    async fn link(&self, more: &str, exit_code: i32, says: &[&str]) {
        let plan = format!("family: views\nsource: legacy\ntarget: modern\ntopics: [views]\n{more}\n");
        std::fs::write(self.service.folder().join("plan.yaml"), plan).unwrap();
        self.expect("link plan.yaml", exit_code, says).await;
    }
}
