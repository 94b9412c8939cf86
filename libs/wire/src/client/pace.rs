//! Spaces new connections to a broker that limits their rate. With IAM, the smallest brokers of Amazon MSK
//! accept four a second.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use towpath_env::Env;

use super::error::ClientError;
use super::learned::Learned;

const SPACING_MS: i64 = 50;
/// After a rejection. The limit also counts the connections of applications, so this leaves some for them.
const SLOW_SPACING_MS: i64 = 350;
const SLOW_FOR_MS: i64 = 60_000;

/// The pace of each broker, by address.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct ConnectionPace(Learned<HashMap<String, BrokerPace>>);

#[derive(Clone, Default)]
struct BrokerPace {
    /// The lock is the queue of waiting connections. A caller that gives up does not use a turn.
    last_turn_ms: Arc<tokio::sync::Mutex<i64>>,
    slow_until_ms: i64,
}

impl ConnectionPace {
    pub async fn wait_for_turn(&self, address: &str, env: &Env) {
        let broker = || self.0.lock().entry(address.to_owned()).or_default().clone();
        let mut last_turn_ms = broker().last_turn_ms.lock_owned().await;
        let spacing_ms = if env.now_ms() < broker().slow_until_ms { SLOW_SPACING_MS } else { SPACING_MS };
        let wait_ms = (*last_turn_ms + spacing_ms - env.now_ms()).clamp(0, spacing_ms);
        env.sleep(Duration::from_millis(wait_ms.unsigned_abs())).await;
        *last_turn_ms = env.now_ms();
    }

    pub fn slow_down(&self, address: &str, env: &Env) {
        self.0.lock().entry(address.to_owned()).or_default().slow_until_ms = env.now_ms() + SLOW_FOR_MS;
    }
}

/// Amazon MSK uses the error code of wrong credentials, so only the broker's message shows the difference.
pub(super) fn is_rate_limit(error: &ClientError) -> bool {
    matches!(error, ClientError::Authentication { reason, .. } if reason.contains("Too many connects"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_the_broker_that_rejected_a_connection_gets_fewer_than_four_a_second() {
        let (env, pace) = (Env::seeded(1, 1_000_000), ConnectionPace::default());
        let five_take = async |address: &str| {
            let began = env.elapsed();
            futures::future::join_all([(); 5].map(|()| pace.wait_for_turn(address, &env))).await;
            (env.elapsed() - began).as_millis()
        };
        pace.clone().slow_down("a:1", &env);
        assert!(five_take("a:1").await > 1_000);
        assert!((200..250).contains(&five_take("b:1").await));
        env.sleep(Duration::from_secs(60)).await;
        assert!(five_take("a:1").await < 250);
    }
}
