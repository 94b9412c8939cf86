//! What the service needs on this machine: its secrets and its data directory.

use std::os::unix::fs::MetadataExt;
use std::path::Path;

use prometheus::Registry;
use rustix::fs::{Access, access};
use towpath_api::doctor::Check;
use towpath_env::Env;
use towpath_linker_base::config::ServiceConfig;
use towpath_linker_base::evidence::{former_signer, signer};

use super::Subject;
use crate::http::Api;

pub(super) const OWNER_FIX: &str = "run `towpath doctor` as the user that runs the service";

pub(super) fn check(service: &Subject, config: &ServiceConfig, env: &Env) -> [Check; 2] {
    let secrets =
        Api::new(config, &Registry::new(), |_| Box::pin(async { Ok(Ok(String::new())) })).and_then(|_| {
            match config.signing_key {
                Some(_) => signer(config, env).and_then(|_| former_signer(config)).map(drop),
                // `signer` would create a key.
                None => Ok(()),
            }
        });
    let kinds = [
        (!config.tokens.is_empty()).then_some("API tokens"),
        config.http_tls.as_ref().map(|_| "certificate"),
        config.signing_key.as_ref().map(|_| "signing key"),
    ];
    let configured: Vec<&str> = kinds.into_iter().flatten().collect();
    let secrets = match secrets {
        Ok(()) if configured.is_empty() => {
            service.pass("secrets", "no API token, certificate or signing key is configured")
        }
        Ok(()) => service.pass("secrets", format!("usable: {}", configured.join(", "))),
        Err(error) => service.failed("secrets", &error),
    };
    [secrets, directory(service, "data", &config.data)]
}

/// Whether this user can write to the directory, or create it. Creates nothing: the service may run as
/// another user.
pub(super) fn directory(subject: &Subject, check: &str, path: &Path) -> Check {
    let (shown, path) = (path.display(), std::path::absolute(path).unwrap_or_else(|_| path.to_owned()));
    let existing = path.ancestors().find_map(|folder| Some((folder, folder.metadata().ok()?)));
    let fix = "create the directory for the service's user, or configure another one";
    match existing {
        Some((folder, found)) if folder == path && found.uid() != rustix::process::geteuid().as_raw() => {
            subject.unknown(
                check,
                format!("{shown} belongs to another user (uid {})", found.uid()),
                OWNER_FIX,
            )
        }
        Some((folder, found)) if found.is_dir() => match access(folder, Access::WRITE_OK | Access::EXEC_OK) {
            Ok(()) if folder == path => subject.pass(check, format!("{shown} is writable")),
            Ok(()) => subject.pass(check, format!("{shown} does not exist yet, and this user can create it")),
            Err(error) => subject.fail(check, format!("{} is not writable: {error}", folder.display()), fix),
        },
        _ => subject.fail(check, format!("{shown} is not a directory and cannot become one"), fix),
    }
}
