//! The host of an ACL: `*`, one address, or since Kafka 4.4 a subnet in CIDR notation (KIP-1276).

use std::net::IpAddr;

pub use ipnet::IpNet as Subnet;

use crate::WILDCARD;

/// Whether the host is meant as a subnet. Kafka before 4.4 stores such an ACL, but applies it to no client.
pub fn is_subnet(host: &str) -> bool {
    host.contains('/')
}

/// Like Kafka, this accepts an IPv6 address in brackets or with a zone, and a length with a sign or leading zeros.
pub fn parse_subnet(host: &str) -> Option<Subnet> {
    let (address, length) = host.split_once('/')?;
    let address = address.trim_start_matches('[').split([']', '%']).next()?;
    format!("{address}/{}", length.parse::<u8>().ok()?).parse().ok()
}

/// Whether an ACL for `outer` applies to all clients of `inner`. Two hosts that share a client always include one
/// another in one direction.
pub fn host_includes(outer: &str, inner: &str) -> bool {
    if outer == WILDCARD || outer == inner {
        return true;
    }
    match (addresses(outer), addresses(inner)) {
        (Some(outer), Some(inner)) => outer.contains(&inner),
        _ => false,
    }
}

fn addresses(host: &str) -> Option<Subnet> {
    if is_subnet(host) { parse_subnet(host) } else { host.parse::<IpAddr>().ok().map(Subnet::from) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_subnet_includes_its_addresses_and_its_smaller_subnets() {
        for inner in ["10.1.0.0", "10.1.255.255", "10.1.2.0/24", "10.1.9.9/16"] {
            assert!(host_includes("10.1.0.7/16", inner), "{inner}");
        }
        for inner in ["10.2.0.0", "10.0.0.0/8", "*", "::1", "a/b"] {
            assert!(!host_includes("10.1.0.7/16", inner), "{inner}");
        }
        for outer in ["2001:db8::/32", "[2001:db8::]/32", "2001:db8::%1/+032"] {
            assert!(host_includes(outer, "2001:db8:0:0:0:0:0:1"), "{outer}");
        }
        assert!(host_includes("10.0.0.1", "10.0.0.1/32"));
    }
}
