//! The start-up probe: does the store give the guarantees that Towpath's data depends on?

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::TryStreamExt;
use object_store::path::Path;
use object_store::{
    Error as ObjectError, GetOptions, GetRange, ObjectStore, ObjectStoreExt, PutMode, PutPayload,
};
use towpath_env::retry::{Failure, RetryPolicy, retry};
use towpath_env::{Env, Problem};

use crate::read::PAGE_TIMEOUT;
use crate::{StoreError, advice};

/// Concurrent puts-if-absent in one race. They are few, because a store may lock the object and let the
/// others wait for seconds each, as SeaweedFS 4.18 does.
const RACERS: usize = 3;
/// Races, each for its own object: where put-if-absent is not atomic, two puts succeed only now and then.
const RACES: usize = 14;
/// Time limit for a request, which moves a few bytes: a slower store cannot serve for acknowledging records.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// How long to retry while the store is busy or still starting.
const RETRY_TOTAL: Duration = Duration::from_secs(10);
/// Google Cloud Storage allows one change of a name per second, and rejects further ones with 429.
pub const CHANGE_INTERVAL: Duration = Duration::from_millis(1_100);
/// The object's content.
const BODY: &str = "towpath probe";

/// Checks that the store enforces put-if-absent (in sequence and in races), supports range reads, and is
/// strongly consistent: reads and listings show every write and delete at once. Deletes its objects. Retries
/// for ten seconds while the store does not answer.
///
/// `s3rver`, for example, reports success for every put whatever its condition, and is refused here.
///
/// # Errors
/// The guarantee that the store lacks, or the request that failed.
pub async fn probe(store: &Arc<dyn ObjectStore>, env: &Env) -> Result<(), StoreError> {
    retry(env, RetryPolicy::within(RETRY_TOTAL), || async {
        probe_once(store, env).await.map_err(|error| {
            if is_transient(&error) { Failure::Transient(error) } else { Failure::Permanent(error) }
        })
    })
    .await
}

/// Whether the same request may succeed a moment later.
fn is_transient(error: &StoreError) -> bool {
    matches!(error, StoreError::Request { answer, .. } if advice::is_transient(answer))
}

/// Uses new names, so that leftovers of an earlier attempt cannot interfere.
async fn probe_once(store: &Arc<dyn ObjectStore>, env: &Env) -> Result<(), StoreError> {
    let folder = Path::from(format!("probe/{}", env.uuid().simple()));
    let single = folder.clone().join("single");
    let raced = (0..RACES).map(|race| folder.clone().join(format!("raced-{race}"))).collect::<Vec<_>>();
    let verdict = async {
        check_put_if_absent(store, &single).await?;
        // Both finish before either fails, so that the error does not depend on timing.
        let reads = check_reads_after_write(store, &folder, &single);
        let (reads, ranges) = futures::future::join(reads, check_range_reads(store, &single)).await;
        reads.and(ranges)?;
        // All races at once, so that a slow store delays the start by one race only.
        let races = raced.iter().map(|path| race(store, path));
        let races = futures::future::try_join_all(races).await?;
        if !races.iter().any(|race| matches!(race, Race::Decided)) {
            let failed = races.into_iter().find_map(|race| match race {
                Race::Failed(error) => Some(error),
                Race::Decided | Race::Undecided => None,
            });
            let rule = format!(
                "in {RACES} attempts, none of {RACERS} concurrent puts-if-absent of one object succeeded"
            );
            return Err(failed.unwrap_or_else(|| no_put_if_absent(&rule)));
        }
        check_reads_after_delete(store, &folder, &single).await
    }
    .await;
    // Best effort: nothing reads what is left under `probe/`.
    let deletes =
        raced.iter().chain([&single]).map(|path| change("delete", path, move || store.delete(path)));
    futures::future::join_all(deletes).await;
    verdict
}

