//! SaslHandshake: the client chooses a mechanism, to authenticate or to re-authenticate (KIP-368).

use kafka_protocol::ResponseError;
use kafka_protocol::messages::{SaslHandshakeRequest, SaslHandshakeResponse};
use kafka_protocol::protocol::StrBytes;

use crate::client::ClientContext;
use crate::state::BrokerState;

/// Answers one SaslHandshake request. A listener without SASL has no mechanism.
pub async fn handle(
    broker: &BrokerState,
    ctx: &ClientContext,
    version: i16,
    request: SaslHandshakeRequest,
) -> SaslHandshakeResponse {
    let offered = &ctx.endpoint.mechanisms;
    let names = offered.iter().map(|mechanism| StrBytes::from_static_str(mechanism.name())).collect();
    let response = SaslHandshakeResponse::default().with_mechanisms(names);
    let Some(login) = &ctx.login else {
        return response.with_error_code(ResponseError::UnsupportedSaslMechanism.code());
    };
    let Some(mechanism) = offered.iter().find(|mechanism| *request.mechanism == *mechanism.name()) else {
        let names: Vec<_> = offered.iter().map(|mechanism| mechanism.name()).collect();
        let reason = format!(
            "this listener does not offer the client's mechanism; fix: set sasl.mechanism to one that it offers: {}",
            names.join(", ")
        );
        broker.refusals.log_unauthenticated(ctx, &reason);
        login.fail();
        return response.with_error_code(ResponseError::UnsupportedSaslMechanism.code());
    };
    if login.begin(*mechanism, version == 0) {
        response
    } else {
        response.with_error_code(ResponseError::IllegalSaslState.code())
    }
}
