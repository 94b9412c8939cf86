//! `docs/benchmarks.md`: how it was measured, on what, the figures, and how to repeat it. Made from the results by this
//! command and by nothing else, so that it cannot disagree with them.

use std::path::Path;

use anyhow::{Context, Result};

use super::super::requests::Table;
use super::super::results::{Measured, Run, Setup};
use super::super::service_table::{ServiceTable, published};
use super::text::{self, cells};

const PAGE: &str = "docs/benchmarks.md";
const FOLDER: &str = "docs/benchmarks";
const RESULTS: &str = "results.json";
const CLUSTER: &str = "cluster.json";
const REQUESTS: &str = "requests.json";

/// Writes page, plots, and the results they are made of. A table of requests that is not given stays what it was.
pub fn publish(run: &Run, requests: Option<&Table>, repository: &Path) -> Result<()> {
    let folder = repository.join(FOLDER);
    run.write(&folder.join(RESULTS))?;
    super::draw(run, &folder)?;
    let path = folder.join(REQUESTS);
    if let Some(table) = requests {
        table.write(&path)?;
    }
    let requests = path.exists().then(|| Table::read(&path)).transpose()?;
    let page = repository.join(PAGE);
    let text =
        page_of(run, &published(repository)?, published_cluster(repository)?.as_ref(), requests.as_ref());
    std::fs::write(&page, text).with_context(|| format!("write {}", page.display()))
}

/// Replaces the table of the cluster with default clients.
pub fn publish_cluster(table: &ServiceTable, repository: &Path) -> Result<()> {
    std::fs::write(repository.join(FOLDER).join(CLUSTER), serde_json::to_string_pretty(table)? + "\n")?;
    publish(&published_run(repository)?, None, repository)
}

fn published_cluster(repository: &Path) -> Result<Option<ServiceTable>> {
    let path = repository.join(FOLDER).join(CLUSTER);
    path.exists().then(|| Ok(serde_json::from_slice(&std::fs::read(&path)?)?)).transpose()
}

/// The results that the page was made of.
pub fn published_run(repository: &Path) -> Result<Run> {
    Run::read(&repository.join(FOLDER).join(RESULTS))
}

fn page_of(
    run: &Run,
    service: &[ServiceTable],
    cluster: Option<&ServiceTable>,
    requests: Option<&Table>,
) -> String {
    let mut parts = vec![opening(run)];
    if !service.is_empty() {
        parts.push("## The linking service\n".to_owned());
    }
    let command_section = |ServiceTable { title, command, about, cells }: &ServiceTable| {
        format!("### {title}\n\n`{command}`\n\n{about}\n\n{}", table(cells))
    };
    parts.extend(service.iter().map(command_section));
    parts.extend(cluster.map(|cluster| format!("## Three brokers on S3\n\n{}", command_section(cluster))));
    let section = |scenario: &Measured| {
        let Measured { title, name, about, added_from, .. } = scenario;
        let origin = added_from.as_ref().map_or(String::new(), |version| {
            format!(" These figures are from a separate run, with Towpath {version}.")
        });
        format!("### {title} (`{name}`)\n\n{about}{origin}\n\n{}", table(&cells(scenario)))
    };
    let is_local =
        |scenario: &&Measured| !["capped-", "s3-"].iter().any(|site| scenario.name.starts_with(site));
    let (local, cloud): (Vec<&Measured>, Vec<&Measured>) = run.scenarios.iter().partition(is_local);
    parts.push("## The broker on a cloud disk and on S3\n".to_owned());
    parts.extend(cloud.into_iter().map(section));
    parts.extend(requests.map(requests_part));
    parts.push(format!(
        "## The broker on a local disk\n\nTowpath uses the {} write-ahead log and a {} store.\n",
        run.setup.wal, run.setup.store
    ));
    parts.extend(local.into_iter().map(section));
    parts.push(
        "## Plots\n\n![Ratios between Towpath and Apache Kafka](benchmarks/ratios.svg)\n\n![Latencies](benchmarks/latency.svg)\n"
            .to_owned(),
    );
    parts.push(how(&run.setup));
    parts.join("\n")
}

