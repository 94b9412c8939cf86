//! Alarms as data. Every decision reads an alarm's kind, subject and command, and none reads its text.

mod arrange;
mod fix;
mod inherited;
mod kinds;
mod start_times;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::fmt;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

pub use self::arrange::arrange;
pub use self::fix::{Fix, FixAction, FixCommand};
pub use self::inherited::{GroupActivity, InheritedAlarms, OpenAlarms, PartitionActivity};
pub use self::kinds::{AlarmKind, Ending, KindSpec, Severity, Stops};
pub use self::start_times::{ENDED_AFTER_MS, StartTimes};
use crate::model::{format_count, format_rounded};

/// The maximum number of groups that a text lists. Further groups are only counted.
const GROUPS_NAMED_MAX: usize = 5;

/// A condition or a past event that needs an operator.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Alarm {
    /// The kind of alarm, which decides what it stops and how it ends.
    pub kind: AlarmKind,
    /// The severity of the kind, or `critical` while a group starves.
    pub severity: Severity,
    /// What the alarm is about. The kind and the subject identify an alarm.
    pub subject: Subject,
    /// When the alarm began, in milliseconds since the epoch.
    pub since_ms: i64,
    /// What is wrong.
    pub cause: String,
    /// What an operator must do.
    pub fix: Fix,
    /// The records that groups cannot receive because of this cause; absent if no group starves.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub starvation: Option<Starvation>,
    /// The most records that the event may have delivered twice; absent if that does not apply.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub redelivered_max: Option<u64>,
    /// The hosts of clients that the texts may contain. The evidence replaces them with pseudonyms.
    #[serde(skip)]
    pub hosts: Vec<String>,
}

/// What an alarm is about. An empty subject is the whole family or service.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[schema(as = AlarmSubject)]
pub struct Subject {
    /// The name of a cluster in the service configuration.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cluster: Option<String>,
    /// A consumer group.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub group: Option<String>,
    /// A topic.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub topic: Option<String>,
    /// A partition of `topic`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub partition: Option<i32>,
    /// Anything else, such as a connector, a table, a config, a permission or a transactional ID.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
}

/// Records that exist on one of the clusters, and that groups cannot receive on their side.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Starvation {
    /// The starving groups, sorted by name.
    pub groups: Vec<String>,
    /// The topics of the records, sorted by name.
    pub topics: Vec<String>,
    /// The largest number of records that one of the groups lacks. Transaction markers count as records.
    pub records: u64,
    /// How long the oldest of the records has been waiting at least, in milliseconds.
    pub age_ms: u64,
}

/// The identity of an alarm, which stays the same while its text changes.
pub type AlarmKey = (AlarmKind, Subject);

impl Alarm {
    /// An alarm about the whole family or service. [`StartTimes`] sets its start.
    pub fn new(kind: AlarmKind, cause: impl Into<String>, fix: impl Into<Fix>) -> Alarm {
        Alarm {
            kind,
            severity: kind.spec().severity,
            subject: Subject::default(),
            since_ms: 0,
            cause: cause.into(),
            fix: fix.into(),
            starvation: None,
            redelivered_max: None,
            hosts: Vec::new(),
        }
    }

    pub fn of_cluster(mut self, cluster: impl Into<String>) -> Alarm {
        self.subject.cluster = Some(cluster.into());
        self
    }

    pub fn of_group(mut self, group: impl Into<String>) -> Alarm {
        self.subject.group = Some(group.into());
        self
    }

    pub fn of_topic(mut self, topic: impl Into<String>) -> Alarm {
        self.subject.topic = Some(topic.into());
        self
    }

    pub fn of_partition(mut self, topic: impl Into<String>, partition: i32) -> Alarm {
        self.subject.partition = Some(partition);
        self.of_topic(topic)
    }

    /// Distinguishes the alarm from others of its kind. The name must not change while the alarm lasts, and
    /// must not be the host of a client.
    pub fn named(mut self, name: impl Into<String>) -> Alarm {
        self.subject.name = Some(name.into());
        self
    }

