//! Which of several quotas applies to a client.

use crate::metadata::entry::{ClientQuotas, EntityName, Quota, QuotaEntity};

/// The quota that holds for a client.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Limit {
    /// How much is allowed.
    pub per_second: f64,
    /// Whether each user has it for itself.
    pub by_user: bool,
    /// Whether each client id has it for itself.
    pub by_client_id: bool,
}

/// Finds the most specific quota, in the order of Kafka's `ClientQuotaManager`. As there, a quota by client
/// id does not hold for clients without one.
pub fn limit_of_client(quotas: &ClientQuotas, quota: Quota, user: &str, client_id: &str) -> Option<Limit> {
    let named = |name: &str| Some(EntityName::Named(name.to_owned()));
    let (user, id, default) = (named(user), named(client_id), Some(EntityName::Default));
    let order = [
        (&user, &id),
        (&user, &default),
        (&user, &None),
        (&default, &id),
        (&default, &default),
        (&default, &None),
        (&None, &id),
        (&None, &default),
    ];
    let mut candidates = order.into_iter().filter(|(_, id)| id.is_none() || !client_id.is_empty());
    candidates.find_map(|(user, id)| {
        let entity = QuotaEntity { user: user.clone(), client_id: id.clone(), ip: None };
        let per_second = quotas.get(&entity)?.get(&quota)?.value();
        Some(Limit { per_second, by_user: user.is_some(), by_client_id: id.is_some() })
    })
}

/// Finds how many connections an IP address may open in a second.
pub fn limit_of_address(quotas: &ClientQuotas, address: &str) -> Option<f64> {
    [EntityName::Named(address.to_owned()), EntityName::Default].into_iter().find_map(|name| {
        let entity = QuotaEntity { ip: Some(name), ..QuotaEntity::default() };
        quotas.get(&entity)?.get(&Quota::ConnectionCreationRate).map(|limit| limit.value())
    })
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::metadata::entry::PerSecond;

    /// An entity as `user/client-id`; `*` is the default, and an empty part is absent.
    fn entity(text: &str) -> QuotaEntity {
        let name = |part: &str| match part {
            "" => None,
            "*" => Some(EntityName::Default),
            name => Some(EntityName::Named(name.to_owned())),
        };
        let (user, client_id) = text.split_once('/').unwrap();
        QuotaEntity { user: name(user), client_id: name(client_id), ip: None }
    }

    fn limits(quota: Quota, entities: &[&str]) -> ClientQuotas {
        let limit = |at: usize| BTreeMap::from([(quota, PerSecond::new(at as f64 + 1.0).unwrap())]);
        entities.iter().enumerate().map(|(at, text)| (entity(text), limit(at))).collect()
    }

    #[test]
    fn the_most_specific_quota_holds_in_kafkas_order() {
        let order = ["ann/web", "ann/*", "ann/", "*/web", "*/*", "*/", "/web", "/*"];
        for first in 0..order.len() {
            let quotas = limits(Quota::ProducerByteRate, &order[first..]);
            let limit = limit_of_client(&quotas, Quota::ProducerByteRate, "ann", "web").unwrap();
            let (user, id) = order[first].split_once('/').unwrap();
            let expected = Limit { per_second: 1.0, by_user: !user.is_empty(), by_client_id: !id.is_empty() };
            assert_eq!(limit, expected, "{}", order[first]);
        }
        let others = limits(Quota::ProducerByteRate, &["bob/web", "bob/", "ann/app", "/app"]);
        assert_eq!(limit_of_client(&others, Quota::ProducerByteRate, "ann", "web"), None);
    }

    #[test]
    fn each_quota_is_looked_up_by_itself() {
        let mut quotas = limits(Quota::ProducerByteRate, &["ann/web"]);
        quotas.extend(limits(Quota::ConsumerByteRate, &["/*"]));
        let limit = limit_of_client(&quotas, Quota::ConsumerByteRate, "ann", "web").unwrap();
        assert!(!limit.by_user && limit.by_client_id);
    }

    #[test]
    fn a_client_without_an_id_has_its_users_quota_only() {
        let quotas = limits(Quota::ProducerByteRate, &["ann/*", "*/*", "/*", "*/"]);
        let limit = limit_of_client(&quotas, Quota::ProducerByteRate, "ann", "").unwrap();
        assert_eq!((limit.per_second, limit.by_client_id), (4.0, false));
    }
}