async fn check_put_if_absent(store: &Arc<dyn ObjectStore>, path: &Path) -> Result<(), StoreError> {
    match create(store, path, BODY).await {
        Ok(true) => {}
        Ok(false) => {
            let source = "it reports that a new name already exists".into();
            return Err(failed(
                "create",
                path,
                ObjectError::AlreadyExists { path: path.to_string(), source },
            ));
        }
        Err(StoreError::Request {
            answer: ObjectError::NotImplemented { .. } | ObjectError::NotSupported { .. },
            ..
        }) => return Err(no_put_if_absent("it does not support put-if-absent")),
        // Only this first request leaves open whether the store is reachable at all.
        Err(StoreError::Timeout { limit_ms, .. }) => {
            let message =
                format!("store probe: create {path}: no response to the first request within {limit_ms} ms");
            let fix = "check that the store is running at its endpoint (for S3, AWS_ENDPOINT_URL), and the routes and firewalls in between";
            return Err(Problem::new(message, fix).into());
        }
        Err(error) => return Err(error),
    }
    if create(store, path, "another body").await? {
        return Err(no_put_if_absent("it let a put-if-absent replace an object that exists"));
    }
    if read(store, path).await? != BODY {
        return Err(no_put_if_absent("it rejected a put-if-absent but replaced the object anyway"));
    }
    Ok(())
}

async fn check_reads_after_write(
    store: &Arc<dyn ObjectStore>,
    folder: &Path,
    path: &Path,
) -> Result<(), StoreError> {
    if !list(store, folder).await?.contains(path) {
        return Err(not_consistent("its listing does not show an object that was just written"));
    }
    let head = within("look for", path, store.head(path)).await?;
    if head.size != BODY.len() as u64 {
        return Err(not_consistent("it reports a size that differs from what was written"));
    }
    let missing = folder.clone().join("never-written");
    match within("read the missing", &missing, store.get(&missing)).await {
        Err(StoreError::Request { answer: ObjectError::NotFound { .. }, .. }) => Ok(()),
        Err(error) => Err(error),
        Ok(_) => Err(not_consistent("it returns an object that was never written")),
    }
}

