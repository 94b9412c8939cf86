//! Authentication of clients: TLS, and the SASL mechanisms. [`crate::authorizer`] decides what they may do.

mod login;
pub mod oauth;
mod principal_mapping;
mod scram;
#[cfg(test)]
mod subject_tests;
mod tls;
mod users;

pub use login::{Login, Refused, Step};
pub use principal_mapping::PrincipalMapping;
pub use tls::ServerTls;
pub use users::Users;
