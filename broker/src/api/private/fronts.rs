//! Handles the requests that a front in another zone sends on behalf of its clients (`crate::zones`).

use std::sync::Arc;

use serde::Serialize;
use towpath_wire::frame::RequestHead;

use crate::api::dispatch::Call;
use crate::api::records::fetch::collect::owner::locate;
use crate::api::records::produce::staged::append_staged;
use crate::api::relay;
use crate::client::ClientContext;
use crate::metadata::Image;
use crate::state::BrokerState;
use crate::zones::message::{Blob, Request, Sender};
use crate::zones::placement::client_zone;
use crate::zones::staging::Head;
use crate::zones::watch;

/// Responds to a front, which has connected as `peer`.
pub(crate) async fn respond(broker: &Arc<BrokerState>, peer: &ClientContext, request: Blob) -> Blob {
    let inbox = &broker.zones.inbox;
    match request.unpack() {
        Ok(Request::Locate(request)) => packed(Ok(locate(broker, request).await)),
        Ok(Request::Watch { after }) => packed(Ok(watch::respond(&broker.zones, after).await)),
        Ok(Request::Deliver(delivery)) => {
            let append = |head: Head, records, turn| {
                append_staged(
                    Call::on_behalf_of(head.sender, broker, peer),
                    head.data,
                    head.urgency,
                    records,
                    turn,
                )
            };
            packed(inbox.deliver(&broker.zones, delivery, append).await)
        }
        Ok(Request::Collect { object }) => packed(inbox.collect(object).await),
        Ok(Request::Relay { sender, body }) => {
            packed(Ok(relay::respond(&Call::on_behalf_of(sender, broker, peer), &body).await))
        }
        Err(error) => packed::<()>(Err(error)),
    }
}

fn packed<T: Serialize>(response: Result<T, String>) -> Blob {
    Blob::pack(&response)
}

impl Call {
    /// This broker's zone, if the client's `rack` or its ID names that zone.
    pub(crate) fn fronted_zone(&self, rack: Option<&str>, image: &Image) -> Option<&str> {
        let own = self.broker.config.rack.as_deref()?;
        (rack == Some(own) || client_zone(image, &self.client.client_id) == Some(own)).then_some(own)
    }

    /// If the client produces to this broker through a front, how long the front's put budget can make it
    /// wait.
    pub(crate) fn staging_delay_ms(&self, image: &Image) -> Option<u64> {
        let (own, zone) = (self.broker.config.rack.as_deref()?, client_zone(image, &self.client.client_id)?);
        let has_front =
            zone != own && image.brokers.values().any(|broker| broker.rack.as_deref() == Some(zone));
        let batching = self.broker.partitions.shared.config.batching(None, image.created_in());
        has_front.then(|| batching.budget_interval.map_or(0, |_| batching.delay.as_millis() as u64))
    }

    pub(crate) fn sender(&self) -> Sender {
        let Call { client, head, .. } = self;
        Sender {
            principal: client.principal.clone(),
            address: client.peer,
            client_id: client.client_id.to_string(),
            library: Some(client.library()),
            api_key: head.api_key,
            api_version: head.api_version,
        }
    }

    /// The request as if the client had sent it over the connection of `peer`. The front has charged the
    /// quotas.
    pub(crate) fn on_behalf_of(sender: Sender, broker: &Arc<BrokerState>, peer: &ClientContext) -> Call {
        let Sender { principal, address, client_id, library, api_key, api_version } = sender;
        let client = ClientContext::through(
            peer.endpoint.clone(),
            peer.connection_id,
            address,
            broker.stopping.clone(),
        );
        let client = ClientContext { principal, client_id: client_id.as_str().into(), ..client };
        if let Some(library) = library {
            client.announced_library.get_or_init(|| library);
        }
        let head = RequestHead {
            api_key,
            api_version,
            correlation_id: 0,
            client_id: Some(client_id),
            body_start: 0,
        };
        Call { broker: broker.clone(), client, head, stopwatch: None }
    }
}
