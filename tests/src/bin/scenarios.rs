//! Runs the scenarios of a tier, and prints one line for each case.

#![forbid(unsafe_code)]
#![allow(clippy::print_stdout, reason = "one line per scenario is what this command is for")]

use std::cmp::Reverse;
use std::num::NonZeroUsize;
use std::process::ExitCode;

use anyhow::{Context, Result, ensure};
use clap::Parser;
use parking_lot::Mutex;
use tokio::runtime::Runtime;
use towpath_env::Env;
use towpath_tests::admission::Admission;
use towpath_tests::kafka::Pool;
use towpath_tests::scenario::{Case, Tier};

/// Runs the scenarios of the fast tier, or of the tier that an option selects.
#[derive(Parser)]
struct Options {
    /// Run only the cases whose names contain one of these strings
    names: Vec<String>,
    /// Also run the scenarios of CI
    #[arg(long, conflicts_with_all = ["full", "all"])]
    ci: bool,
    /// Also run the full tier
    #[arg(long, conflicts_with = "all")]
    full: bool,
    /// Run every scenario with every version and value
    #[arg(long)]
    all: bool,
    /// Run the benchmarks in tests/bench/pauses instead of a tier
    #[arg(long, conflicts_with_all = ["ci", "full", "all"])]
    pauses: bool,
    /// Print the names of the cases, and run nothing
    #[arg(long)]
    list: bool,
    /// Maximum number of concurrent cases; fewer run while the cores are saturated
    #[arg(long, default_value = "7")]
    jobs: NonZeroUsize,
    /// Maximum number of concurrent cases that start a JVM
    #[arg(long, env = "TOWPATH_TEST_JVM_JOBS", default_value = "5")]
    jvm_jobs: NonZeroUsize,
    /// Run the I-th of N shares of the cases
    #[arg(long, value_name = "I/N", default_value = "1/1", value_parser = Shard::parse)]
    shard: Shard,
}

#[derive(Clone, Copy)]
struct Shard {
    /// Counted from 1.
    number: usize,
    count: usize,
}

impl Shard {
    fn parse(text: &str) -> Result<Shard> {
        let (number, count) = text.split_once('/').context("write I/N, such as 1/4")?;
        let shard = Shard { number: number.parse()?, count: count.parse()? };
        ensure!((1..=shard.count).contains(&shard.number), "I must be between 1 and N");
        Ok(shard)
    }

    /// Shards take the cases in turn, so that each gets long and short ones.
    fn select(self, cases: Vec<Case>) -> Vec<Case> {
        cases.into_iter().skip(self.number - 1).step_by(self.count).collect()
    }
}

#[derive(Default)]
struct Tally {
    passed: usize,
    failed: usize,
    skipped: usize,
}

fn main() -> Result<ExitCode> {
    let options = Options::parse();
    let tier = if options.all {
        Tier::All
    } else if options.full {
        Tier::Full
    } else if options.ci {
        Tier::Ci
    } else {
        Tier::Fast
    };
    let mut cases = if options.pauses { Case::read_pause_benchmarks()? } else { Case::read(tier)? };
    cases
        .retain(|case| options.names.is_empty() || options.names.iter().any(|name| case.name.contains(name)));
    ensure!(
        !cases.is_empty(),
        "no scenario of this tier matches; fix: correct the name, or add --full or --all"
    );
    // The longest first, so that none of them runs alone at the end.
    cases.sort_by_key(|case| (Reverse(case.has_jvm()), Reverse(case.limit())));
    let mut cases = options.shard.select(cases);
    if options.list {
        cases.iter().for_each(|case| println!("{}", case.name));
        return Ok(ExitCode::SUCCESS);
    }
    let mut tally = Tally::default();
    cases.retain(|case| {
        let Some(reason) = case.skip_reason() else { return true };
        println!("skip {} ({reason})", case.name);
        tally.skipped += 1;
        false
    });
    // Before any case runs: compilers and class archiving saturate the cores, and would make cases miss their
    // deadlines.
    for case in &cases {
        runtime()?.block_on(case.prepare()).with_context(|| format!("prepare {}", case.name))?;
    }
    let (tally, pool) = (Mutex::new(tally), Pool::default());
    for case in cases.extract_if(.., |case| case.runs_alone()) {
        run(&case, &pool, &tally);
    }
    let queue = Mutex::new(cases);
    let admission = Admission::new(std::thread::available_parallelism()?.get());
    let work = |is_in_jvm_group: bool| {
        loop {
            let _admitted = admission.wait();
            let Some(case) = take_next(&mut queue.lock(), is_in_jvm_group) else { return };
            run(&case, &pool, &tally);
        }
    };
    std::thread::scope(|scope| {
        for worker in 0..options.jobs.get() {
            let is_in_jvm_group = worker < options.jvm_jobs.get();
            scope.spawn(move || work(is_in_jvm_group));
        }
    });
    let tally = tally.into_inner();
    let skipped = if tally.skipped > 0 { format!(", {} skipped", tally.skipped) } else { String::new() };
    println!("scenarios: {} passed, {} failed{skipped}", tally.passed, tally.failed);
    Ok(if tally.failed == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

/// Only the workers of the JVM group take cases that start a JVM, which limits how many of them run at once.
fn take_next(queue: &mut Vec<Case>, is_in_jvm_group: bool) -> Option<Case> {
    let index = queue.iter().position(|case| is_in_jvm_group || !case.has_jvm())?;
    Some(queue.remove(index))
}

fn run(case: &Case, pool: &Pool, tally: &Mutex<Tally>) {
    let env = Env::real();
    let outcome = runtime().and_then(|runtime| runtime.block_on(case.run(pool)));
    let seconds = env.elapsed().as_secs_f64();
    match outcome {
        Ok(notes) => {
            let notes = if notes.is_empty() { String::new() } else { format!(" ({})", notes.join(", ")) };
            println!("ok   {} {seconds:.1} s{notes}", case.name);
            tally.lock().passed += 1;
        }
        Err(error) => {
            println!("FAIL {} {seconds:.1} s\n  {}", case.name, format!("{error:#}").replace('\n', "\n  "));
            tally.lock().failed += 1;
        }
    }
}

/// Each case has its own runtime, which ends all tasks that the case started.
fn runtime() -> Result<Runtime> {
    Ok(tokio::runtime::Builder::new_current_thread().enable_all().build()?)
}
