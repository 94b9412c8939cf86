//! The address that the broker advertises.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use dns_lookup::AddrInfoHints;
use towpath_env::Env;

/// How long the resolver may take to find this machine's own name.
const RESOLVER_TIMEOUT: Duration = Duration::from_secs(2);

/// Host and port for the clients of a listener at `bound`: those configured, or else the address itself. No
/// client can connect to a wildcard address (`0.0.0.0`, `::`): it stands for this machine's name, as in
/// Apache Kafka.
pub async fn advertised(configured: &Option<(String, u16)>, bound: SocketAddr, env: &Env) -> (String, u16) {
    let (host, port) = match configured {
        Some((host, 0)) => (host.clone(), bound.port()),
        Some(advertised) => advertised.clone(),
        None => (bound.ip().to_string(), bound.port()),
    };
    if !is_wildcard(&host) {
        return (host, port);
    }
    let short = rustix::system::uname().nodename().to_string_lossy().into_owned();
    let Some(name) = for_others(&short, canonical(short.clone(), env).await) else {
        tracing::warn!(
            "the host name {short:?} does not resolve, so the broker advertises localhost:{port}, which clients on \
             other hosts cannot reach; fix: set `advertised` (--advertise) to HOST:PORT, with a name that clients \
             can resolve"
        );
        return ("localhost".to_owned(), port);
    };
    match configured {
        Some(_) => tracing::warn!(
            "clients cannot connect to {host:?}, so the broker advertises {name}:{port} instead; fix: pass \
             --advertise HOST:PORT with a name that clients can resolve"
        ),
        None => {
            tracing::info!(
                "advertised address: {name}:{port}; `advertised` (--advertise HOST:PORT) changes it"
            )
        }
    }
    (name, port)
}

/// `--advertise :9092` gives an empty host.
fn is_wildcard(host: &str) -> bool {
    host.is_empty() || host.parse::<IpAddr>().is_ok_and(|address| address.to_canonical().is_unspecified())
}

/// The full name that the resolver has for a name: clients in another domain can't resolve the short one.
/// `None`: there is no address for it, or no answer in time.
async fn canonical(name: String, env: &Env) -> Option<String> {
    let lookup = move || {
        let hints = AddrInfoHints { flags: libc::AI_CANONNAME, ..AddrInfoHints::default() };
        let found = dns_lookup::getaddrinfo(Some(&name), None, Some(hints)).ok()?.next()?.ok()?;
        Some(found.canonname.unwrap_or(name))
    };
    tokio::select! {
        found = tokio::task::spawn_blocking(lookup) => found.ok().flatten(),
        () = env.sleep(RESOLVER_TIMEOUT) => None,
    }
}

/// The name by which others find this machine, of its own and what that resolves to. Many `/etc/hosts` list
/// it as another name of `localhost`, which would lead others to themselves.
fn for_others(short: &str, canonical: Option<String>) -> Option<String> {
    let is_local = |name: &str| name.split('.').next().is_none_or(|host| host.ends_with("localhost"));
    let canonical = canonical?;
    let name = if is_local(&canonical) { short.to_owned() } else { canonical };
    (!name.is_empty() && !is_local(&name)).then_some(name)
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn told(advertised: Option<(&str, u16)>, bound: &str) -> (String, u16) {
        let advertised = advertised.map(|(host, port)| (host.to_owned(), port));
        super::advertised(&advertised, bound.parse().unwrap(), &Env::real()).await
    }

    #[tokio::test]
    async fn clients_are_told_a_name_or_address_that_they_can_connect_to() {
        for (advertised, bound, expected) in [
            (None, "127.0.0.1:9092", ("127.0.0.1", 9092)),
            (None, "[::1]:9092", ("::1", 9092)),
            (Some(("broker.example", 19092)), "0.0.0.0:9092", ("broker.example", 19092)),
            (Some(("broker.example", 0)), "127.0.0.1:9092", ("broker.example", 9092)),
        ] {
            assert_eq!(told(advertised, bound).await, (expected.0.to_owned(), expected.1));
        }
    }

    #[tokio::test]
    async fn a_wildcard_address_stands_for_this_machines_name() {
        let short = rustix::system::uname().nodename().to_string_lossy().into_owned();
        // A machine whose resolver does not know it is reached by its own clients only.
        let expected = for_others(&short, canonical(short.clone(), &Env::real()).await);
        let expected = expected.unwrap_or("localhost".to_owned());
        for bound in ["0.0.0.0:9092", "[::]:9092"] {
            assert_eq!(told(None, bound).await, (expected.clone(), 9092));
        }
        for wildcard in ["0.0.0.0", "::", "::ffff:0.0.0.0", ""] {
            assert_eq!(told(Some((wildcard, 19092)), "127.0.0.1:9092").await, (expected.clone(), 19092));
        }
    }
    #[test]
    fn the_full_name_goes_first_and_localhost_is_nobodys() {
        for (short, canonical, expected) in [
            ("kafka1", Some("kafka1.corp.example"), Some("kafka1.corp.example")),
            ("kafka1", Some("localhost"), Some("kafka1")),
            ("kafka1", Some("localhost.localdomain"), Some("kafka1")),
            ("kafka1", None, None),
            ("localhost", Some("localhost"), None),
            ("", Some("localhost"), None),
        ] {
            assert_eq!(
                for_others(short, canonical.map(str::to_owned)).as_deref(),
                expected,
                "{short} {canonical:?}"
            );
        }
    }

    #[tokio::test]
    async fn the_resolver_is_asked_for_the_full_name() {
        assert_eq!(canonical("127.0.0.1".to_owned(), &Env::real()).await.as_deref(), Some("127.0.0.1"));
        assert_eq!(canonical("no\0name".to_owned(), &Env::real()).await, None);
    }
}
