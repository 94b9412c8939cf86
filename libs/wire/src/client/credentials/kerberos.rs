//! Kerberos tickets and the client's side of the SASL mechanism GSSAPI (RFC 4752).
//!
//! The ticket is in the process's default credential cache, because librdkafka reads no other. `kinit`
//! obtains it from the keytab.

use std::path::PathBuf;

use serde::{Deserialize, Serialize};

use self::system::Context;
use crate::client::ClientError;

/// A Kerberos identity.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Kerberos {
    /// Towpath's principal, such as `towpath@EXAMPLE.COM`; required with `keytab`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub principal: Option<String>,
    /// The principal's keytab, from which Towpath obtains and renews its ticket.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub keytab: Option<PathBuf>,
    /// The first component of the brokers' principals (Kafka's `sasl.kerberos.service.name`). If unset, it is
    /// `kafka`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub service_name: Option<String>,
}

impl Kerberos {
    pub fn service_name(&self) -> &str {
        self.service_name.as_deref().unwrap_or("kafka")
    }

    /// The name that Kafka's default `sasl.kerberos.principal.to.local.rules` derive.
    pub(super) fn short_name(&self) -> Option<&str> {
        self.principal.as_deref()?.split(['/', '@']).next()
    }

    /// Obtains a ticket unless the credential cache has a valid one. Blocks while it waits for the KDC.
    ///
    /// # Errors
    /// There is no ticket and none can be obtained, or this build has no Kerberos support.
    pub fn ensure_ticket(&self) -> Result<(), ClientError> {
        self.check_keytab()?;
        system::ticket(self).map(drop)
    }

    /// Begins an authentication to the broker on `host`. Blocks while it waits for the KDC.
    pub(in crate::client) fn context(&self, host: &str) -> Result<Context, ClientError> {
        self.check_keytab()?;
        Context::new(self, host)
    }

    pub(super) fn validate(&self) -> Result<(), ClientError> {
        if self.keytab.is_some() && self.principal.is_none() {
            return Err(ClientError::config(
                "a Kerberos keytab is set without a principal",
                "set the principal, or remove the keytab to use the ticket in the credential cache",
            ));
        }
        Ok(())
    }

    /// A cached ticket would hide an unreadable keytab until that ticket expires.
    fn check_keytab(&self) -> Result<(), ClientError> {
        let Some(keytab) = &self.keytab else { return Ok(()) };
        std::fs::read(keytab).map(drop).map_err(|error| {
            ClientError::config(
                format!("the keytab {} cannot be read: {error}", keytab.display()),
                "check the path, and that this process may read the file",
            )
        })
    }
}

#[cfg(feature = "kerberos")]
mod system {
    use std::process::{Command, Stdio};
    use std::time::Duration;

    use libgssapi::context::{ClientCtx, CtxFlags, SecurityContext};
    use libgssapi::credential::{Cred, CredUsage};
    use libgssapi::error::Error;
    use libgssapi::name::Name;
    use libgssapi::oid::{GSS_MECH_KRB5, GSS_NT_HOSTBASED_SERVICE, GSS_NT_KRB5_PRINCIPAL, OidSet};
    use parking_lot::Mutex;

    use super::{ClientError, Kerberos};

    /// A ticket is renewed when it has less time left.
    const LIFETIME_MIN: Duration = Duration::from_secs(60);
    /// The choice of no security layer, with no maximum message size: TLS protects the connection, if
    /// anything does.
    const NO_SECURITY_LAYER: [u8; 4] = [1, 0, 0, 0];

    /// Two runs of `kinit` at once may corrupt the cache.
    static CACHE: Mutex<()> = Mutex::new(());

