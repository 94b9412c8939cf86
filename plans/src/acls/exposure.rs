//! A mirror topic is a second copy of the records, and the source's logins and ACLs do not protect it. This module
//! decides whether the target visibly lets more clients read a topic than the source does.
//!
//! It compares classes of clients, and not names. An ACL for a named principal on the target is somebody's decision,
//! and the same application may have another name there.

use super::{ANONYMOUS, Acl, EVERYBODY, Operation, ResourceType, WILDCARD, denies};

/// What one cluster shows about its readers.
#[derive(Clone, Debug)]
pub struct ReadAccess {
    /// The service itself reads without a login, so any client can do the same.
    pub is_service_anonymous: bool,
    /// The cluster has another listener that needs no login.
    pub has_anonymous_listener: bool,
    /// `None` if the cluster has no authorizer, and empty if it hides its ACLs.
    pub acls: Option<Vec<Acl>>,
    /// `allow.everyone.if.no.acl.found`.
    pub allows_without_acl: bool,
}

/// How the target admits clients that the source rejects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Exposure {
    NoLogin,
    NoAuthorizer,
    /// The topic has no ACL, and the target allows everyone such a topic.
    NoAcl,
    /// An ACL allows `User:*`.
    EverybodyAllowed,
}

impl Exposure {
    pub fn of(topic: &str, source: &ReadAccess, target: &ReadAccess) -> Option<Exposure> {
        if target.admits_anonymous(topic) && !source.admits_anonymous(topic) {
            return Some(Exposure::NoLogin);
        }
        let is_restricted = !source.admits_unnamed(topic);
        let has_denial = source.covering(topic).any(|acl| denies(acl, Operation::Read));
        if target.acls.is_none() {
            (is_restricted || has_denial).then_some(Exposure::NoAuthorizer)
        } else if target.is_open_by_default(topic) {
            (is_restricted || has_denial).then_some(Exposure::NoAcl)
        } else {
            (is_restricted && target.allows(EVERYBODY, topic)).then_some(Exposure::EverybodyAllowed)
        }
    }
}

impl ReadAccess {
    /// Whether the cluster has an authorizer, but no ACL for the topic.
    pub fn lacks_acl(&self, topic: &str) -> bool {
        self.acls.is_some() && self.covering(topic).next().is_none()
    }

    fn covering<'a>(&'a self, topic: &'a str) -> impl Iterator<Item = &'a Acl> {
        self.acls.iter().flatten().filter(move |acl| acl.covers(ResourceType::Topic, topic))
    }

    fn is_open_by_default(&self, topic: &str) -> bool {
        self.allows_without_acl && self.lacks_acl(topic)
    }

    /// Whether an ACL allows exactly this principal to read from every host.
    fn allows(&self, principal: &str, topic: &str) -> bool {
        self.covering(topic).any(|acl| {
            acl.allows
                && acl.operation.allows(Operation::Read)
                && acl.principal == principal
                && acl.host == WILDCARD
        })
    }

    fn admits_anonymous(&self, topic: &str) -> bool {
        self.is_service_anonymous || (self.has_anonymous_listener && self.admits_unnamed(topic))
    }

    /// Whether a client can read although no ACL names its user.
    fn admits_unnamed(&self, topic: &str) -> bool {
        let connects_anonymously = self.is_service_anonymous || self.has_anonymous_listener;
        self.acls.is_none()
            || self.is_open_by_default(topic)
            || self.allows(EVERYBODY, topic)
            || (connects_anonymously && self.allows(ANONYMOUS, topic))
    }
}

#[cfg(test)]
mod tests {
    use super::Exposure::{EverybodyAllowed, NoAcl, NoAuthorizer, NoLogin};
    use super::*;

    /// The words are settings, or principals with an ACL on the topic. `!` marks a deny ACL.
    fn access(words: &str) -> ReadAccess {
        let has = |word| words.split(' ').any(|it| it == word);
        let acls = words.split(' ').filter(|word| word.contains("User:")).map(|word| Acl {
            allows: !word.starts_with('!'),
            ..Acl::allowing(word.trim_start_matches('!'), Operation::Read, (ResourceType::Topic, "views"))
        });
        ReadAccess {
            is_service_anonymous: !has("login"),
            has_anonymous_listener: has("listener"),
            acls: has("acls").then(|| acls.collect()),
            allows_without_acl: has("everyone"),
        }
    }

    #[test]
    fn only_a_target_that_is_more_open_than_the_source_exposes_a_topic() {
        for (source, target, expected) in [
            ("", "", None),
            ("", "login acls", None),
            ("login", "login", None),
            ("login", "", Some(NoLogin)),
            ("login", "login listener", Some(NoLogin)),
            ("login listener", "", None),
            ("login acls User:ann", "", Some(NoLogin)),
            ("login acls User:ann", "acls User:ANONYMOUS", Some(NoLogin)),
            ("login acls User:ann", "login listener acls User:ANONYMOUS", Some(NoLogin)),
            ("login acls User:ann", "login", Some(NoAuthorizer)),
            ("login acls User:ann", "login acls everyone", Some(NoAcl)),
            ("login acls User:ann", "login acls User:*", Some(EverybodyAllowed)),
            ("login acls User:ann", "login listener acls", None),
            ("login acls User:ann", "login acls everyone User:bob", None),
            ("login acls", "login", Some(NoAuthorizer)),
            ("login acls everyone", "login", None),
            ("login acls User:*", "login", None),
            ("login acls User:* !User:eve", "login", Some(NoAuthorizer)),
            ("login acls User:* !User:eve", "login acls User:* !User:eve", None),
            ("acls User:ann", "", Some(NoAuthorizer)),
            ("acls User:ANONYMOUS", "", None),
        ] {
            assert_eq!(
                Exposure::of("views", &access(source), &access(target)),
                expected,
                "{source} to {target}"
            );
        }
    }
}
