//! Failed authentications by address: the response to each is delayed longer than the previous one.

use std::collections::HashMap;
use std::net::IpAddr;
use std::time::Duration;

use parking_lot::Mutex;

/// Kafka's default for `connection.failed.authentication.delay.ms`: how long a failed login waits for its
/// answer.
const FAILED_LOGIN_DELAY: Duration = Duration::from_millis(100);
/// The longest delay. Clients wait for longer.
const FAILED_LOGIN_DELAY_MAX: Duration = Duration::from_secs(3);
/// After this time without a failure an address begins anew.
const FAILURES_FORGOTTEN_AFTER: Duration = Duration::from_secs(60);
/// Addresses whose failures are remembered. One of a thousand hosts that guess passwords may be forgotten.
const FAILING_MAX: usize = 1_000;

/// Recent failures.
#[derive(Default)]
pub struct FailedLogins {
    failing: Mutex<HashMap<IpAddr, Failures>>,
}

struct Failures {
    number: u32,
    last: Duration,
}

impl FailedLogins {
    /// Notes a failed login at `now`. Returns how long its answer must wait: twice as long each time.
    pub fn note(&self, address: IpAddr, now: Duration) -> Duration {
        let mut failing = self.failing.lock();
        let is_recent = |failures: &Failures| now.saturating_sub(failures.last) < FAILURES_FORGOTTEN_AFTER;
        if failing.len() >= FAILING_MAX {
            failing.retain(|_, failures| is_recent(failures));
        }
        if failing.len() >= FAILING_MAX {
            return FAILED_LOGIN_DELAY_MAX;
        }
        let failures = failing.entry(address.to_canonical()).or_insert(Failures { number: 0, last: now });
        if !is_recent(failures) {
            failures.number = 0;
        }
        let delay = FAILED_LOGIN_DELAY * (1 << failures.number.min(5));
        *failures = Failures { number: failures.number + 1, last: now };
        delay.min(FAILED_LOGIN_DELAY_MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_failed_login_of_an_address_waits_longer_until_it_pauses() {
        let failed = FailedLogins::default();
        let here = "10.0.0.7".parse().unwrap();
        let delays: Vec<u128> =
            (0..7).map(|second| failed.note(here, Duration::from_secs(second)).as_millis()).collect();
        assert_eq!(delays, [100, 200, 400, 800, 1_600, 3_000, 3_000]);
        assert_eq!(failed.note("10.0.0.8".parse().unwrap(), Duration::ZERO), FAILED_LOGIN_DELAY);
        assert_eq!(failed.note(here, Duration::from_secs(100)), FAILED_LOGIN_DELAY);
    }
}
