//! Logs in as the applications' users with the passwords in `clusters.NAME.users`, and finds the passwords
//! that have changed there.
//!
//! Only a change that the service has observed, and that the source does not reject, is set on the target. If
//! the target rejects an unchanged password, an administrator may have set a newer one there, so that is reported
//! and never reverted.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use towpath_env::Env;
use towpath_env::retry::RetryPolicy;
use towpath_linker_base::cluster::Cluster;
use towpath_linker_base::config::known_logins::{Fingerprint, KnownLogins, LoginTest};
use towpath_linker_base::text::named;
use towpath_plans::gates::Obstacle;
use towpath_wire::client::admin::NewPassword;
use towpath_wire::client::{Client, ClientConfig, ClientError, Mechanism, Sasl, Secret};
use towpath_wire::scram::Hash;

use super::admission::Admission;
use super::sync::{Sides, Users};

/// A changed password must read the same after this time, so that a half-written one is never set.
const WRITTEN_WITHIN: Duration = Duration::from_secs(1);
const TEST_LASTS: Duration = Duration::from_secs(300);
/// A rejection by the target holds back a redeploy, so it is tested again sooner at first.
const TARGET_REJECTION_LASTS: Duration = Duration::from_secs(20);
/// Each broker that does not respond delays the comparison by the connect timeout.
const BROKERS_TRIED_MAX: usize = 2;

/// What the configured passwords show about a family's users.
#[derive(Default)]
pub(super) struct Logins {
    /// The passwords to set on the target.
    pub changed: Vec<NewPassword>,
    rejected_by_target: Vec<String>,
    rejected_by_source: Vec<String>,
    /// Why logins were not tested.
    failures: BTreeSet<String>,
}

impl Logins {
    /// Changes nothing on the clusters.
    pub async fn check(
        sides: &Sides,
        users: &BTreeSet<String>,
        on_source: Option<&Users>,
        on_target: Option<&Users>,
    ) -> Logins {
        let mut logins = Logins::default();
        let passwords = match sides.passwords.of(users) {
            Ok(passwords) => passwords,
            Err(error) => {
                logins.failures.insert(error.message_and_fix().0);
                return logins;
            }
        };
        let mut changed = BTreeMap::new();
        for (user, password) in passwords {
            if password.is_empty() {
                continue;
            }
            let held = mechanisms(on_target, &user);
            let current = fingerprint(&password);
            let is_changed = sides.logins.with(&user, |known| {
                // A user that the target lacks is created with the current password.
                if held.is_empty() {
                    known.applied = None;
                }
                *known.applied.get_or_insert(current) != current
            });
            let login = Login { known: &sides.logins, user: &user, password: &password };
            let rejection_lasts = if is_changed { TARGET_REJECTION_LASTS } else { TEST_LASTS };
            let source_test = login.test(&sides.source, &mechanisms(on_source, &user), rejection_lasts).await;
            // A typing error in the file would lock the redeployed applications out.
            let may_be_set = matches!(source_test, Ok(Tested::Accepted | Tested::NotOffered));
            match login.test(&sides.target, &held, TARGET_REJECTION_LASTS).await {
                Ok(Tested::Accepted) => sides.logins.with(&user, |known| known.applied = Some(current)),
                _ if is_changed && may_be_set => {
                    changed.insert(user.clone(), password.clone());
                }
                Ok(Tested::Rejected) => logins.rejected_by_target.push(user.clone()),
                Ok(Tested::NotOffered) => {}
                Err(error) => logins.note_failure(&sides.target, &error),
            }
            match source_test {
                Ok(Tested::Rejected) => logins.rejected_by_source.push(user.clone()),
                Ok(Tested::Accepted | Tested::NotOffered) => {}
                Err(error) => logins.note_failure(&sides.source, &error),
            }
        }
        if changed.is_empty() {
            return logins;
        }
        sides.target.client.env().sleep(WRITTEN_WITHIN).await;
        let again = sides.passwords.of(users).unwrap_or_default();
        for (user, password) in changed {
            if again.get(&user) != Some(&password) {
                logins.failures.insert(format!("the password of {user} is being changed"));
                continue;
            }
            for mechanism in mechanisms(on_target, &user) {
                logins.changed.push(NewPassword {
                    user: user.clone(),
                    mechanism,
                    password: password.clone(),
                });
            }
        }
        logins
    }

    fn note_failure(&mut self, cluster: &Cluster, error: &ClientError) {
        self.failures.insert(format!("{} did not respond to a test of a login ({error})", cluster.name));
    }

