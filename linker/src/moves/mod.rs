//! Moving consumer groups: carries out what [`towpath_plans::transition`] decides, one step at a time.
//!
//! A verb begins in [`mover`]. The journal is written before each effect; [`executor`] alone does both, and [`effects`] has each
//! effect, with [`preflight`], [`drain`] and [`verify`] for the long ones. [`source_side`] stops the group at the source, keeps it
//! stopped, and lets it go. [`duties`] is what a group needs while nothing moves: positions synced, the fence kept alive, an
//! eye on whoever is left behind.

mod carriers;
mod clock;
mod complete;
mod drain;
mod duties;
mod effects;
mod ending;
mod executor;
pub mod failpoint;
mod findings;
mod gauges;
mod journal;
mod mover;
mod observe;
mod preflight;
mod run;
mod sheet;
mod source_side;
mod status;
mod stop;
mod verify;
mod without_target;

pub use carriers::Carriers;
pub use gauges::GroupGauges;
pub use mover::{Held, Mover};
pub use sheet::ways_back;
pub use without_target::{Lost, ReadsOn, SourceAlone};
