//! The valid ranges of the numbers in a configuration. A limit of zero, or one that is too small to work, is
//! a typing error that would show as clients that can't connect or producers that wait forever. So the broker
//! rejects it at startup, and names the key.

use towpath_env::Problem;

use crate::config::BrokerConfig;

const KIB: u64 = 1024;

/// The least value of each number. Those that are not here may be 0.
const LEAST: &[(&str, &str, u64)] = &[
    ("", "node_id", 0),
    ("", "partitions_default", 1),
    ("limits", "connections_max", 1),
    ("limits", "connections_per_address_max", 1),
    ("limits", "connections_per_principal_max", 1),
    ("limits", "connections_before_login_max", 1),
    ("limits", "authentication_timeout_ms", 1),
    ("limits", "request_bytes_max", KIB),
    ("limits", "decoded_bytes_max", KIB),
    ("limits", "inflight_decoded_bytes_max", KIB),
    ("limits", "inflight_request_bytes_max", KIB),
    ("limits", "inflight_produces_max", 1),
    ("limits", "inflight_fetch_bytes_max", KIB),
    ("limits", "fetch_bytes_max", KIB),
    ("limits", "partitions_max", 1),
    ("limits", "idle_timeout_ms", 1),
    ("limits", "frame_timeout_ms", 1),
    ("limits", "write_timeout_ms", 1),
    ("groups", "offsets_partitions", 1),
    ("groups", "offsets_retention_ms", 1),
    ("groups", "offsets_retention_check_ms", 1),
    ("groups", "session_timeout_min_ms", 1),
    ("groups", "session_timeout_max_ms", 1),
    ("groups", "members_max", 1),
    ("groups", "groups_max", 1),
    ("groups", "park_max_ms", 1),
    ("groups", "fetch_park_max_ms", 1),
    ("groups", "consumer_session_timeout_ms", 1),
    ("groups", "consumer_session_timeout_min_ms", 1),
    ("groups", "consumer_session_timeout_max_ms", 1),
    ("groups", "consumer_heartbeat_interval_ms", 1),
    ("groups", "consumer_heartbeat_interval_min_ms", 1),
    ("groups", "consumer_heartbeat_interval_max_ms", 1),
    ("groups", "linked_heartbeat_interval_ms", 1),
    ("groups", "consumer_members_max", 1),
    ("groups", "consumer_subscription_bytes_max", 1),
    ("transactions", "state_partitions", 1),
    ("transactions", "timeout_max_ms", 1),
    ("transactions", "timeout_check_ms", 1),
    ("transactions", "id_expiration_ms", 1),
    ("transactions", "id_expiration_check_ms", 1),
    ("transactions", "ids_max", 1),
    ("transactions", "open_max", 1),
    ("storage", "wal_file_bytes", 64 * KIB),
    ("storage", "wal_group_bytes_max", KIB),
    ("storage", "wal_queue_bytes_max", KIB),
    ("storage", "wal_puts_inflight_max", 1),
    ("storage", "wal_request_timeout_ms", 1),
    ("storage", "wal_lease_ms", 1),
    ("storage", "unuploaded_bytes_max", KIB),
    ("storage", "segment_bytes", 1),
    ("storage", "segment_age_max_ms", 1),
    ("storage", "read_ahead_bytes", 1),
    ("storage", "merge_bytes_max", 1),
    ("storage", "merge_run_bytes", 1),
    ("storage", "orphan_sweep_interval_ms", 1),
    ("storage", "compact_interval_ms", 1),
    ("storage", "compact_map_bytes_max", 24),
    ("storage", "compact_object_bytes_max", 1),
    ("storage", "compact_range_bytes_max", 1),
    ("storage", "compact_bytes_per_second_max", 1),
    ("storage", "maintenance_interval_ms", 1),
    ("storage", "producer_expiry_ms", 1),
    ("storage", "producers_per_partition_max", 1),
];

/// Of each pair the first may not be larger than the second.
const IN_ORDER: &[(&str, &str, &str)] = &[
    ("groups", "session_timeout_min_ms", "session_timeout_max_ms"),
    ("groups", "consumer_session_timeout_min_ms", "consumer_session_timeout_max_ms"),
    ("groups", "consumer_heartbeat_interval_min_ms", "consumer_heartbeat_interval_max_ms"),
    ("groups", "consumer_heartbeat_interval_ms", "consumer_session_timeout_ms"),
    ("storage", "segment_bytes", "unuploaded_bytes_max"),
];

/// Refuses the first number that is out of bounds, with its key and what is allowed.
pub(crate) fn check(config: &BrokerConfig) -> Result<(), Problem> {
    // Never fails: the configuration is maps of numbers and strings.
    let all = serde_json::to_value(config).unwrap_or_default();
    let number = |section: &str, key: &str| match section {
        "" => all[key].as_i64(),
        _ => all[section][key].as_i64(),
    };
    let full_key = |section: &str, key: &str| {
        if section.is_empty() { key.to_owned() } else { format!("{section}.{key}") }
    };
    for &(section, key, least) in LEAST {
        let least = i64::try_from(least).unwrap_or(i64::MAX);
        if let Some(value) = number(section, key).filter(|value| *value < least) {
            let message = format!("{}: {value} is too small", full_key(section, key));
            return Err(Problem::new(message, format!("set it to at least {least}")));
        }
    }
    for &(section, smaller, larger) in IN_ORDER {
        if let (Some(less), Some(more)) = (number(section, smaller), number(section, larger))
            && less > more
        {
            let message = format!("{}: {less} is greater than {larger}: {more}", full_key(section, smaller));
            return Err(Problem::new(message, "lower the first or raise the second"));
        }
    }
    config.storage().check_batching()
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::*;

    fn said(yaml: &str) -> String {
        check(&serde_saphyr::from_str(yaml).unwrap()).unwrap_err().to_string()
    }

    #[test]
    fn the_defaults_are_within_the_bounds_and_every_bound_is_of_a_key() {
        assert_eq!(check(&BrokerConfig::default()), Ok(()));
        let mut config = BrokerConfig::default();
        config.limits.inflight_produces_max = Some(1);
        let all = serde_json::to_value(config).unwrap();
        let find = |section: &str, key: &str| -> Value {
            if section.is_empty() { all[key].clone() } else { all[section][key].clone() }
        };
        for (section, key, _) in LEAST {
            assert!(find(section, key).is_number(), "{section}.{key}");
        }
        for (section, one, other) in IN_ORDER {
            assert!(find(section, one).is_number() && find(section, other).is_number(), "{section}.{one}");
        }
    }

    #[test]
    fn a_number_out_of_bounds_is_refused_by_its_key_with_what_is_allowed() {
        assert_eq!(
            said("limits: { connections_max: 0 }"),
            "limits.connections_max: 0 is too small; fix: set it to at least 1"
        );
        assert_eq!(said("node_id: -3"), "node_id: -3 is too small; fix: set it to at least 0");
        let swapped = said("groups: { session_timeout_min_ms: 20, session_timeout_max_ms: 10 }");
        assert!(
            swapped
                .starts_with("groups.session_timeout_min_ms: 20 is greater than session_timeout_max_ms: 10")
        );
        assert!(said("storage: { wal_dollars_per_month_max: 0 }\nstore: s3://a").ends_with("at least 16"));
        assert!(said("storage: { wal_batching_delay_ms: 1001 }").ends_with("at most 1000"));
        assert!(said("storage: { wal_batching_delay_ms: 5, wal_puts_per_second_max: 4 }").contains("either"));
        assert!(said("storage: { segment_bytes: 999999999999 }").contains("unuploaded_bytes_max"), "segment");
    }
}
