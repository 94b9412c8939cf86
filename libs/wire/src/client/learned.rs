//! What connections learn about a cluster, shared by all clones of its configuration.

use std::fmt;
use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};

/// It is no part of the configuration's value, so any two are equal.
#[derive(Clone, Default)]
pub struct Learned<T>(Arc<Mutex<T>>);

impl<T> Learned<T> {
    pub(super) fn lock(&self) -> MutexGuard<'_, T> {
        self.0.lock()
    }
}

impl<T> fmt::Debug for Learned<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("..")
    }
}

impl<T> PartialEq for Learned<T> {
    fn eq(&self, _: &Learned<T>) -> bool {
        true
    }
}

impl<T> Eq for Learned<T> {}