    /// Adds the findings to those of the ACLs and users.
    pub fn add_to(&self, admission: &mut Admission, sides: &Sides) {
        let list = |users: &[String]| named(&Vec::from_iter(users.iter().map(String::as_str)));
        let target = &sides.target.name;
        admission.unverified.extend(self.failures.iter().cloned());
        // The applications may be meant to get other passwords with their redeploy.
        if !self.rejected_by_source.is_empty() {
            admission.unverified.push(format!(
                "{} has another password than clusters.{target}.users for {}",
                sides.source.name,
                list(&self.rejected_by_source)
            ));
        }
        if self.rejected_by_target.is_empty() {
            return;
        }
        let reason = format!(
            "{target} rejects the password in clusters.{target}.users for {}",
            list(&self.rejected_by_target)
        );
        let fix = format!(
            "if that password is outdated, write the current one there; otherwise set it on {target} with \
             kafka-configs.sh"
        );
        admission.obstacle = Some(match admission.obstacle.take() {
            Some(other) => Obstacle {
                reason: format!("{}; {reason}", other.reason),
                fix: format!("{}; {fix}", other.fix),
            },
            None => Obstacle { reason, fix },
        });
    }
}

/// Records that the target has these passwords now.
pub(super) fn note_applied(known: &KnownLogins, changed: &[NewPassword]) {
    for NewPassword { user, password, .. } in changed {
        known.with(user, |login| {
            login.applied = Some(fingerprint(password));
            login.tests.clear();
        });
    }
}

/// The sentence for the evidence; `None` if no password has changed.
pub(super) fn changes_in_words(changed: &[NewPassword]) -> Option<String> {
    let users = Vec::from_iter(BTreeSet::from_iter(changed.iter().map(|new| new.user.as_str())));
    (!users.is_empty()).then(|| format!("set the changed passwords on the target: {}", users.join(", ")))
}

fn mechanisms(users: Option<&Users>, user: &str) -> Vec<Hash> {
    users.and_then(|users| users.get(user)).cloned().unwrap_or_default()
}

fn fingerprint(password: &str) -> Fingerprint {
    *blake3::hash(password.as_bytes()).as_bytes()
}

enum Tested {
    Accepted,
    Rejected,
    /// The service's listener offers none of the user's mechanisms.
    NotOffered,
}

struct Login<'a> {
    known: &'a KnownLogins,
    user: &'a str,
    password: &'a str,
}

impl Login<'_> {
    /// Tests those of the user's `mechanisms` that the service's own listener offers.
    async fn test(
        &self,
        cluster: &Cluster,
        mechanisms: &[Hash],
        rejection_lasts: Duration,
    ) -> Result<Tested, ClientError> {
        let Some(own) = &cluster.config.security.sasl else { return Ok(Tested::NotOffered) };
        let offered = Vec::from_iter(mechanisms.iter().copied().filter(|hash| own.is_offered(hash.name())));
        if offered.is_empty() {
            return Ok(Tested::NotOffered);
        }
        let env = cluster.client.env();
        let password = fingerprint(self.password);
        let latest = self.known.with(self.user, |login| login.tests.get(&cluster.name).copied());
        let latest = latest.filter(|test| test.password == password);
        if let Some(test) = latest
            && env.elapsed() < test.tested_at + test.lasts
        {
            return Ok(if test.rejections == 0 { Tested::Accepted } else { Tested::Rejected });
        }
        let mut is_accepted = true;
        for hash in offered {
            let mechanism = match hash {
                Hash::Sha256 => Mechanism::ScramSha256,
                Hash::Sha512 => Mechanism::ScramSha512,
            };
            let mut config = cluster.config.clone();
            config.security.sasl =
                Some(Sasl::new(mechanism, self.user, Secret::Literal(self.password.into())));
            match log_in(&config, env).await {
                Ok(()) => {}
                Err(ClientError::Authentication { .. }) => {
                    is_accepted = false;
                    break;
                }
                Err(error) => return Err(error),
            }
        }
        let rejections = if is_accepted { 0 } else { latest.map_or(0, |test| test.rejections) + 1 };
        // A broker logs each failed login, so a password that stays rejected is tested less and less often.
        let retries = RetryPolicy::doubling(rejection_lasts, TEST_LASTS);
        let lasts = if is_accepted { TEST_LASTS } else { retries.delay_after(rejections) };
        let test = LoginTest { password, rejections, tested_at: env.elapsed(), lasts };
        self.known.with(self.user, |login| login.tests.insert(cluster.name.clone(), test));
        Ok(if is_accepted { Tested::Accepted } else { Tested::Rejected })
    }
}

/// Logs in to the first broker that responds. [`Client::connect`] would repeat a rejected login on every broker,
/// and could report another broker's outage instead. The bootstrap addresses come last, because their name may
/// already lead to the other cluster.
async fn log_in(config: &ClientConfig, env: &Env) -> Result<(), ClientError> {
    let mut addresses = config.pin.brokers();
    addresses.truncate(BROKERS_TRIED_MAX);
    addresses.extend(config.bootstrap.iter().cloned());
    let mut outcome = Ok(());
    for address in addresses {
        outcome = Client::connect_through(address, config.clone(), env.clone()).await.map(drop);
        if matches!(outcome, Ok(()) | Err(ClientError::Authentication { .. })) {
            break;
        }
    }
    outcome
}
