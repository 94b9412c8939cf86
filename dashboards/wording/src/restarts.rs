//! The restarts of a family's link. Nothing is mirrored while no linking service runs, and no service can record that
//! time, so the report bounds it by the entries before and after.

use towpath_dashboards::quantity::{At, Millis};
use towpath_plans::evidence::Body;

use super::sentence::plural;

#[derive(Default)]
pub struct Restarts {
    is_linked: bool,
    /// The last entry that a running link must have written.
    running_at: At,
    /// A start that fails is repeated, and each attempt has an entry.
    is_starting: bool,
    count: i64,
    /// The longest time between a start and `running_at`, with that start.
    longest: Option<(Millis, At)>,
}

impl Restarts {
    pub fn take(&mut self, body: &Body, at: At) {
        match body {
            Body::LinkChanged { to, .. } => self.is_linked = !to.is_over(),
            Body::TopicLinked { .. } => self.is_linked = true,
            Body::ClustersSeen { .. } if self.is_linked => {
                if !self.is_starting {
                    self.count += 1;
                }
                self.is_starting = true;
                self.longest = self.longest.max(Some((Millis(at.0 - self.running_at.0), at)));
                return;
            }
            Body::Alarm { .. } | Body::Checkpoint { .. } if self.is_starting => return,
            _ => {}
        }
        self.is_starting = false;
        self.running_at = at;
    }

    pub fn sentence(&self) -> Option<String> {
        let (gap, at) = self.longest?;
        Some(format!(
            "The link had {}, and may have been down for {gap} before the one at {at}. Consumers of mirrored records \
             may have waited meanwhile, which the pauses of moves do not include.",
            plural(self.count, "restart")
        ))
    }
}