    /// For an alarm whose start is known better than by its first observation.
    pub fn since(self, since_ms: i64) -> Alarm {
        Alarm { since_ms, ..self }
    }

    pub fn with_hosts(mut self, hosts: impl IntoIterator<Item = impl Into<String>>) -> Alarm {
        self.hosts.extend(hosts.into_iter().map(Into::into));
        self
    }

    pub fn key(&self) -> AlarmKey {
        (self.kind, self.subject.clone())
    }

    /// The group that the alarm is about, and the groups that it names as starving.
    pub fn groups(&self) -> BTreeSet<&str> {
        let starving = self.starvation.iter().flat_map(|starvation| &starvation.groups);
        self.subject.group.iter().chain(starving).map(String::as_str).collect()
    }

    /// Whether `migrate` begins no further move. An alarm whose fix is a cutover or the completion never stops
    /// a migration, because the earlier moves of the migration lead to that fix.
    pub fn stops_migration(&self) -> bool {
        let is_cured_by_migration = self.fix.command.as_ref().is_some_and(FixCommand::advances_migration);
        self.kind.spec().stops == Stops::Migration && !is_cured_by_migration
    }

    /// The starving groups, if there are any, and then the cause.
    pub fn problem(&self) -> String {
        match &self.starvation {
            Some(starvation) => format!("{starvation}: {}", self.cause),
            None => self.cause.clone(),
        }
    }

    /// [`Alarm::problem`] for a list that has the alarms of several groups.
    pub fn headline(&self) -> String {
        match &self.subject.group {
            Some(group) => format!("{group}: {}", self.problem()),
            None => self.problem(),
        }
    }

    /// The problem and the fix, as a group's list of alarms has them.
    pub fn sentence(&self) -> String {
        format!("{}; fix: {}", self.problem(), self.fix)
    }

    /// The alarm with a pseudonym in place of each of its hosts. A host that is followed by a port is the
    /// address of a server, and stays.
    pub fn without_hosts(mut self, pseudonym: impl Fn(&str) -> String) -> Alarm {
        let mut hosts = std::mem::take(&mut self.hosts);
        // Kafka writes a slash before an address, so one host can be listed in both forms.
        hosts.sort_by_key(|host| std::cmp::Reverse(host.len()));
        for host in hosts.iter().filter(|host| !host.is_empty()) {
            let replacement = pseudonym(host);
            self.cause = replace_host(&self.cause, host, &replacement);
            self.fix.text = replace_host(&self.fix.text, host, &replacement);
        }
        self
    }
}

fn replace_host(text: &str, host: &str, replacement: &str) -> String {
    let mut replaced = String::new();
    let mut copied = 0;
    for (start, _) in text.match_indices(host) {
        let end = start + host.len();
        let begins_earlier =
            !host.starts_with('/') && text[..start].ends_with(|last: char| last.is_ascii_alphanumeric());
        let after = text[end..].strip_prefix([':', '.']).unwrap_or(&text[end..]);
        let continues = after.starts_with(|next: char| next.is_ascii_alphanumeric());
        if !begins_earlier && !continues {
            replaced.push_str(&text[copied..start]);
            replaced.push_str(replacement);
            copied = end;
        }
    }
    replaced + &text[copied..]
}

/// The headline and the fix, as the list of a family or of the service has them.
impl fmt::Display for Alarm {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}; fix: {}", self.headline(), self.fix)
    }
}

impl fmt::Display for Starvation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (named, others) = self.groups.split_at(self.groups.len().min(GROUPS_NAMED_MAX));
        let records = format_count(self.records, "record");
        match (named, others.len()) {
            ([group], _) => write!(f, "group {group} cannot receive up to {records}")?,
            (_, 0) => write!(f, "groups {} cannot receive up to {records}", named.join(", "))?,
            (_, more) => {
                write!(f, "groups {} and {more} more cannot receive up to {records}", named.join(", "))?
            }
        }
        write!(f, ", the oldest for at least {}", format_rounded(self.age_ms))
    }
}
