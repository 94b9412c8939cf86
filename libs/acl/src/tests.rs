//! Pins the wire codes, the stored names and the implication rules.

use serde::de::DeserializeOwned;

use super::*;

/// The JSON strings of all values that have a wire code, each after its code.
fn stored<T>(from_code: fn(i8) -> Option<T>) -> String
where
    T: Serialize + DeserializeOwned + PartialEq + std::fmt::Debug,
{
    let forms = (i8::MIN..=i8::MAX).filter_map(|code| {
        let value = from_code(code)?;
        let json = serde_json::to_string(&value).unwrap();
        assert_eq!(serde_json::from_str::<T>(&json).unwrap(), value);
        Some(format!("{code}={}", json.strip_prefix('"').unwrap().strip_suffix('"').unwrap()))
    });
    forms.collect::<Vec<_>>().join(" ")
}

#[test]
fn wire_codes_and_stored_names_do_not_change() {
    assert_eq!(
        stored(ResourceType::from_code),
        "2=topic 3=group 4=cluster 5=transactional_id 6=delegation_token 7=user"
    );
    assert_eq!(stored(Pattern::from_code), "3=literal 4=prefixed");
    assert_eq!(stored(Permission::from_code), "2=deny 3=allow");
    assert_eq!(
        stored(Operation::from_code),
        "2=all 3=read 4=write 5=create 6=delete 7=alter 8=describe 9=cluster_action 10=describe_configs \
         11=alter_configs 12=idempotent_write 13=create_tokens 14=describe_tokens 15=two_phase_commit"
    );
}

#[test]
fn operations_have_the_names_of_kafka_acls_sh() {
    let names: Vec<String> = Operation::ALL.iter().map(Operation::to_string).collect();
    assert_eq!(
        names.join(" "),
        "All Read Write Create Delete Alter Describe ClusterAction DescribeConfigs AlterConfigs IdempotentWrite \
         CreateTokens DescribeTokens TwoPhaseCommit"
    );
    for &operation in Operation::ALL {
        assert_eq!(Operation::from_name(&operation.to_string()), Some(operation));
    }
    assert_eq!(Operation::from_name("read"), None);
}

#[test]
fn only_allow_acls_imply_other_operations() {
    use Operation::*;
    let implied = [
        (Read, Describe),
        (Write, Describe),
        (Delete, Describe),
        (Alter, Describe),
        (AlterConfigs, DescribeConfigs),
    ];
    for &of_acl in Operation::ALL {
        for &requested in Operation::ALL {
            let matches = of_acl == All || of_acl == requested;
            assert_eq!(of_acl.denies(requested), matches, "DENY {of_acl}, {requested}");
            let allows = matches || implied.contains(&(of_acl, requested));
            assert_eq!(of_acl.allows(requested), allows, "ALLOW {of_acl}, {requested}");
        }
    }
}
