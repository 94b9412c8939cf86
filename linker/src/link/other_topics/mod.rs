//! The topics that applications use without committing offsets for them: the evidence for the gate `topics`,
//! and the alarms.

mod alarms;
mod elsewhere;
mod evidence;
mod history;
mod members;
mod patterns;
mod subscriptions;
mod survey;
mod target_only;

pub use alarms::{OtherTopics, unclaimed_alarms};
pub use evidence::Need;
pub use survey::{Listings, TopicSurvey, TopicSurveys};