fn opening(run: &Run) -> String {
    let (setup, machine) = (&run.setup, &run.machine);
    let storage = match text::storage(setup) {
        keys if keys.is_empty() => String::new(),
        keys => format!(" Towpath's storage differs from its defaults: `{keys}`."),
    };
    let quick = if setup.quick { "\n**A smoke run: these figures say nothing.**\n" } else { "" };
    format!(
        "# Benchmarks\n{quick}\n\
         This page compares Towpath {} with MirrorMaker 2, and with Apache Kafka {} on {}. The broker's figures are from one\n\
         run of {:.0} minutes; see the [method](#method). All processes shared one machine: {}, {} cores, {} GB of memory,\n\
         Linux {}, {}. The page and its plots are generated from the JSON files in [`benchmarks/`](benchmarks/results.json).\n\
         [Broker performance](internals/broker-performance.md) explains the results, and the [migration benchmarks](internals/migration-benchmarks.md) cover moves.{storage}\n",
        setup.towpath,
        setup.kafka,
        setup.java,
        (run.seconds / 60.0).ceil(),
        machine.processor,
        machine.cores,
        (machine.memory_mb as f64 / 1000.0).round(),
        machine.kernel,
        machine.file_system,
    )
}

fn how(setup: &Setup) -> String {
    let pinned = match &setup.pinned {
        Some(pinned) => format!(
            "Brokers run on core {}, clients on core {} (`taskset`), from the start of each process.",
            pinned.broker_cores, pinned.client_cores
        ),
        None => "Processes are not pinned to cores.".to_owned(),
    };
    let memory = if setup.memory_kept_free {
        "was not filled with page cache (`--keep-memory-free`), because this virtual machine trims its page cache\n\
         and returns free memory to its host. Its disk stalls while it does, and the first access to a returned page is slow. Both\n\
         effects widen the spread, and the second one burdens Apache Kafka more, because it writes through the page cache."
    } else {
        "is filled with page cache before each load, as on a machine that has been running for a while. The host of a\n\
         virtual machine reclaims free memory, and the first access to such a page would dominate the measurement."
    };
    let (rounds, warm) = (setup.rounds, setup.warm_mb);
    format!(
        "## Method\n\n\
- **Rounds.** Both brokers run throughout, and one at a time is under load. Each scenario has {rounds} rounds, and the order of the\n\
brokers changes between rounds. Before each measurement, the broker is idle and the file system is synced. A latency\n\
scenario begins when the disk has not stalled for 3 s. Each figure is the median, with the minimum and maximum. Ratios are computed for each round; above 1, Towpath is better.\n\
- **Free memory** {memory}\n\
- **Cores.** {pinned}\n\
- **Apache Kafka** uses its distribution's `server.properties` and the JVM options of its start script (G1, 1 GB of heap). Both\n\
brokers are warmed up by writing and reading {warm} MB. The column *Kafka* is the default configuration, which acknowledges a\n\
record when it is in the page cache. *Kafka, fsync* is the same process with `flush.messages=1` on the topics. Towpath always\n\
acknowledges after `fdatasync`.\n\
- **The clients** are the same for both brokers. They send prebuilt batches and only count what they fetch, so that the broker is\n\
the bottleneck. *client, cores* is the client's CPU usage; near 1, the client was the bottleneck and the ratio is understated.\n\
`produce-librdkafka` shows the result with a client that builds its own batches.\n\
- **CPU-seconds** are the user and system time of the broker process (`/proc/PID/stat`), from the start of the load until the\n\
broker is idle again. They include background work such as uploads, flushes and garbage collection. They exclude the kernel\n\
threads that write back dirty pages.\n\
- **Latency** avoids coordinated omission: writes are scheduled at fixed times, and each latency is measured from the scheduled\n\
time. *client late* is the client's own delay. The *device* column is a write and `fdatasync` of the same size, at the same\n\
rate, on the same file system.\n\
- **Memory** is the peak resident memory of the process during the load (`VmHWM`).\n\
- An MB is 10^6 bytes of record values. Records are not compressed. Each cluster has one broker and replication factor 1.\n\n\
## Running the benchmarks\n\n\
```sh\n\
tests/bench/run --publish               # runs everything; writes this page, its plots and benchmarks/results.json\n\
tests/bench/run-mirror --publish        # measures the linking service, and updates its table on this page\n\
tests/bench/run --quick                 # a smoke test; its figures are not meaningful\n\
tests/bench/run --only produce,ack      # selects scenarios by name prefix\n\
tests/bench/run --wal object --store s3://bucket/prefix\n\
tests/bench/run clients --publish       # measures three brokers with default Java clients\n\
tests/bench/run requests --wal object --round-trip-ms 20 --rates 1,10,30 --key wal_flush_interval_ms=0,20,100\n\
tests/bench/run publish FILE            # writes the page and the plots from a results file\n\
```\n\n\
The benchmarks need Linux, a JDK, and Maven for the first run. The `s3` scenarios and `--round-trip-ms` also need\n\
Python 3. The `capped` scenarios need root, `qemu-storage-daemon` and `nbdfuse`; `--skip capped` omits them. Data is written below\n\
`TMPDIR`. Keep the machine otherwise idle.\n"
    )
}

