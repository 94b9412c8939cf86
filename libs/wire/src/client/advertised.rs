//! Explains a failed connection to an address that comes from the cluster's metadata, not from the
//! configuration.

use towpath_env::files;

use super::error::ClientError;
use super::routed::Client;

const ADVERTISED_FIX: &str =
    "if the broker is running, make its address reachable from Towpath, or correct its advertised.listeners";

impl Client {
    pub(super) fn explain_advertised(&self, mut error: ClientError, broker_address: &str) -> ClientError {
        if error.is_other_cluster() || error.fix() == Some(files::FIX) {
            return error;
        }
        // Another address than the broker's is that of a token endpoint.
        if let ClientError::Unreachable { address, reason, fix, is_advertised } = &mut error
            && address.as_str() == broker_address
            && !self.config().bootstrap.contains(address)
        {
            reason.push_str("; this address is a broker's advertised listener");
            *fix = format!("{fix}; {ADVERTISED_FIX}");
            *is_advertised = true;
        }
        error
    }
}

impl ClientError {
    pub fn is_advertised_unreachable(&self) -> bool {
        matches!(self, ClientError::Unreachable { is_advertised: true, .. })
    }
}
