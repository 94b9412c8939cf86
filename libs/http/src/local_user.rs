//! Finds the user of a client on this machine. TCP has no `SO_PEERCRED`, but Linux lists the owner of each socket.

use std::fs::File;
use std::io::{BufRead, BufReader};
use std::net::{IpAddr, SocketAddr};

/// A listing can skip a socket while other sockets close.
const ATTEMPTS: usize = 3;

/// The user ID that owns the client's socket. `None` if no process on this machine has that socket open.
pub(crate) fn of_client(server: SocketAddr, client: SocketAddr) -> Option<u32> {
    // A JVM reaches an IPv4 address through an IPv6 socket.
    ["/proc/self/net/tcp", "/proc/self/net/tcp6"].repeat(ATTEMPTS).into_iter().find_map(|table| {
        let mut lines = BufReader::new(File::open(table).ok()?).lines().map_while(Result::ok);
        lines.find_map(|line| owner_in(&line, server, client))
    })
}

fn owner_in(line: &str, server: SocketAddr, client: SocketAddr) -> Option<u32> {
    let columns = Vec::from_iter(line.split_whitespace());
    let [_, local, remote, _, _, _, _, user, _, inode, ..] = columns[..] else { return None };
    // A socket that its process has closed has no inode, and is listed as root's.
    let is_open = inode != "0";
    if is_open && is_address(local, client) && is_address(remote, server) { user.parse().ok() } else { None }
}

fn is_address(column: &str, expected: SocketAddr) -> bool {
    let Some((address, port)) = column.split_once(':') else { return false };
    u16::from_str_radix(port, 16) == Ok(expected.port())
        && parse_ip(address).is_some_and(|address| address.to_canonical() == expected.ip().to_canonical())
}

/// The kernel prints each four bytes as one number in the machine's byte order.
fn parse_ip(hex: &str) -> Option<IpAddr> {
    let mut bytes = Vec::new();
    for word in hex.as_bytes().chunks(8) {
        bytes.extend(u32::from_str_radix(str::from_utf8(word).ok()?, 16).ok()?.to_ne_bytes());
    }
    match <[u8; 4]>::try_from(bytes) {
        Ok(v4) => Some(v4.into()),
        Err(bytes) => <[u8; 16]>::try_from(bytes).ok().map(IpAddr::from),
    }
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, TcpStream};

    use super::*;

    #[test]
    fn a_client_has_a_user_only_until_it_closes_its_socket() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let server = listener.local_addr().unwrap();
        let client = TcpStream::connect(server).unwrap();
        let (_accepted, address) = listener.accept().unwrap();
        assert_eq!(of_client(server, address), Some(rustix::process::geteuid().as_raw()));
        drop(client);
        assert_eq!(of_client(server, address), None);
    }
}