fn requests_part(table_of: &Table) -> String {
    let (away, slowest) = match table_of.round_trip_ms {
        0 => (String::new(), ""),
        ms => (
            format!(", with {ms} ms of added latency"),
            "The broker, the clients, the store and the delaying proxy share two cores, so the slowest acknowledgements\n\
             coincide with uploads.\n",
        ),
    };
    format!(
        "### Object requests per GiB\n\n\
         Towpath uses the {} write-ahead log, and the store is {}{away}. For each row, a new broker receives\n\
         {} s of 16 KB batches for six partitions at the given rate. Requests are counted until all records are in the store.\n\
         Deletions happen minutes later (`delete_grace_ms`) and are not included.\n{slowest}\n{}",
        table_of.wal,
        table_of.store,
        table_of.seconds,
        table(&table_of.cells())
    )
}

fn table(rows: &[Vec<String>]) -> String {
    let line = |cells: &Vec<String>| format!("| {} |\n", cells.join(" | "));
    let Some((heading, rest)) = rows.split_first() else { return String::new() };
    let rule: Vec<String> = heading.iter().map(|_| "---".to_owned()).collect();
    line(heading) + &line(&rule) + &rest.iter().map(line).collect::<String>()
}

#[cfg(test)]
mod tests {
    use super::super::super::results::tests::sample;
    use super::*;

    #[test]
    fn what_is_published_is_made_of_the_published_results_alone() {
        let folder = tempfile::tempdir().unwrap();
        publish(&sample(), None, folder.path()).unwrap();
        let read = Run::read(&folder.path().join(FOLDER).join(RESULTS)).unwrap();
        let page = std::fs::read_to_string(folder.path().join(PAGE)).unwrap();
        assert_eq!(page, page_of(&read, &[], None, None));
        for plot in ["ratios.svg", "latency.svg"] {
            assert!(folder.path().join(FOLDER).join(plot).exists() && page.contains(plot));
        }
        assert!(page.contains("| MB/s | 175 (150..200) | 50 | 10 | 3.5 (3..4) |"), "{page}");
    }

    #[test]
    fn a_smoke_run_says_so_on_the_page() {
        let mut run = sample();
        run.setup.quick = true;
        assert!(page_of(&run, &[], None, None).contains("say nothing.**"));
        assert!(!page_of(&sample(), &[], None, None).contains("say nothing.**"));
    }

    #[test]
    fn the_page_in_the_repository_is_that_of_the_results_beside_it() {
        let repository = towpath_tests::cache::repository();
        let folder = repository.join(FOLDER);
        // Nothing was published yet.
        let Ok(page) = std::fs::read_to_string(repository.join(PAGE)) else { return };
        let run = Run::read(&folder.join(RESULTS)).unwrap();
        let requests = folder.join(REQUESTS);
        let requests = requests.exists().then(|| Table::read(&requests).unwrap());
        assert_eq!(
            page,
            page_of(
                &run,
                &published(&repository).unwrap(),
                published_cluster(&repository).unwrap().as_ref(),
                requests.as_ref()
            ),
            "fix: tests/bench/run publish {FOLDER}/{RESULTS}"
        );
    }
}
