//! Selects ACLs to list or to delete (Kafka's `AclBindingFilter`).

use super::{Acl, Operation, Pattern, PatternFilter, Permission, ResourceType, WILDCARD};
use crate::principal::Principal;

/// Which ACLs are meant. `None` stands for any.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AclFilter {
    pub resource_type: Option<ResourceType>,
    /// The name, compared as `pattern` says.
    pub name: Option<String>,
    /// The pattern, and how names are compared.
    pub pattern: PatternFilter,
    /// The principal, as `User:NAME`. `User:*` means the ACLs for everybody, not all ACLs.
    pub principal: Option<String>,
    pub host: Option<String>,
    pub operation: Option<Operation>,
    /// Allow or deny.
    pub permission: Option<Permission>,
}

impl AclFilter {
    /// Whether the filter selects `acl`.
    pub fn selects(&self, acl: &Acl) -> bool {
        fn is<T: PartialEq>(wanted: &Option<T>, held: &T) -> bool {
            wanted.as_ref().is_none_or(|wanted| wanted == held)
        }
        is(&self.resource_type, &acl.resource_type)
            && self.selects_pattern(acl)
            && self.principal.as_ref().is_none_or(|wanted| reads_as(&acl.principal, wanted))
            && is(&self.host, &acl.host)
            && is(&self.operation, &acl.operation)
            && is(&self.permission, &acl.permission)
    }

    fn selects_pattern(&self, acl: &Acl) -> bool {
        if let PatternFilter::Exactly(pattern) = self.pattern
            && pattern != acl.pattern
        {
            return false;
        }
        let Some(name) = &self.name else { return true };
        match (self.pattern, acl.pattern) {
            (PatternFilter::Match, Pattern::Literal) => *name == acl.name || acl.name == WILDCARD,
            (PatternFilter::Match, Pattern::Prefixed) => name.starts_with(&acl.name),
            (PatternFilter::Any | PatternFilter::Exactly(_), _) => *name == acl.name,
        }
    }
}

fn reads_as(principal: &Principal, text: &str) -> bool {
    text.split_once(':') == Some((principal.kind(), principal.name()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn acl(name: &str, pattern: Pattern) -> Acl {
        Acl {
            resource_type: ResourceType::Topic,
            name: name.to_owned(),
            pattern,
            principal: Principal::user("ann"),
            host: WILDCARD.to_owned(),
            operation: Operation::Read,
            permission: Permission::Allow,
        }
    }

    #[test]
    fn names_are_compared_as_the_pattern_of_the_filter_says() {
        let acls = [
            acl("orders", Pattern::Literal),
            acl("*", Pattern::Literal),
            acl("ord", Pattern::Prefixed),
            acl("orders", Pattern::Prefixed),
            acl("views", Pattern::Literal),
        ];
        let selected = |name: Option<&str>, pattern| {
            let filter = AclFilter { name: name.map(str::to_owned), pattern, ..AclFilter::default() };
            acls.iter().map(|acl| u8::from(filter.selects(acl))).collect::<Vec<_>>()
        };
        assert_eq!(selected(None, PatternFilter::Any), [1, 1, 1, 1, 1]);
        assert_eq!(selected(None, PatternFilter::Match), [1, 1, 1, 1, 1]);
        assert_eq!(selected(None, PatternFilter::Exactly(Pattern::Prefixed)), [0, 0, 1, 1, 0]);
        assert_eq!(selected(Some("orders"), PatternFilter::Any), [1, 0, 0, 1, 0]);
        assert_eq!(selected(Some("orders"), PatternFilter::Match), [1, 1, 1, 1, 0]);
        assert_eq!(selected(Some("orders"), PatternFilter::Exactly(Pattern::Literal)), [1, 0, 0, 0, 0]);
        assert_eq!(selected(Some("*"), PatternFilter::Exactly(Pattern::Literal)), [0, 1, 0, 0, 0]);
    }

    #[test]
    fn each_field_narrows_the_selection() {
        let acl = acl("orders", Pattern::Literal);
        let any = AclFilter::default;
        let text = |text: &str| Some(text.to_owned());
        let pairs = [
            [
                AclFilter { resource_type: Some(ResourceType::Topic), ..any() },
                AclFilter { resource_type: Some(ResourceType::Group), ..any() },
            ],
            [
                AclFilter { principal: text("User:ann"), ..any() },
                AclFilter { principal: text("User:*"), ..any() },
            ],
            [AclFilter { host: text("*"), ..any() }, AclFilter { host: text("10.0.0.7"), ..any() }],
            [
                AclFilter { operation: Some(Operation::Read), ..any() },
                AclFilter { operation: Some(Operation::All), ..any() },
            ],
            [
                AclFilter { permission: Some(Permission::Allow), ..any() },
                AclFilter { permission: Some(Permission::Deny), ..any() },
            ],
        ];
        for [selects, not] in pairs {
            assert!(selects.selects(&acl) && !not.selects(&acl), "{selects:?} {not:?}");
        }
    }
}
