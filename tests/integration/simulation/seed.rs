//! The settings of this process's run, and the choices that follow from its seed.

use std::fmt::Debug;
use std::sync::LazyLock;

use towpath_env::Env;

/// The preloaded `getrandom` reads this variable too.
pub const SEED_VARIABLE: &str = "TOWPATH_SIMULATED_SEED";
pub const ONLY_VARIABLE: &str = "TOWPATH_ONLY";
pub const WITHOUT_VARIABLE: &str = "TOWPATH_WITHOUT";

pub static SEED: LazyLock<Option<u64>> = LazyLock::new(|| variable(SEED_VARIABLE)?.parse().ok());
/// The name of the safeguard that is switched off.
pub static WITHOUT: LazyLock<Option<String>> = LazyLock::new(|| variable(WITHOUT_VARIABLE));
/// Names of enum variants, separated by commas; see [`choose`]. With the name of a point, such as
/// `cutover:before:switch`, faults strike only there.
pub static ONLY: LazyLock<String> = LazyLock::new(|| variable(ONLY_VARIABLE).unwrap_or_default());

static CHOICES: LazyLock<Env> = LazyLock::new(|| Env::seeded(SEED.unwrap(), 0));
static NOISE: LazyLock<Env> = LazyLock::new(|| Env::seeded(!SEED.unwrap(), 0));
static ENDINGS: LazyLock<Env> = LazyLock::new(|| Env::seeded(SEED.unwrap() ^ (1 << 63), 0));
static AGENDAS: LazyLock<Env> = LazyLock::new(|| Env::seeded(SEED.unwrap() ^ (1 << 62), 0));
static WORKER_FAULTS: LazyLock<Env> = LazyLock::new(|| Env::seeded(SEED.unwrap() ^ (1 << 61), 0));

pub fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|value| !value.is_empty())
}

/// For the estate, the commands and the faults.
pub fn below(limit: u64) -> u64 {
    CHOICES.random_u64() % limit
}

pub fn one_in(count: u64) -> bool {
    below(count) == 0
}

/// For timing. It has its own sequence, so that one more request does not change a seed's commands.
pub fn noise(limit: u64) -> u64 {
    NOISE.random_u64() % limit
}

pub fn is_named<T: Debug>(option: &T) -> bool {
    ONLY.split(',').any(|name| name == format!("{option:?}"))
}

/// Chooses among the options that [`ONLY`] names, or among all if it names none of them.
pub fn choose<T: Copy + Debug>(options: &[T]) -> T {
    choose_with(&CHOICES, options)
}

/// As [`choose`], with a sequence of its own, so that the ending does not change a seed's steps and faults.
pub fn choose_for_ending<T: Copy + Debug>(options: &[T]) -> T {
    choose_with(&ENDINGS, options)
}

/// As [`choose`], with a sequence of its own. [`ONLY`] can also exclude an option, as in `-RetiredTopic`.
pub fn choose_for_agenda<T: Copy + Debug>(options: &[T]) -> T {
    let mut allowed = options.to_vec();
    allowed.retain(|option| !ONLY.split(',').any(|name| name == format!("-{option:?}")));
    assert!(!allowed.is_empty(), "{ONLY_VARIABLE} excludes all of {options:?}");
    choose_with(&AGENDAS, &allowed)
}

/// As [`choose`], with a sequence of its own, because the faults of workers are chosen when they strike.
pub fn choose_for_workers<T: Copy + Debug>(options: &[T]) -> T {
    choose_with(&WORKER_FAULTS, options)
}

fn choose_with<T: Copy + Debug>(sequence: &Env, options: &[T]) -> T {
    let named: Vec<T> = options.iter().copied().filter(is_named).collect();
    let options = if named.is_empty() { options } else { &named };
    options[(sequence.random_u64() % options.len() as u64) as usize]
}
