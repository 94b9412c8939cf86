//! The client matrix: consumer applications written as each library's documentation shows, with the library's
//! default settings.
//!
//! Only the group, the assignor and the initial offset (earliest) are set. A program's arguments are
//! `LIBRARY BOOTSTRAP TOPIC MEMBER,GROUP,ASSIGNOR...`. It prints `record MEMBER MARK` for each record, and
//! `error MEMBER TEXT` for each error that the library's API returns to the application. Libraries log to
//! standard error. After a line on standard input, the program closes its consumers as their documentation
//! recommends, and exits.

use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context, Result, ensure};

use crate::cache::{self, FETCH_MAX, fingerprint};
use crate::prerequisites::{JVM, PYTHON_VENV};
use crate::process::output_of;

/// One version of a client library.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Library {
    /// The name of its package.
    pub name: &'static str,
    version: &'static str,
    runtime: Runtime,
    assignors: &'static [&'static str],
}

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Runtime {
    Java,
    Python,
    /// Built with the `go.mod` in this folder of `applications/go`, which must pin the library's version.
    Go(&'static str),
    Node,
}

const EAGER: &[&str] = &["range", "roundrobin", "sticky"];
const ALL: &[&str] = &["range", "roundrobin", "sticky", "cooperative-sticky"];
const LIBRDKAFKA: &[&str] = &["range", "roundrobin", "cooperative-sticky"];
const KAFKA_GO: &[&str] = &["range", "roundrobin", "rack-affinity"];

/// For each library, the version that was current at the end of 2023, and the one at the end of 2026. For
/// KafkaJS they are the same.
static LIBRARIES: [Library; 15] = [
    Library { name: "java", version: "3.6.1", runtime: Runtime::Java, assignors: ALL },
    Library { name: "java", version: "4.4.0", runtime: Runtime::Java, assignors: ALL },
    Library { name: "confluent-kafka", version: "2.3.0", runtime: Runtime::Python, assignors: LIBRDKAFKA },
    Library { name: "confluent-kafka", version: "2.16.2", runtime: Runtime::Python, assignors: LIBRDKAFKA },
    // The sticky assignor of this version raises a TypeError when a member joins for the second time, on any
    // broker.
    Library {
        name: "kafka-python",
        version: "2.0.2",
        runtime: Runtime::Python,
        assignors: &["range", "roundrobin"],
    },
    Library { name: "kafka-python", version: "3.0.13", runtime: Runtime::Python, assignors: ALL },
    Library { name: "aiokafka", version: "0.10.0", runtime: Runtime::Python, assignors: EAGER },
    Library { name: "aiokafka", version: "0.15.0", runtime: Runtime::Python, assignors: EAGER },
    Library { name: "sarama", version: "1.42.1", runtime: Runtime::Go("2023"), assignors: EAGER },
    Library { name: "sarama", version: "1.62.0", runtime: Runtime::Go("2026"), assignors: ALL },
    Library { name: "franz-go", version: "1.15.3", runtime: Runtime::Go("2023"), assignors: ALL },
    Library { name: "franz-go", version: "1.22.4", runtime: Runtime::Go("2026"), assignors: ALL },
    Library { name: "kafka-go", version: "0.4.47", runtime: Runtime::Go("2023"), assignors: KAFKA_GO },
    Library { name: "kafka-go", version: "0.4.51", runtime: Runtime::Go("2026"), assignors: KAFKA_GO },
    Library { name: "kafkajs", version: "2.2.4", runtime: Runtime::Node, assignors: &["roundrobin"] },
];

/// Frameworks with an assignor of their own. They use further topics, so a scenario must select them by name.
static FRAMEWORKS: [Library; 1] =
    [Library { name: "faust-streaming", version: "0.15.3", runtime: Runtime::Python, assignors: &["faust"] }];

/// One cell of the matrix: a consumer group of one library version with one assignor.
#[derive(Debug)]
pub struct Application {
    /// `LIBRARY-VERSION-ASSIGNOR`.
    pub group: String,
    /// The library of all its members.
    pub library: &'static Library,
    /// The assignor of all its members.
    pub assignor: &'static str,
}

/// The applications whose group name begins with one of `prefixes`, or all if there are none. Those of one
/// library are adjacent. An item may list several prefixes, separated by commas, so that one value of a
/// matrix can select them.
///
/// # Errors
/// When a prefix matches no application.
pub fn select(prefixes: &[String]) -> Result<Vec<Application>> {
    let prefixes: Vec<&str> = prefixes.iter().flat_map(|item| item.split(',')).collect();
    let mut selected = Vec::new();
    for library in LIBRARIES.iter().chain(FRAMEWORKS.iter().filter(|_| !prefixes.is_empty())) {
        for assignor in library.assignors {
            let group = format!("{}-{assignor}", library.label());
            if prefixes.is_empty() || prefixes.iter().any(|prefix| group.starts_with(prefix)) {
                selected.push(Application { group, library, assignor });
            }
        }
    }
    for prefix in prefixes {
        let matches = selected.iter().any(|application| application.group.starts_with(prefix));
        ensure!(
            matches,
            "no application {prefix:?}; fix: name LIBRARY[-VERSION[-ASSIGNOR]] of applications.rs"
        );
    }
    Ok(selected)
}

impl Library {
    /// `NAME-VERSION`.
    pub fn label(&self) -> String {
        format!("{}-{}", self.name, self.version)
    }

    /// Whether its application runs on a JVM.
    pub fn has_jvm(&self) -> bool {
        self.runtime == Runtime::Java
    }

    /// The programs that must be installed to build and run its application.
    pub fn prerequisites(&self) -> &'static [&'static str] {
        match self.runtime {
            Runtime::Java => &JVM,
            Runtime::Python => &[PYTHON_VENV],
            Runtime::Go(_) => &["go"],
            Runtime::Node => &["node", "npm"],
        }
    }

    /// The application's program without arguments, downloaded and compiled if needed.
    ///
    /// # Errors
    /// When a download or a compiler fails.
    pub async fn program(&self) -> Result<Command> {
        Ok(match self.runtime {
            Runtime::Java => {
                let folder = java_application(self.version).await?;
                let mut program = Command::new("java");
                program.args(crate::kafka::quick_jvm("-Xmx256m")).args(crate::kafka::jvm_options_of_run());
                program.arg("-cp").arg(format!("{0}/*:{0}", folder.display())).arg("Application");
                program
            }
            Runtime::Python => {
                let package = format!("{}=={}", self.name, self.version);
                let mut packages = vec![package.as_str()];
                // Faust imports a function that later versions of aiokafka lack.
                packages.extend((self.name == "faust-streaming").then_some("aiokafka==0.14.0"));
                let mut program = Command::new(cache::python_with(&packages).await?.join("python"));
                program.arg(source("application.py"));
                program
            }
            Runtime::Go(module) => Command::new(go_application(module).await?),
            Runtime::Node => {
                let mut program = Command::new("node");
                program.env("NODE_PATH", cache::node_modules(self.name, self.version).await?);
                program.arg(source("application.js"));
                program
            }
        })
    }
}

