//! Apache Kafka's ACL vocabulary (`org.apache.kafka.common.acl` and `.resource`): wire codes, names, and the
//! rules by which one operation implies another. The broker's authorizer, the plans and the linking service
//! share this definition.
//!
//! The broker stores the serde names in its metadata log, so these names must never change.

#![forbid(unsafe_code)]

mod hosts;
#[cfg(test)]
mod tests;

use serde::{Deserialize, Serialize};

pub use self::hosts::{Subnet, host_includes, is_subnet, parse_subnet};

/// The wire code that matches every resource type, pattern type, operation or permission type in a filter.
pub const ANY: i8 = 1;
/// The resource name, user name or host that matches all names or hosts.
pub const WILDCARD: &str = "*";
/// The principal that matches every user.
pub const EVERYBODY: &str = "User:*";

/// A kind of resource, with its code on the wire. It is displayed as the name that `kafka-acls.sh` uses in
/// its options, such as `topic` in `--topic`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[derive(strum::Display, strum::VariantArray)]
#[strum(serialize_all = "kebab-case")]
pub enum ResourceType {
    Topic = 2,
    Group = 3,
    Cluster = 4,
    TransactionalId = 5,
    DelegationToken = 6,
    #[strum(serialize = "user-principal")]
    User = 7,
}

/// How an ACL's name is compared with that of a resource, with its code on the wire.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Pattern {
    /// They are equal, or the ACL's is `*`.
    Literal = 3,
    /// The resource's begins with the ACL's.
    Prefixed = 4,
}

/// What a client does with a resource, with its code on the wire. It is displayed as the name that
/// `kafka-acls.sh --operation` accepts, such as `DescribeConfigs`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[derive(strum::Display, strum::EnumString, strum::VariantArray)]
pub enum Operation {
    All = 2,
    Read = 3,
    Write = 4,
    Create = 5,
    Delete = 6,
    Alter = 7,
    Describe = 8,
    ClusterAction = 9,
    DescribeConfigs = 10,
    AlterConfigs = 11,
    IdempotentWrite = 12,
    CreateTokens = 13,
    DescribeTokens = 14,
    TwoPhaseCommit = 15,
}

/// Whether an ACL allows or denies, with its code on the wire.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Permission {
    Deny = 2,
    Allow = 3,
}

impl ResourceType {
    /// All types.
    pub const ALL: &[ResourceType] = <ResourceType as strum::VariantArray>::VARIANTS;

    /// The type of this code; `None`: no type, or any.
    pub fn from_code(code: i8) -> Option<ResourceType> {
        ResourceType::ALL.iter().copied().find(|kind| *kind as i8 == code)
    }

    /// The operations that such a resource has (Kafka's `AclEntry.supportedOperations`).
    pub fn operations(self) -> &'static [Operation] {
        use Operation::*;
        match self {
            ResourceType::Topic => {
                &[Read, Write, Create, Describe, Delete, Alter, DescribeConfigs, AlterConfigs]
            }
            ResourceType::Group => &[Read, Describe, Delete, DescribeConfigs, AlterConfigs],
            ResourceType::Cluster => {
                &[Create, ClusterAction, DescribeConfigs, AlterConfigs, IdempotentWrite, Alter, Describe]
            }
            ResourceType::TransactionalId => &[Describe, Write, TwoPhaseCommit],
            ResourceType::DelegationToken => &[Describe],
            ResourceType::User => &[CreateTokens, DescribeTokens],
        }
    }
}

impl Pattern {
    /// The pattern of this code; `None`: it names no single one.
    pub fn from_code(code: i8) -> Option<Pattern> {
        [Pattern::Literal, Pattern::Prefixed].into_iter().find(|pattern| *pattern as i8 == code)
    }
}

impl Operation {
    /// All operations.
    pub const ALL: &[Operation] = <Operation as strum::VariantArray>::VARIANTS;

    /// The operation of this code; `None`: no operation, or any.
    pub fn from_code(code: i8) -> Option<Operation> {
        Operation::ALL.iter().copied().find(|operation| *operation as i8 == code)
    }

    /// Its bit, as `authorized_operations` of many responses has it.
    pub fn bit(self) -> i32 {
        1 << self as i8
    }

    /// The operation with this name, as [`std::fmt::Display`] writes it.
    pub fn from_name(name: &str) -> Option<Operation> {
        name.parse().ok()
    }

    /// The bits of the operations whose ALLOW ACLs allow this operation (Kafka's
    /// `StandardAuthorizerData.findResult`).
    pub fn allowed_by(self) -> i32 {
        use Operation::*;
        let implied_by = match self {
            Describe => Read.bit() | Write.bit() | Delete.bit() | Alter.bit(),
            DescribeConfigs => AlterConfigs.bit(),
            _ => 0,
        };
        self.bit() | All.bit() | implied_by
    }

    /// The bits of the operations whose DENY ACLs deny this operation. A DENY ACL implies no other operation:
    /// a client that is denied Read may still be allowed Describe.
    pub fn denied_by(self) -> i32 {
        self.bit() | Operation::All.bit()
    }

    /// Whether an ALLOW ACL for this operation allows `requested`.
    pub fn allows(self, requested: Operation) -> bool {
        self.bit() & requested.allowed_by() != 0
    }

    /// Whether a DENY ACL for this operation denies `requested`.
    pub fn denies(self, requested: Operation) -> bool {
        self.bit() & requested.denied_by() != 0
    }
}

impl Permission {
    /// The permission of this code; `None`: no permission, or any.
    pub fn from_code(code: i8) -> Option<Permission> {
        [Permission::Deny, Permission::Allow].into_iter().find(|permission| *permission as i8 == code)
    }
}

/// Which patterns a filter selects.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum PatternFilter {
    /// Any, of exactly the filter's name.
    #[default]
    Any,
    /// All that match a resource of the filter's name.
    Match,
    /// This one, of exactly the filter's name.
    Exactly(Pattern),
}

impl PatternFilter {
    /// The wire code of [`PatternFilter::Match`].
    pub const MATCH: i8 = 2;

    /// The filter of this code on the wire.
    pub fn from_code(code: i8) -> Option<PatternFilter> {
        match code {
            ANY => Some(PatternFilter::Any),
            PatternFilter::MATCH => Some(PatternFilter::Match),
            code => Pattern::from_code(code).map(PatternFilter::Exactly),
        }
    }
}