/// A segment is read in ranges: its footer by the distance from the end, its pages by their position.
async fn check_range_reads(store: &Arc<dyn ObjectStore>, path: &Path) -> Result<(), StoreError> {
    let end = BODY.len() as u64;
    let cases: [(GetRange, Range<usize>); 3] = [
        (GetRange::Bounded(8..11), 8..11),
        (GetRange::Suffix(5), BODY.len() - 5..BODY.len()),
        // Longer than the object, as for a small segment: all of it.
        (GetRange::Suffix(end * 2), 0..BODY.len()),
    ];
    for (range, expected) in cases {
        let options = GetOptions { range: Some(range.clone()), ..GetOptions::default() };
        let get = async { store.get_opts(path, options).await?.bytes().await };
        match within("read a range of", path, get).await {
            Ok(bytes) if bytes == BODY[expected] => {}
            Ok(bytes) => {
                let rule = format!("{range} of an object returned {} wrong bytes", bytes.len());
                return Err(no_range_reads(&rule));
            }
            Err(StoreError::Request { answer, .. }) if !advice::is_transient(&answer) => {
                let rule = format!("{range} of an object: {}", advice::message(&answer));
                return Err(no_range_reads(&rule));
            }
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

/// The outcome of concurrent puts-if-absent of one object.
enum Race {
    /// One succeeded, the object has its content, and at least one other was rejected.
    Decided,
    /// None succeeded: a store may ask all of them to retry.
    Undecided,
    /// The responses prove nothing, because a request failed with this error or timed out.
    Failed(StoreError),
}

/// Among so many concurrent requests some may fail in transit or time out; that says nothing about
/// put-if-absent.
async fn race(store: &Arc<dyn ObjectStore>, path: &Path) -> Result<Race, StoreError> {
    let names = (0..RACERS).map(|racer| format!("racer {racer}")).collect::<Vec<_>>();
    let puts = names.iter().map(|name| create(store, path, name));
    let (mut winners, mut has_loser, mut failed) = (Vec::new(), false, None);
    for (name, outcome) in names.iter().zip(futures::future::join_all(puts).await) {
        match outcome {
            Ok(true) => winners.push(name),
            Ok(false) => has_loser = true,
            Err(StoreError::Timeout { limit_ms, .. }) => failed = Some(race_timed_out(path, limit_ms)),
            Err(error) if is_transient(&error) => failed = Some(error),
            Err(error) => return Err(error),
        }
    }
    match winners[..] {
        [] => Ok(failed.map_or(Race::Undecided, Race::Failed)),
        [winner] => match read(store, path).await {
            Ok(body) if body == winner.as_str() => {
                Ok(failed.filter(|_| !has_loser).map_or(Race::Decided, Race::Failed))
            }
            Ok(_) => Err(no_put_if_absent(
                "after concurrent puts-if-absent, it did not keep the object of the successful put",
            )),
            Err(error) if is_transient(&error) => Ok(Race::Failed(error)),
            Err(error) => Err(error),
        },
        _ => {
            let rule =
                format!("of {RACERS} concurrent puts-if-absent of one object, {} succeeded", winners.len());
            Err(no_put_if_absent(&rule))
        }
    }
}

async fn check_reads_after_delete(
    store: &Arc<dyn ObjectStore>,
    folder: &Path,
    path: &Path,
) -> Result<(), StoreError> {
    change("delete", path, || store.delete(path)).await?;
    match within("read the deleted", path, store.get(path)).await {
        Err(StoreError::Request { answer: ObjectError::NotFound { .. }, .. }) => {}
        Err(error) => return Err(error),
        Ok(_) => return Err(not_consistent("it returns an object that was just deleted")),
    }
    if list(store, folder).await?.contains(path) {
        return Err(not_consistent("its listing shows an object that was just deleted"));
    }
    Ok(())
}

/// Whether the put-if-absent created the object.
async fn create(store: &Arc<dyn ObjectStore>, path: &Path, body: &str) -> Result<bool, StoreError> {
    let payload = PutPayload::from_bytes(Bytes::copy_from_slice(body.as_bytes()));
    match change("create", path, || store.put_opts(path, payload.clone(), PutMode::Create.into())).await {
        Ok(_) => Ok(true),
        Err(StoreError::Request {
            answer: ObjectError::AlreadyExists { .. } | ObjectError::Precondition { .. },
            ..
        }) => Ok(false),
        Err(error) => Err(error),
    }
}

async fn read(store: &Arc<dyn ObjectStore>, path: &Path) -> Result<Bytes, StoreError> {
    within("read", path, async { store.get(path).await?.bytes().await }).await
}

async fn list(store: &Arc<dyn ObjectStore>, folder: &Path) -> Result<Vec<Path>, StoreError> {
    let listed = store.list(Some(folder)).map_ok(|object| object.location).try_collect();
    within_limit(PAGE_TIMEOUT, "list", folder, listed).await
}

/// Creates or deletes an object, and waits out the rate limit of its name. A new attempt of the whole probe
/// would hit that limit again.
async fn change<T, F: Future<Output = Result<T, ObjectError>>>(
    action: &'static str,
    path: &Path,
    request: impl Fn() -> F,
) -> Result<T, StoreError> {
    for _ in 0..RACERS {
        match within(action, path, request()).await {
            Err(StoreError::Request { answer, .. }) if advice::is_rate_limited(&answer) => {}
            result => return result,
        }
        tokio::time::sleep(CHANGE_INTERVAL).await;
    }
    within(action, path, request()).await
}

/// Runs one request within its time limit.
async fn within<T>(
    action: &'static str,
    path: &Path,
    request: impl Future<Output = Result<T, ObjectError>>,
) -> Result<T, StoreError> {
    within_limit(REQUEST_TIMEOUT, action, path, request).await
}

async fn within_limit<T>(
    limit: Duration,
    action: &'static str,
    path: &Path,
    request: impl Future<Output = Result<T, ObjectError>>,
) -> Result<T, StoreError> {
    match tokio::time::timeout(limit, request).await {
        Ok(answer) => answer.map_err(|answer| failed(action, path, answer)),
        Err(_) => Err(StoreError::Timeout { action, path: path.to_string(), limit_ms: limit.as_millis() }),
    }
}

fn race_timed_out(path: &Path, limit_ms: u128) -> StoreError {
    let message = format!(
        "store probe: {RACERS} concurrent puts-if-absent of {path}: no response within {limit_ms} ms, although the \
         store responds to single requests"
    );
    let fix = "upgrade the store, or check its log for lock waits on conditional writes (If-None-Match: *); docs/compatibility.md \
               lists the tested stores";
    Problem::new(message, fix).into()
}

fn failed(action: &'static str, path: &Path, answer: ObjectError) -> StoreError {
    StoreError::Request { action, path: path.to_string(), answer }
}

fn no_put_if_absent(rule: &str) -> StoreError {
    unfit(rule, "enforces put-if-absent (If-None-Match: *), as Amazon S3, MinIO, SeaweedFS and file:// do")
}

fn no_range_reads(rule: &str) -> StoreError {
    unfit(
        rule,
        "supports range reads from the start and from the end of an object (Range: bytes=-N), as Amazon S3 does",
    )
}

fn not_consistent(rule: &str) -> StoreError {
    unfit(
        rule,
        "makes every write and delete visible immediately, in reads and in listings, as Amazon S3 does",
    )
}

/// The store lacks a guarantee without which records would be lost.
fn unfit(rule: &str, need: &str) -> StoreError {
    let message = format!("store probe: this store is not suitable for Towpath: {rule}");
    Problem::new(message, format!("use a store that {need}")).into()
}

#[cfg(test)]
mod tests {
    use object_store::memory::InMemory;

    use super::*;
    use crate::fault::{Faults, FaultyStore};

    #[tokio::test]
    async fn memory_and_folder_stores_pass_and_are_empty_afterwards() {
        let folder = tempfile::tempdir().unwrap();
        for url in ["memory://".to_owned(), format!("file://{}", folder.path().display())] {
            let store = crate::open_store(&url).await.unwrap();
            probe(&store, &Env::real()).await.unwrap();
            assert_eq!(store.list(None).try_collect::<Vec<_>>().await.unwrap(), []);
        }
    }

    #[tokio::test]
    async fn a_store_that_ignores_put_if_absent_is_refused() {
        let faults = Faults { ignores_conditions: true, ..Faults::NONE };
        let store: Arc<dyn ObjectStore> = FaultyStore::new(Arc::new(InMemory::new()), Env::real(), faults);
        let error = probe(&store, &Env::real()).await.unwrap_err();
        assert!(error.to_string().contains("put-if-absent"), "{error}");
    }

    #[tokio::test]
    async fn a_store_whose_listing_lags_is_refused() {
        let faults = Faults { hides_from_listings: true, ..Faults::NONE };
        let store: Arc<dyn ObjectStore> = FaultyStore::new(Arc::new(InMemory::new()), Env::real(), faults);
        let error = probe(&store, &Env::real()).await.unwrap_err();
        assert!(error.to_string().contains("listing"), "{error}");
    }

    #[tokio::test(start_paused = true)]
    async fn a_store_whose_put_if_absent_is_not_atomic_is_refused() {
        let delay_max = Duration::from_millis(5);
        let faults = Faults { non_atomic_create: true, delay_max, ..Faults::NONE };
        let env = Env::seeded(3, 0);
        let store: Arc<dyn ObjectStore> = FaultyStore::new(Arc::new(InMemory::new()), env.clone(), faults);
        let error = probe(&store, &env).await.unwrap_err();
        assert!(error.to_string().contains("puts-if-absent of one object"), "{error}");
    }

    #[tokio::test]
    async fn a_store_that_ignores_ranges_is_refused() {
        let faults = Faults { ignores_ranges: true, ..Faults::NONE };
        let store: Arc<dyn ObjectStore> = FaultyStore::new(Arc::new(InMemory::new()), Env::real(), faults);
        let error = probe(&store, &Env::real()).await.unwrap_err();
        assert!(error.to_string().contains("supports range reads"), "{error}");
    }

    #[tokio::test(start_paused = true)]
    async fn a_store_that_is_busy_for_a_while_passes() {
        let env = Env::seeded(3, 0);
        let store = FaultyStore::new(
            Arc::new(InMemory::new()),
            env.clone(),
            Faults { refusals: 1_000, ..Faults::NONE },
        );
        let calm = async {
            env.sleep(Duration::from_secs(3)).await;
            store.set_faults(Faults::NONE);
        };
        let asked: Arc<dyn ObjectStore> = store.clone();
        let (verdict, ()) = tokio::join!(probe(&asked, &env), calm);
        verdict.unwrap();
    }

    #[tokio::test(start_paused = true)]
    async fn a_store_that_fails_one_request_in_twenty_passes() {
        let faults = Faults { refusals: 25, lost_answers: 25, ..Faults::NONE };
        for seed in 0..50 {
            let env = Env::seeded(seed, 0);
            let store: Arc<dyn ObjectStore> =
                FaultyStore::new(Arc::new(InMemory::new()), env.clone(), faults);
            probe(&store, &env).await.unwrap_or_else(|error| panic!("seed {seed}: {error}"));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_store_that_never_answers_is_a_timeout() {
        let env = Env::seeded(3, 0);
        let store: Arc<dyn ObjectStore> = FaultyStore::new(
            Arc::new(InMemory::new()),
            env.clone(),
            Faults { silences: 1_000, ..Faults::NONE },
        );
        let error = probe(&store, &env).await.unwrap_err();
        assert!(error.to_string().contains("no response to the first request within 10000 ms"), "{error}");
        assert!(error.to_string().contains("AWS_ENDPOINT_URL"), "{error}");
        // The first request and the clean-up, each within its time limit.
        assert!(env.elapsed() < REQUEST_TIMEOUT * 2 + Duration::from_secs(1));
    }

    #[tokio::test(start_paused = true)]
    async fn a_store_that_allows_one_change_of_a_name_per_second_is_checked_like_any_other() {
        for ignores_conditions in [false, true] {
            let env = Env::seeded(3, 0);
            let faults =
                Faults { change_interval: Duration::from_secs(1), ignores_conditions, ..Faults::NONE };
            let store: Arc<dyn ObjectStore> =
                FaultyStore::new(Arc::new(InMemory::new()), env.clone(), faults);
            let verdict =
                probe(&store, &env).await.map_err(|error| error.to_string().contains("not suitable"));
            assert_eq!(verdict, if ignores_conditions { Err(true) } else { Ok(()) });
            assert!(env.elapsed() < Duration::from_secs(5), "{:?}", env.elapsed());
            assert_eq!(store.list(None).try_collect::<Vec<_>>().await.unwrap(), []);
        }
    }

    fn with_lock_wait(env: &Env, lock_wait: Duration) -> Arc<dyn ObjectStore> {
        FaultyStore::new(Arc::new(InMemory::new()), env.clone(), Faults { lock_wait, ..Faults::NONE })
    }

    #[tokio::test(start_paused = true)]
    async fn a_store_that_serves_racing_puts_seconds_apart_passes_without_a_timeout() {
        let env = Env::seeded(3, 0);
        let store = with_lock_wait(&env, Duration::from_secs(3));
        probe(&store, &env).await.unwrap();
        assert!(env.elapsed() < REQUEST_TIMEOUT, "{:?}", env.elapsed());
        assert_eq!(store.list(None).try_collect::<Vec<_>>().await.unwrap(), []);
    }

    #[tokio::test(start_paused = true)]
    async fn a_race_counts_only_if_a_put_was_rejected_and_its_timeout_does_not_blame_the_network() {
        let env = Env::seeded(3, 0);
        // The second put of each race is rejected in time, the third is not.
        probe(&with_lock_wait(&env, Duration::from_secs(7)), &env).await.unwrap();
        let error =
            probe(&with_lock_wait(&env, Duration::from_secs(60)), &env).await.unwrap_err().to_string();
        assert!(
            error.contains("concurrent puts-if-absent of probe/") && error.contains("10000 ms"),
            "{error}"
        );
        assert!(!error.contains("DNS") && !error.contains("AWS_ENDPOINT_URL"), "{error}");
    }

    #[tokio::test(start_paused = true)]
    async fn a_later_request_that_times_out_is_named_and_does_not_blame_the_network() {
        let env = Env::seeded(3, 0);
        let faults = Faults { listing: Duration::from_secs(60), ..Faults::NONE };
        let store: Arc<dyn ObjectStore> = FaultyStore::new(Arc::new(InMemory::new()), env.clone(), faults);
        let error = probe(&store, &env).await.unwrap_err().to_string();
        assert!(error.contains("list probe/") && error.contains("responded to earlier requests"), "{error}");
        assert!(!error.contains("DNS") && !error.contains("AWS_ENDPOINT_URL"), "{error}");
    }
}