fn source(file: &str) -> PathBuf {
    cache::repository().join("tests/src/clients/applications").join(file)
}

/// The folder with the compiled application and the jars of this version of the Java client.
async fn java_application(version: &str) -> Result<PathBuf> {
    let text = std::fs::read_to_string(source("Application.java"))?;
    let pom = format!(
        "<project><modelVersion>4.0.0</modelVersion>\n\
         <groupId>towpath</groupId><artifactId>application</artifactId><version>1</version><dependencies>\n\
         <dependency><groupId>org.apache.kafka</groupId><artifactId>kafka-clients</artifactId>\
         <version>{version}</version></dependency>\n\
         <dependency><groupId>org.slf4j</groupId><artifactId>slf4j-simple</artifactId>\
         <version>1.7.36</version></dependency>\n</dependencies></project>\n"
    );
    cache::part(&format!("java-application/{version}-{}", fingerprint(&(&text, &pom))), async |folder| {
        std::fs::write(folder.join("pom.xml"), &pom)?;
        std::fs::write(folder.join("Application.java"), &text)?;
        let mut download = Command::new("mvn");
        download
            .args(["-q", "-B", "dependency:copy-dependencies", "-DoutputDirectory=."])
            .current_dir(folder);
        output_of("mvn", download, FETCH_MAX).await.context("fix: install a JDK and Maven")?;
        let mut compile = Command::new("javac");
        compile.args(["-cp", "*", "Application.java"]).current_dir(folder);
        output_of("javac", compile, FETCH_MAX).await.context("fix: install a JDK").map(drop)
    })
    .await
}

/// The application of all Go libraries, in the versions that this module pins.
async fn go_application(module: &str) -> Result<PathBuf> {
    let mut files = vec![("main.go", std::fs::read(source("go/main.go"))?)];
    for name in ["go.mod", "go.sum", "assignors.go"] {
        files.push((name, std::fs::read(source(&format!("go/{module}/{name}")))?));
    }
    let name = format!("go-application/{}", fingerprint(&files));
    let folder = cache::part(&name, async |folder| {
        for (name, text) in &files {
            std::fs::write(folder.join(name), text)?;
        }
        let mut command = Command::new("go");
        command.args(["build", "-o", "application", "."]).current_dir(folder);
        output_of("go build", command, FETCH_MAX).await.context("fix: install Go").map(drop)
    });
    Ok(folder.await?.join("application"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_go_module_pins_the_version_that_the_matrix_names() {
        for library in &LIBRARIES {
            let Runtime::Go(module) = library.runtime else { continue };
            let pinned = std::fs::read_to_string(source(&format!("go/{module}/go.mod"))).unwrap();
            assert!(pinned.contains(&format!("/{} v{}\n", library.name, library.version)), "{library:?}");
        }
    }
}
