//! Gives each file of `files.yaml` to Kafka's Java client and to both clients of Towpath.

use std::collections::BTreeMap;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use base64::Engine;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use serde::Deserialize;
use serde_json::{Value, json};
use towpath_env::Env;
use towpath_tests::clients::built;
use towpath_tests::folder::Folder;
use towpath_tests::java_program::Program;
use towpath_tests::kafka::{Kafka, KafkaOptions};
use towpath_tests::ports::Port;
use towpath_tests::prerequisites::{report_skipped, skip_reason};
use towpath_tests::process::output_of;
use towpath_tests::web::WebServer;

use crate::cluster_logins::secured::{validator, validator_credentials};

const LIMIT: Duration = Duration::from_secs(300);
const DATA: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/integration/kafka/login_files");
/// Every password and secret begins with it.
const SECRET: &str = "hunter2";
const JAVA: Program = Program {
    class: "LogIn",
    source: include_str!("LogIn.java"),
    dependencies: &[
        "org.apache.kafka:kafka-clients:3.9.1",
        "io.strimzi:kafka-oauth-client:0.15.0",
        "com.fasterxml.jackson.core:jackson-databind:2.16.2",
    ],
};

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Table {
    listeners: Vec<String>,
    server: BTreeMap<String, String>,
    files: BTreeMap<String, LoginFile>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct LoginFile {
    listener: String,
    /// Groups of lines.
    lines: Vec<String>,
    #[serde(default)]
    java_fails: bool,
    /// Text in Towpath's error. Without it, both clients of Towpath must log in.
    error: Option<String>,
    warning: Option<String>,
}

#[tokio::test(flavor = "multi_thread")]
async fn a_file_that_java_accepts_logs_in_or_the_error_names_the_setting() -> Result<()> {
    if let Some(reason) = skip_reason(["openssl"]) {
        report_skipped(&reason);
        return Ok(());
    }
    let (folder, issuer) = (Folder::new("towpath-login-files-")?, WebServer::start(issue)?);
    let here = folder.path();
    let mut stores = Command::new("bash");
    stores.arg(format!("{DATA}/stores.sh")).current_dir(here);
    output_of("stores.sh", stores, LIMIT).await?;
    std::fs::write(here.join("token"), token())?;
    let table = std::fs::read_to_string(format!("{DATA}/files.yaml"))?
        .replace("$DIR", &here.to_string_lossy())
        .replace("$ISSUER", &format!("http://{}", issuer.address))
        .replace("$TOKEN", &token());
    let table: Table = serde_saphyr::from_str(&table)?;

    let ports: Vec<Port> = table.listeners.iter().map(|_| Port::reserve()).collect::<Result<_, _>>()?;
    let addresses = ports.iter().map(|port| format!("localhost:{}", port.number()));
    let addresses: BTreeMap<String, String> = table.listeners.into_iter().zip(addresses).collect();
    let mut options = KafkaOptions { class_path: validator().await, ..KafkaOptions::new("3.9.1") };
    options.jvm.extend(validator_credentials());
    options.listeners = addresses.clone().into_iter().collect();
    options.properties.extend(table.server);
    let _kafka = Kafka::start_with(options).await?;

    for (name, file) in &table.files {
        let text = format!("bootstrap.servers={}\n{}\n", addresses[&file.listener], file.lines.join("\n"));
        std::fs::write(here.join(name), text)?;
    }
    let mut java = JAVA.command(here).await?;
    java.args(table.files.keys()).current_dir(here);
    let of_java = output_of("LogIn", java, LIMIT).await?;
    let mut wrong = Vec::new();
    for (name, file) in &table.files {
        let verdict =
            of_java.lines().find_map(|line| line.strip_prefix(&format!("{name}: "))).context("no verdict")?;
        if (verdict != "logged in") != file.java_fails {
            wrong.push(format!("{name}: Java: {verdict}"));
        }
        wrong.extend(check_towpath(here, name, file).await.err().map(|error| format!("{name}: {error}")));
    }
    ensure!(wrong.is_empty(), "{}", wrong.join("\n"));
    Ok(())
}

async fn check_towpath(here: &Path, name: &str, file: &LoginFile) -> Result<()> {
    let service =
        json!({ "clusters": { "legacy": { "properties": name } }, "store": "memory://", "data": here });
    std::fs::write(here.join("service.yaml"), service.to_string())?;
    let mut doctor = tokio::process::Command::new(built("towpath")?);
    let output =
        doctor.args(["doctor", "--json", "--config", "service.yaml"]).current_dir(here).output().await?;
    let printed = [&output.stdout[..], &output.stderr[..]].concat();
    ensure!(!String::from_utf8_lossy(&printed).contains(SECRET), "a secret was printed");
    let report: Value = serde_json::from_slice(&output.stdout)?;
    let checks = report["checks"].as_array().context("no checks")?;
    let with_result = |result: &str| -> String {
        let of_login = checks
            .iter()
            .filter(|check| check["subject"] == "cluster legacy" || check["check"] == "configuration");
        of_login.filter(|check| check["result"] == result).map(Value::to_string).collect()
    };
    let (failures, warnings) = (with_result("fail"), with_result("warn"));
    match &file.error {
        Some(error) => ensure!(failures.contains(error), "no error with {error}: {failures}"),
        None => ensure!(failures.is_empty() && with_result("pass").contains("diff login"), "{failures}"),
    }
    ensure!(file.warning.iter().all(|warning| warnings.contains(warning)), "other warnings: {warnings}");
    Ok(())
}

/// Each path is a provider with one requirement.
fn issue(request: &str) -> (u16, String) {
    let has_secret =
        |secret: &str| request.contains(&format!(" {}\r\n", STANDARD.encode(format!("link:{secret}"))));
    let is_valid = match request.split(' ').nth(1) {
        Some("/audience") => has_secret(SECRET) && request.contains("&audience=urn%3Akafka"),
        Some("/encoded") => has_secret(&format!("{SECRET}%2B")),
        _ => has_secret(SECRET) || request.contains("&client_assertion="),
    };
    if is_valid {
        (200, json!({ "access_token": token(), "expires_in": 3_600 }).to_string())
    } else {
        (401, json!({ "error": "invalid_client" }).to_string())
    }
}

/// The broker's validator does not check the signature.
fn token() -> String {
    let now_s = Env::real().now_ms() / 1_000;
    let parts = [json!({ "alg": "none" }), json!({ "sub": "link", "iat": now_s - 1, "exp": now_s + 3_600 })];
    parts.map(|part| URL_SAFE_NO_PAD.encode(part.to_string()) + ".").concat() + "c2ln"
}
