//! Authentication and authorization of clients.
//!
//! [`Authorizer`] decides by the ACLs in the metadata. Request handlers in [`crate::api`] call it through an
//! [`Access`].

pub mod acl;
mod audit_log;
mod authorizer;
mod login;
pub mod oauth;
mod principal;
mod principal_mapping;
mod scram;
#[cfg(test)]
mod subject_tests;
mod tls;
mod users;

pub use audit_log::note_change;
pub use authorizer::{Access, Authorizer, AuthorizerKind};
pub use login::{Login, Refused, Step};
pub use principal::Principal;
pub use principal_mapping::PrincipalMapping;
pub use tls::ServerTls;
pub use users::Users;
