//! DescribeBrokers: the brokers, their load, and the latest transfers. A private API of Towpath.

use std::collections::BTreeMap;

use towpath_wire::private::{
    BrokerHealth, BrokerStatus, BrokersStatus, DescribeBrokersResponse, LinkGroupError, PartitionOnBroker,
    StoreStatus, TransferStatus,
};

use crate::acl::{Operation, Resource};
use crate::api::routing::Routing;
use crate::client::ClientContext;
use crate::config::address;
use crate::metadata::entry::Origin;
use crate::metadata::{Format, Image, MemberState, Placement, TransferRecord};
use crate::state::BrokerState;

pub async fn handle(broker: &BrokerState, ctx: &ClientContext) -> DescribeBrokersResponse {
    if !broker.config.link_principals.contains(&ctx.principal)
        && let Err(error) =
            broker.authorizer.access(ctx, "DescribeBrokers").check(Operation::Describe, Resource::CLUSTER)
    {
        let message = format!("{} is not authorized to describe the cluster", ctx.principal);
        let fix = Some("grant the principal the operation Describe on the cluster".to_owned());
        return DescribeBrokersResponse {
            error: Some(LinkGroupError { code: error.code(), message, fix }),
            status: None,
        };
    }
    let loads = match &broker.cluster {
        Some(cluster) => cluster.reachable_loads(),
        None => BTreeMap::new(),
    };
    let (image, own) = (broker.metadata.image(), broker.config.node_id);
    let brokers = image.brokers.iter().map(|(&id, registered)| {
        let (member, load) = (image.member(id), loads.get(&id));
        let advertised =
            member.map_or(Some(&ctx.endpoint.advertised), |member| member.listeners.get(&ctx.endpoint.name));
        BrokerStatus {
            id,
            address: advertised.map(|(host, port)| address(host, *port)),
            zone: registered.rack.clone(),
            state: match member.map(|member| member.state) {
                Some(state) if state.is_serving() && !broker.shares_store(&image, id) => BrokerHealth::Down,
                None | Some(MemberState::Up) => BrokerHealth::Up,
                Some(MemberState::Draining) => BrokerHealth::Draining,
                Some(MemberState::Stopped) => BrokerHealth::Stopped,
                _ if member.is_some_and(|member| member.has_stopped) => BrokerHealth::Stopped,
                Some(MemberState::Starting | MemberState::Down { .. } | MemberState::TakenOver) => {
                    BrokerHealth::Down
                }
            },
            epoch: registered.epoch as u64,
            partitions: image.topics_by_id.values().map(|topic| topic.owned_by(id).count() as u64).sum(),
            bytes_in_per_s: load.map(|load| load.bytes_in),
            bytes_out_per_s: load.map(|load| load.bytes_out),
            load: load.map(|load| load.weight),
            wal: if id == own {
                broker.wal_status()
            } else {
                broker.cluster.as_ref().and_then(|cluster| cluster.wal_status(id))
            },
            failing_jobs: match &broker.cluster {
                Some(cluster) if id != own => cluster.failing_jobs(id),
                _ => broker.metadata.jobs().failing(),
            },
            record_bytes: if id == own {
                Some(broker.zones.traffic.record_bytes())
            } else {
                broker.cluster.as_ref().and_then(|cluster| cluster.record_bytes(id))
            },
        }
    });
    // A broker without the client's listener is offline for that client.
    let routing = Routing::new(broker, ctx, &image);
    let transfers = image.cluster.iter().flat_map(|cluster| &cluster.transfers).cloned();
    let dead = image.dead_bytes();
    let gaps = &image.damage.found | &broker.partitions.shared.segments.damage.confirmed();
    let store = StoreStatus {
        dead_bytes: dead.bytes,
        dead_bytes_age_ms: dead
            .since_ms
            .map(|since_ms| broker.env.now_ms().saturating_sub(since_ms).max(0) as u64),
        dead_bytes_age_max_ms: broker.partitions.shared.config.dead_bytes_age_max.as_millis() as u64,
        has_previous_format: image.format < Format::V2,
        backup_age_ms: image.backups.age_ms(broker.env.now_ms()),
        separate_backup_age_ms: image.backups.separate_age_ms(broker.env.now_ms()),
        destinations: image.backups.destinations(broker.env.now_ms()),
        expiry_paused_ms: image.backups.origin.as_ref().and_then(|origin| {
            let remaining_ms =
                origin.expiry_resumes_ms.map_or(Origin::EXPIRY_PAUSE_MS, |ms| ms - broker.env.now_ms());
            u64::try_from(remaining_ms).ok()
        }),
        damaged: gaps.iter().map(|gap| gap.describe(&image)).collect(),
    };
    let status = BrokersStatus {
        cluster_id: image.cluster_id.clone(),
        is_cluster: broker.cluster.is_some(),
        reported_by: own,
        controller: if broker.cluster.is_some() { image.controller() } else { Some(own) },
        brokers: brokers.collect(),
        store: Some(store),
        offline_partitions: partitions(&image, |placement| {
            Some(placement.owner).filter(|owner| routing.node(*owner).is_none())
        }),
        pins: partitions(&image, |placement| placement.pinned.first().copied()),
        transfers: transfers
            .map(|TransferRecord { time_ms, from, to, partitions, reason }| TransferStatus {
                time_ms,
                from,
                to,
                partitions,
                reason,
            })
            .collect(),
    };
    DescribeBrokersResponse { error: None, status: Some(status) }
}

/// The partitions for which `broker_of` names a broker.
fn partitions(image: &Image, broker_of: impl Fn(&Placement) -> Option<i32>) -> Vec<PartitionOnBroker> {
    let named = image.placements().filter_map(|((topic_id, partition), placement)| {
        Some(PartitionOnBroker {
            broker: broker_of(placement)?,
            topic: image.visible_topic(topic_id)?.name.clone(),
            partition,
        })
    });
    named.collect()
}
