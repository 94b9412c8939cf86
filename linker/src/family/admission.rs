//! What the next step says while the target would reject the family's applications.

use towpath_api::Wait;

use crate::family::Running;
use crate::link::access::admission::Admission;

impl Running {
    /// `None` until the first check has ended.
    pub(crate) fn admission(&self) -> Option<Admission> {
        match &self.access {
            Some(access) => access.admission(),
            None => self.admission_watch.latest(),
        }
    }

    pub(super) fn admission_wait(&self) -> Option<Wait> {
        let obstacle = self.admission()?.obstacle?;
        Some(Wait::new(
            format!("an administrator of {}", self.link.target.name),
            obstacle.reason,
            obstacle.fix,
        ))
    }
}
