//! What a run prints: its history, what it has covered, and a checksum of all packets and stored objects.

use std::fmt::Display;
use std::hash::{DefaultHasher, Hasher};
use std::sync::LazyLock;

use parking_lot::Mutex;
use tracing_subscriber::fmt::format::Writer;

use crate::{seed, world};

pub const COVERED: &str = "covered: ";
pub const VIOLATION: &str = "violation: ";
pub const PASSED: &str = "passed with the checksum ";

static CHECKSUM: LazyLock<Mutex<DefaultHasher>> = LazyLock::new(Mutex::default);

/// Makes any panic end the run, also in a task that nothing awaits. `TOWPATH_LOG` adds the daemons' log.
pub fn begin() {
    std::panic::set_hook(Box::new(|panic| {
        note(format_args!("{VIOLATION}{}", panic.to_string().replace('\n', " ")));
        std::process::exit(1);
    }));
    if let Some(filter) = seed::variable("TOWPATH_LOG") {
        let timer: fn(&mut Writer<'_>) -> std::fmt::Result = |out| out.write_str(&prefix());
        tracing_subscriber::fmt().with_env_filter(filter).with_timer(timer).with_ansi(false).init();
    }
}

fn prefix() -> String {
    format!("{:8.3} {:?}", world::now() as f64 / 1_000.0, world::current())
}

pub fn note(event: impl Display) {
    println!("{} {event}", prefix());
}

/// An event that the runner counts over all seeds.
pub fn cover(event: impl Display) {
    note(format_args!("{COVERED}{event}"));
}

pub fn add_to_checksum(bytes: &[u8]) {
    let mut checksum = CHECKSUM.lock();
    checksum.write_u64(world::now());
    checksum.write(bytes);
}

pub fn end() {
    note(format_args!("{PASSED}{:016x}", CHECKSUM.lock().finish()));
}
