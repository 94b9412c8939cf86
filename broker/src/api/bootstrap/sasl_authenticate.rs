//! SaslAuthenticate: one message of an authentication (KIP-152). After a failure the response is delayed, and
//! the connection is closed.

use std::time::Duration;

use kafka_protocol::ResponseError;
use kafka_protocol::messages::{SaslAuthenticateRequest, SaslAuthenticateResponse};
use kafka_protocol::protocol::StrBytes;

use crate::client::ClientContext;
use crate::security::{Refused, Step};
use crate::state::BrokerState;

pub async fn handle(
    broker: &BrokerState,
    ctx: &ClientContext,
    _version: i16,
    request: SaslAuthenticateRequest,
) -> SaslAuthenticateResponse {
    let begun = broker.env.elapsed();
    let lifetime =
        Some(Duration::from_millis(broker.config.connections_max_reauth_ms)).filter(|time| !time.is_zero());
    let step = match &ctx.login {
        Some(login) => {
            let BrokerState { users, tokens, env, .. } = broker;
            login.step(&request.auth_bytes, users, tokens.as_ref(), lifetime, env).await
        }
        None => None,
    };
    let response = SaslAuthenticateResponse::default();
    match step {
        Some(Ok(Step::Continue(message))) => response.with_auth_bytes(message.into_bytes().into()),
        Some(Ok(Step::Done { message, lifetime })) => response
            .with_auth_bytes(message.into_bytes().into())
            .with_session_lifetime_ms(lifetime.map_or(0, |lifetime| lifetime.as_millis() as i64)),
        Some(Ok(Step::Refuse(refused))) => {
            note(broker, ctx, &refused, begun).await;
            response.with_auth_bytes(refused.message.into_bytes().into())
        }
        Some(Err(refused)) => {
            note(broker, ctx, &refused, begun).await;
            response
                .with_error_code(ResponseError::SaslAuthenticationFailed.code())
                .with_error_message(Some(StrBytes::from_string(refused.message)))
        }
        None => response.with_error_code(ResponseError::IllegalSaslState.code()).with_error_message(Some(
            StrBytes::from_static_str(match ctx.login {
                Some(_) => "SaslAuthenticate was received without a successful SaslHandshake",
                None => {
                    "SaslAuthenticate was received without a successful SaslHandshake: this listener does not use \
                     SASL; fix: set security.protocol to PLAINTEXT, or to SSL if the listener uses TLS"
                }
            }),
        )),
    }
}

/// Logs why a login that began at `begun` is refused, and lets its answer wait.
async fn note(broker: &BrokerState, ctx: &ClientContext, refused: &Refused, begun: Duration) {
    let Some(reason) = &refused.reason else { return };
    broker.refusals.log_unauthenticated(ctx, reason);
    // Counted from the beginning, so that the answer does not tell how long it took to find the user.
    let delay = broker.failed_logins.note(ctx.peer.ip(), begun);
    broker.env.sleep((begun + delay).saturating_sub(broker.env.elapsed())).await;
}
