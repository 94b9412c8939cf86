//! Finds and renews the credentials of AWS and Google Cloud, for stores, catalogs and the login to Amazon MSK.
//!
//! A machine usually has an identity of its own, which often has other permissions than the one that its operator has
//! named. This crate therefore selects exactly one source of credentials, and fails if that source fails. `reqsign`
//! speaks the protocols of the services that issue them.

#![forbid(unsafe_code)]

pub mod aws;
mod error;
pub mod google;
mod issuers;
#[cfg(test)]
mod mock;
mod renewal;
mod variables;

pub use error::{Error, ErrorKind};
pub use renewal::{Issued, Provider, renewed, renewed_from};
pub use variables::Variables;
