//! Keeps linked families running: starts them, serializes changes to them, and records their state and their outages.

mod adopt;
pub(crate) mod alarms;
pub(crate) mod claims;
pub(crate) mod evidence;
pub(crate) mod hold;
mod imports;
pub(crate) mod locks;
pub(crate) mod outages;
pub(crate) mod pins;
mod sheets;
pub(crate) mod start;
pub(crate) mod surveys;
pub(crate) mod watch;
