//! Runs a throw-away Apache Kafka until Ctrl-C or SIGTERM:
//! `cargo run -p towpath-tests --bin apache-kafka -- 3.9.1`, with server properties as `key=value` after the
//! version. Prints its bootstrap address as the first line. `listener=NAME://HOST:PORT` adds a listener,
//! which `listener.security.protocol.map` must name. With `--fetch VERSION` it only fills the cache. With
//! `--tools FOLDER` it only writes scripts there that run Kafka's own tools: `kafka-topics.sh` and others.

#![forbid(unsafe_code)]
#![allow(clippy::print_stdout, reason = "the address is this command's result")]

use std::path::Path;

use anyhow::{Context, Result};
use tokio::signal::unix::{SignalKind, signal};
use towpath_tests::kafka::{Kafka, KafkaOptions, Tools};

/// The version whose tools are written, and that runs unless another is named.
const VERSION: &str = "3.9.1";

const USAGE: &str =
    "apache-kafka [VERSION] [KEY=VALUE...], apache-kafka --fetch VERSION, or apache-kafka --tools FOLDER";

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<()> {
    let mut arguments = std::env::args().skip(1).peekable();
    let first = arguments.next_if(|first| first.starts_with('-') || !first.contains('='));
    if first.as_deref() == Some("--fetch") {
        return Kafka::prepare(&arguments.next().context("--fetch VERSION")?).await.map(drop);
    }
    if let Some(option) = first.as_deref().filter(|first| first.starts_with('-') && *first != "--tools") {
        anyhow::ensure!(matches!(option, "--help" | "-h"), "no option {option}; fix: {USAGE}");
        println!("{USAGE}");
        return Ok(());
    }
    if first.as_deref() == Some("--tools") {
        let folder = arguments.next().context("--tools FOLDER")?;
        return Tools::of(VERSION).await?.write_scripts(Path::new(&folder));
    }
    let mut options = KafkaOptions::new(first.as_deref().unwrap_or(VERSION));
    for property in arguments {
        let (key, value) = property.split_once('=').context("properties are given as key=value")?;
        if key == "listener" {
            let (name, address) = value.split_once("://").context("listener=NAME://HOST:PORT")?;
            options.listeners.push((name.to_owned(), address.to_owned()));
        } else {
            options = options.property(key, value);
        }
    }
    let mut stop = signal(SignalKind::terminate())?;
    let kafka = Kafka::start_with(options).await?;
    println!("{}", kafka.bootstrap());
    tokio::select! {
        _ = stop.recv() => {}
        ended = tokio::signal::ctrl_c() => ended?,
    }
    Ok(())
}
