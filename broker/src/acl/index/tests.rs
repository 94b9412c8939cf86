//! The index against a plain scan over all ACLs.

use proptest::prelude::*;

use super::super::{PatternFilter, canonical_host};
use super::*;

const HOSTS: [&str; 2] = ["10.0.0.7", "10.0.0.8"];
const USERS: [&str; 2] = ["ann", "ben"];
/// Some are prefixes of others, and one ends in the middle of a character of another.
const NAMES: [&str; 9] = ["a", "ab", "abc", "abd", "b", "é", "éa", "è", "*"];

fn one_of(all: &'static [&'static str]) -> impl Strategy<Value = String> {
    prop::sample::select(all).prop_map(str::to_owned)
}

fn any_acl() -> impl Strategy<Value = Acl> {
    let patterns = prop::sample::select(vec![Pattern::Literal, Pattern::Prefixed]);
    let users = prop::sample::select(vec!["ann", "ben", "*"]).prop_map(Principal::user);
    let hosts = one_of(&["10.0.0.7", "10.0.0.8", "*", "a.host.by.name"]);
    let operations = prop::sample::select(Operation::ALL.to_vec());
    let permissions = prop::sample::select(vec![Permission::Allow, Permission::Deny]);
    let types = prop::sample::select(vec![ResourceType::Topic, ResourceType::Group]);
    (types, one_of(&NAMES), patterns, users, hosts, operations, permissions).prop_map(
        |(resource_type, name, pattern, principal, host, operation, permission)| Acl {
            resource_type,
            name,
            pattern,
            principal,
            host,
            operation,
            permission,
        },
    )
}

/// A name of any characters, also of several bytes.
fn any_name() -> impl Strategy<Value = String> {
    let letters = vec!['a', 'b', '*', '\0', 'é', 'è', '€', '😀'];
    prop::collection::vec(prop::sample::select(letters), 0..5).prop_map(String::from_iter)
}

/// Whether the ACL is about this resource.
fn concerns(acl: &Acl, resource: Resource) -> bool {
    let named = match acl.pattern {
        Pattern::Literal => acl.name == WILDCARD || acl.name == resource.name,
        Pattern::Prefixed => resource.name.starts_with(&acl.name),
    };
    acl.resource_type == resource.resource_type && named
}

/// Whether the ACL is for this client.
fn is_for(acl: &Acl, user: &str, host: &str) -> bool {
    [Principal::user(user), Principal::user(WILDCARD)].contains(&acl.principal)
        && [host, WILDCARD].contains(&acl.host.as_str())
}

fn permits<'a>(acls: impl Iterator<Item = &'a Acl>, operation: Operation) -> bool {
    use Operation::*;
    let mut allowed = false;
    for acl in acls {
        let is_meant = acl.operation == operation || acl.operation == All;
        let is_implied = match operation {
            Describe => [Read, Write, Delete, Alter].contains(&acl.operation),
            DescribeConfigs => acl.operation == AlterConfigs,
            _ => false,
        };
        match acl.permission {
            Permission::Deny if is_meant => return false,
            Permission::Deny => {}
            Permission::Allow => allowed |= is_meant || is_implied,
        }
    }
    allowed
}

/// KIP-679, for an operation that no other implies.
fn permits_somewhere(acls: &[&Acl], operation: Operation) -> bool {
    let meant = acls.iter().filter(|acl| [operation, Operation::All].contains(&acl.operation));
    let (denied, allowed): (Vec<&Acl>, Vec<&Acl>) = meant.partition(|acl| acl.permission == Permission::Deny);
    let of_all = |acl: &&Acl| acl.pattern == Pattern::Literal && acl.name == WILDCARD;
    if denied.iter().any(of_all) || allowed.iter().any(of_all) {
        return !denied.iter().any(of_all);
    }
    allowed.iter().any(|allowed| {
        !denied.iter().any(|denied| match denied.pattern {
            Pattern::Literal => allowed.pattern == Pattern::Literal && allowed.name == denied.name,
            Pattern::Prefixed => allowed.name.starts_with(&denied.name),
        })
    })
}

