//! What the service has observed of the passwords in `clusters.NAME.users`. All families of a target share it,
//! so that a user logs in once for all of them.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;

/// A hash of a password.
pub type Fingerprint = [u8; 32];

#[derive(Clone, Default)]
pub struct KnownLogins(Arc<Mutex<BTreeMap<String, KnownLogin>>>);

/// What is known of one user.
#[derive(Default)]
pub struct KnownLogin {
    /// The configured password when the service first read it, or last set it on the target.
    pub applied: Option<Fingerprint>,
    /// The latest login on each cluster, by the cluster's name.
    pub tests: BTreeMap<String, LoginTest>,
}

#[derive(Clone, Copy)]
pub struct LoginTest {
    pub password: Fingerprint,
    /// Consecutive ones; 0 if the password was accepted.
    pub rejections: u32,
    /// On the monotonic clock.
    pub tested_at: Duration,
    /// The login is not tested again for this long.
    pub lasts: Duration,
}

impl KnownLogins {
    pub fn with<T>(&self, user: &str, access: impl FnOnce(&mut KnownLogin) -> T) -> T {
        access(self.0.lock().entry(user.to_owned()).or_default())
    }
}

impl fmt::Debug for KnownLogins {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("..")
    }
}
