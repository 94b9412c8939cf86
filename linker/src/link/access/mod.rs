//! Who may use a family's topics: the ACLs, quotas and users of its applications, and the permissions of Towpath itself.

pub mod admission;
mod changes;
pub(crate) mod exposure;
mod logins;
pub mod permissions;
pub mod quotas;
mod removals;
pub mod strimzi;
pub mod sync;
