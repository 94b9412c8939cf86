//! Client connections: the listeners, frames in flight and their bounds, responses in order.
//!
//! Requests are interpreted by a [`Handler`], one for each connection, which the caller of the [`Listener`]
//! supplies.

mod budget;
mod connection;
mod failed_logins;
mod frame_reader;
mod inlet;
mod listener;
mod outdated;
mod outlet;
mod places;
mod refusals;
mod response;
mod unauthenticated;
mod window;

pub use self::budget::{Charge, Shares};
pub use self::connection::{Answer, CloseReason, Handler, Request, Started};
pub use self::failed_logins::FailedLogins;
pub use self::listener::{Listener, ListenerContext, connections_max};
pub use self::outdated::topic_of_outdated_read;
pub use self::refusals::Refusals;
pub use self::response::{Part, Response, head};
pub use self::window::ProduceWindow;