    pub(super) fn ticket(login: &Kerberos) -> Result<Cred, ClientError> {
        let _cache = CACHE.lock();
        let principal = login.principal.as_deref();
        let valid = |principal, left| {
            cached(principal).ok().filter(|ticket| ticket.lifetime().is_ok_and(|is| is > left))
        };
        let (Some(name), Some(keytab)) = (principal, &login.keytab) else {
            return valid(principal, Duration::ZERO).ok_or_else(|| {
                ClientError::config(
                    format!("there is no valid Kerberos ticket of {}", principal.unwrap_or("any principal")),
                    "set both the principal and its keytab, or run kinit",
                )
            });
        };
        if let Some(ticket) = valid(principal, LIFETIME_MIN) {
            return Ok(ticket);
        }
        if let (None, Some(other)) = (valid(principal, Duration::ZERO), valid(None, Duration::ZERO)) {
            let other = other.name().map(|name| name.to_string()).unwrap_or_default();
            return Err(ClientError::config(
                format!(
                    "a ticket of {name} would replace the ticket of {other} in the Kerberos credential cache"
                ),
                "give Towpath its own cache, for example with KRB5CCNAME=FILE:$HOME/towpath.krb5cc",
            ));
        }
        let kinit = Command::new("kinit")
            .args(["-k", "-t"])
            .arg(keytab)
            .args(["--", name])
            .stdin(Stdio::null())
            .output();
        let kinit = kinit.map_err(|error| {
            ClientError::config(format!("kinit cannot be run: {error}"), "install it (Debian: krb5-user)")
        })?;
        // A ticket that is about to expire still outlasts a failed renewal.
        valid(principal, Duration::ZERO).ok_or_else(|| ClientError::Unreachable {
            is_advertised: false,
            address: format!("a Kerberos KDC as {name}"),
            reason: String::from_utf8_lossy(&kinit.stderr).trim().to_owned(),
            fix: format!(
                "check that `klist -k {}` lists the principal, and check krb5.conf and the clock",
                keytab.display()
            ),
        })
    }

    fn cached(principal: Option<&str>) -> Result<Cred, Error> {
        let name =
            principal.map(|name| Name::new(name.as_bytes(), Some(GSS_NT_KRB5_PRINCIPAL))).transpose()?;
        Cred::acquire(name.as_ref(), None, CredUsage::Initiate, Some(&OidSet::singleton(GSS_MECH_KRB5)?))
    }

    /// One authentication. Its calls may block while they wait for the KDC.
    pub struct Context {
        inner: ClientCtx,
        is_done: bool,
    }

    impl Context {
        pub fn new(login: &Kerberos, host: &str) -> Result<Context, ClientError> {
            let service = format!("{}@{host}", login.service_name());
            let broker = Name::new(service.as_bytes(), Some(GSS_NT_HOSTBASED_SERVICE)).map_err(|error| {
                ClientError::config(
                    format!("`{service}` is not a Kerberos service: {error}"),
                    "check the service name",
                )
            })?;
            let flags = CtxFlags::GSS_C_MUTUAL_FLAG | CtxFlags::GSS_C_INTEG_FLAG;
            Ok(Context {
                inner: ClientCtx::new(Some(ticket(login)?), broker, flags, Some(GSS_MECH_KRB5)),
                is_done: false,
            })
        }

        /// The response to the broker's last message, which is `None` at first. Returns `None` after the last
        /// exchange.
        pub fn respond(&mut self, challenge: Option<&[u8]>) -> Result<Option<Vec<u8>>, String> {
            let describe = |error: Error| error.to_string().split_whitespace().collect::<Vec<_>>().join(" ");
            if self.is_done {
                return Ok(None);
            }
            if !self.inner.is_complete() {
                let token = self.inner.step(challenge, None).map_err(describe)?;
                return Ok(Some(token.map(|token| token.to_vec()).unwrap_or_default()));
            }
            let offer = self.inner.unwrap(challenge.unwrap_or_default()).map_err(describe)?;
            if offer.first().is_none_or(|layers| layers & NO_SECURITY_LAYER[0] == 0) {
                return Err("the broker requires a SASL security layer".to_owned());
            }
            self.is_done = true;
            Ok(Some(self.inner.wrap(false, &NO_SECURITY_LAYER).map_err(describe)?.to_vec()))
        }
    }
}

#[cfg(not(feature = "kerberos"))]
mod system {
    use super::{ClientError, Kerberos};

    pub(super) fn ticket(_: &Kerberos) -> Result<Context, ClientError> {
        Err(ClientError::config(
            "this build of Towpath has no Kerberos support",
            "install the Debian package, or build with `--features kerberos`",
        ))
    }

    pub struct Context(std::convert::Infallible);

    impl Context {
        pub fn new(login: &Kerberos, _host: &str) -> Result<Context, ClientError> {
            ticket(login)
        }

        pub fn respond(&mut self, _challenge: Option<&[u8]>) -> Result<Option<Vec<u8>>, String> {
            match self.0 {}
        }
    }
}