proptest! {
    #[test]
    fn the_index_decides_as_a_scan_over_all_acls(
        added in prop::collection::vec(any_acl(), 0..30), removed in prop::collection::vec(any::<prop::sample::Index>(), 0..10),
    ) {
        let mut acls: Acls = added.iter().cloned().collect();
        for at in removed.iter().filter(|_| !added.is_empty()) {
            acls.remove(&added[at.index(added.len())]);
        }
        let left: Vec<&Acl> = acls.iter().map(|acl| &**acl).collect();
        for resource_type in [ResourceType::Topic, ResourceType::Group] {
            for (user, host) in USERS.into_iter().flat_map(|user| HOSTS.map(|host| (user, host))) {
                let (principal, address) = (Principal::user(user), host.parse().unwrap());
                for name in NAMES {
                    let resource = Resource { resource_type, name };
                    let rights = acls.rights(&principal, address, resource);
                    for &operation in Operation::ALL {
                        let scanned = left.iter().filter(|acl| concerns(acl, resource) && is_for(acl, user, host));
                        let expected = permits(scanned.copied(), operation);
                        prop_assert_eq!(rights.permit(operation), expected, "{} {:?} {:?}", user, operation, resource);
                    }
                    let covered = left.iter().any(|acl| concerns(acl, resource));
                    prop_assert_eq!(acls.cover(resource), covered);
                }
                let own = left.iter().filter(|acl| acl.resource_type == resource_type && is_for(acl, user, host));
                let own: Vec<&Acl> = own.copied().collect();
                prop_assert_eq!(
                    acls.allow_somewhere(&principal, address, resource_type, Operation::Write),
                    permits_somewhere(&own, Operation::Write)
                );
            }
        }
    }

    #[test]
    fn any_name_has_the_acls_that_a_scan_finds(
        added in prop::collection::vec((any_acl(), any_name()), 0..30), name in any_name(),
    ) {
        let acls: Acls = added.into_iter().map(|(acl, name)| Acl { name, ..acl }).collect();
        let resource = Resource::topic(&name);
        let concerned: Vec<&Arc<Acl>> = acls.iter().filter(|acl| concerns(acl, resource)).collect();
        prop_assert_eq!(acls.cover(resource), !concerned.is_empty());
        let filter = AclFilter {
            resource_type: Some(ResourceType::Topic),
            name: Some(name.clone()),
            pattern: PatternFilter::Match,
            ..AclFilter::default()
        };
        prop_assert_eq!(acls.select(&filter).collect::<Vec<_>>(), concerned.clone());
        let rights = acls.rights(&Principal::user("ann"), HOSTS[0].parse().unwrap(), resource);
        for &operation in Operation::ALL {
            let scanned = concerned.iter().map(|acl| &***acl).filter(|acl| is_for(acl, "ann", HOSTS[0]));
            prop_assert_eq!(rights.permit(operation), permits(scanned, operation), "{:?}", operation);
        }
    }

    #[test]
    fn a_host_is_stored_in_one_form(host in "[0-9a-f:.*%/]{0,20}") {
        let stored = canonical_host(&host);
        prop_assert_eq!(canonical_host(&stored), stored);
    }

    #[test]
    fn nothing_is_left_of_acls_that_are_removed(added in prop::collection::vec(any_acl(), 0..30)) {
        let mut acls: Acls = added.iter().cloned().collect();
        for acl in &added {
            acls.remove(acl);
        }
        prop_assert!(acls.is_empty());
        let index = acls.index.iter().all(|of_type| of_type.principals.is_empty() && of_type.counts.is_empty());
        prop_assert!(index);
    }
}

/// Prints what a decision costs: of 10,000 ACLs for one user, of which 200 are prefixes of the name, and for
/// as many users.
#[test]
#[ignore = "a measurement; run it with --release --nocapture"]
#[allow(clippy::print_stdout)]
fn the_cost_of_a_decision() {
    let acl = |number: usize, user: &str, name: String, pattern| Acl {
        resource_type: ResourceType::Topic,
        name,
        pattern,
        principal: Principal::user(user),
        host: HOSTS[number % 2].to_owned(),
        operation: Operation::Read,
        permission: Permission::Allow,
    };
    let name = "x".repeat(200);
    let nested = (1..=200).map(|length| acl(length, "ann", name[..length].to_owned(), Pattern::Prefixed));
    let beside = (0..9_800).map(|number| acl(number, "ann", format!("topic-{number}"), Pattern::Prefixed));
    let per_user =
        (0..10_000).map(|number| acl(number, &number.to_string(), "orders".into(), Pattern::Literal));
    let cases: [(&str, Acls, &str); 3] = [
        ("nested prefixes", nested.clone().chain(beside.clone()).collect(), &name),
        ("prefixes", beside.collect(), "topic-5000-eu"),
        ("users", per_user.collect(), "orders"),
    ];
    let env = towpath_env::Env::real();
    for (case, acls, name) in cases {
        let (ann, host) = (Principal::user("ann"), HOSTS[0].parse().unwrap());
        let begun = env.elapsed();
        for _ in 0..100_000 {
            std::hint::black_box(acls.rights(&ann, host, std::hint::black_box(Resource::topic(name))));
        }
        println!("{case}: {:?}", (env.elapsed() - begun) / 100_000);
    }
}
