//! The sessions of logged-in users. They exist only in memory, so a restart or a takeover ends them.

use std::collections::HashMap;

use parking_lot::Mutex;
use towpath_env::Env;
use towpath_linker::http::guard::Caller;

/// A further login with the same token ends its oldest session.
const PER_TOKEN_MAX: usize = 100;

#[derive(Clone)]
pub struct Session {
    pub caller: Caller,
    /// Every form carries this secret, which a page of another site cannot read.
    pub csrf: String,
    expires_ms: i64,
}

pub struct Sessions {
    env: Env,
    lifetime_ms: u64,
    /// By the digest of the cookie, so that the time of a lookup reveals nothing about a cookie.
    all: Mutex<HashMap<blake3::Hash, Session>>,
    /// The session of every visitor of a service without tokens.
    pub local: Session,
}

impl Sessions {
    pub fn new(env: Env, lifetime_ms: u64) -> Sessions {
        let local = Session { caller: Caller::Unauthenticated, csrf: secret(&env), expires_ms: i64::MAX };
        Sessions { env, lifetime_ms, all: Mutex::default(), local }
    }

    /// Returns the cookie's value.
    pub fn begin(&self, caller: Caller) -> String {
        let (cookie, now_ms) = (secret(&self.env), self.env.now_ms());
        let mut all = self.all.lock();
        all.retain(|_, session| session.expires_ms > now_ms);
        let own: Vec<_> = all.iter().filter(|(_, session)| session.caller == caller).collect();
        let oldest = own.iter().min_by_key(|(_, session)| session.expires_ms).map(|(key, _)| **key);
        if let Some(oldest) = oldest.filter(|_| own.len() >= PER_TOKEN_MAX) {
            all.remove(&oldest);
        }
        let expires_ms = now_ms.saturating_add_unsigned(self.lifetime_ms);
        all.insert(blake3::hash(cookie.as_bytes()), Session { caller, csrf: secret(&self.env), expires_ms });
        cookie
    }

    pub fn get(&self, cookie: &str) -> Option<Session> {
        let session = self.all.lock().get(&blake3::hash(cookie.as_bytes())).cloned();
        session.filter(|session| session.expires_ms > self.env.now_ms())
    }

    pub fn end(&self, cookie: &str) {
        self.all.lock().remove(&blake3::hash(cookie.as_bytes()));
    }
}

fn secret(env: &Env) -> String {
    let mut bytes = [0; 32];
    env.fill(&mut bytes);
    hex::encode(bytes)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use towpath_linker_base::config::Role;

    use super::*;

    fn holder(name: &str) -> Caller {
        Caller::Holder { name: name.into(), role: Role::Viewer }
    }

    #[tokio::test(start_paused = true)]
    async fn a_session_ends_at_its_expiry_or_at_logout() {
        let sessions = Sessions::new(Env::seeded(1, 0), 1_000);
        let (first, second) = (sessions.begin(holder("ann")), sessions.begin(holder("ann")));
        sessions.end(&first);
        tokio::time::advance(Duration::from_millis(999)).await;
        assert!(sessions.get(&first).is_none() && sessions.get(&second).is_some());
        tokio::time::advance(Duration::from_millis(1)).await;
        assert!(sessions.get(&second).is_none());
    }

    #[tokio::test(start_paused = true)]
    async fn many_logins_end_only_the_sessions_of_the_same_token() {
        let sessions = Sessions::new(Env::seeded(1, 0), 1_000);
        let (other, oldest) = (sessions.begin(holder("bob")), sessions.begin(holder("ann")));
        tokio::time::advance(Duration::from_millis(1)).await;
        for _ in 0..PER_TOKEN_MAX {
            sessions.begin(holder("ann"));
        }
        assert!(sessions.get(&other).is_some() && sessions.get(&oldest).is_none());
        assert_eq!(sessions.all.lock().len(), PER_TOKEN_MAX + 1);
    }
}
