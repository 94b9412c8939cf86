//! Bounds the memory that requests take in addition to their own bytes.
//!
//! A few bytes of a request can make a handler build a large result. The broker therefore estimates the cost from the
//! guard's counts, and reserves it before it decodes the request. A result can also be as large as the state that it
//! describes, so a handler describes each resource once (`repeats`), and a large response is reserved too.

use std::sync::Arc;

use futures::FutureExt;
use futures::future::BoxFuture;
use kafka_protocol::messages::ApiKey;
use prometheus::IntGauge;
use towpath_wire::guard::Size;

use super::dispatch::Call;
use crate::config::Limits;
use crate::principal::Principal;
use crate::server::{Answer, Charge, CloseReason, Shares, Started};
use crate::state::BrokerState;

/// A request or a response of at most this size reserves nothing, so it never waits for other clients.
const FREE_BYTES: usize = 512 * 1024;

/// The most memory that a request takes while it is handled. `tests/request_cost.rs` checks the estimate.
#[derive(Clone, Copy)]
pub struct Cost(usize);

#[derive(Debug, thiserror::Error)]
#[error(
    "the request names too many topics, partitions or other resources, and would take {cost} bytes of memory; fix: send \
     smaller requests, or raise limits.inflight_decoded_bytes_max above {limit}"
)]
pub struct TooCostly {
    cost: usize,
    limit: usize,
}

/// One request at the limit for decoding must fit.
fn share_bytes(limits: &Limits) -> usize {
    limits.inflight_decoded_bytes_max.max(limits.decoded_bytes_max)
}

/// The memory that a handler takes for each part of a request.
struct Weights {
    structure_bytes: usize,
    value_bytes: usize,
    text_copies: usize,
}

impl Weights {
    fn of(api_key: i16) -> Weights {
        // An element has a result with an error message. A name is in a key, in that message, and in the response.
        let usual = Weights { structure_bytes: 512, value_bytes: 512, text_copies: 4 };
        match ApiKey::try_from(api_key) {
            // Each partition has a future that waits for the WAL.
            Ok(ApiKey::Produce) => Weights { structure_bytes: 2 * 1024, ..usual },
            Ok(ApiKey::WriteTxnMarkers) => Weights { value_bytes: 2 * 1024, ..usual },
            // The result of each resource lists all its configs.
            Ok(ApiKey::DescribeConfigs) => Weights { structure_bytes: 8 * 1024, ..usual },
            // The text is also encoded for a log, and kept.
            Ok(ApiKey::OffsetCommit | ApiKey::TxnOffsetCommit) => Weights { text_copies: 10, ..usual },
            Ok(ApiKey::CreateAcls) => Weights { structure_bytes: 3 * 1024, text_copies: 12, ..usual },
            _ => usual,
        }
    }
}

impl Cost {
    pub fn of(api_key: i16, size: Size, limits: &Limits) -> Result<Cost, TooCostly> {
        let weights = Weights::of(api_key);
        let elements = size.structures * weights.structure_bytes + size.values * weights.value_bytes;
        let text = size.text_bytes.saturating_mul(weights.text_copies);
        let cost = (size.decoded_bytes + elements).saturating_add(text);
        let limit = share_bytes(limits);
        if cost > limit.max(FREE_BYTES) { Err(TooCostly { cost, limit }) } else { Ok(Cost(cost)) }
    }

    /// For a private request, which the guard does not check. It decodes to about its own size.
    pub fn at_least(self, frame_bytes: usize, limits: &Limits) -> Cost {
        Cost(self.0.max(frame_bytes.min(share_bytes(limits))))
    }

    /// Runs the handler once the budget has room. This is not for a request that waits for the requests of other
    /// clients, which may need the budget.
    pub fn run(self, payer: Payer, handler: BoxFuture<'static, Answer>) -> Started {
        let response = async move {
            let reserved = payer.reserve(self).await;
            payer.hold_until_sent(handler.await, reserved)
        };
        Started::Ordered(response.boxed())
    }

    /// As [`Cost::run`], for a Fetch request. The records in its response have a budget of their own.
    pub fn run_fetch(self, payer: Payer, handler: BoxFuture<'static, Answer>) -> Started {
        if self.0 <= FREE_BYTES {
            return Started::Ordered(handler);
        }
        let response = async move {
            let reserved = payer.reserve(self).await;
            match (handler.await, reserved) {
                (Answer::Send(response), Some(mut charge)) => {
                    charge.shrink_to(response.bytes());
                    Answer::Send(response.holding(charge))
                }
                (other, _) => other,
            }
        };
        Started::Ordered(response.boxed())
    }

    /// As [`Cost::run`], for a Produce request. The connection starts no later request while this one waits.
    pub fn run_produce(
        self,
        payer: Payer,
        append: BoxFuture<'static, BoxFuture<'static, Answer>>,
    ) -> Started {
        if self.0 <= FREE_BYTES {
            return Started::eagerly(append);
        }
        let ordered = async move {
            let reserved = payer.reserve(self).await;
            (append.await, payer, reserved)
        };
        let ordered = ordered.map(|(response, payer, reserved)| {
            response.map(move |answer| payer.hold_until_sent(answer, reserved)).boxed()
        });
        Started::eagerly(ordered.boxed())
    }
}

/// A client decides how long its Fetch request waits, so those requests must not delay the same principal's writes.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub enum Share {
    Fetch,
    Other,
}

pub type CostBudget = Shares<(Principal, Share)>;

/// It has room for one more share than a principal can take.
pub fn budget(limits: &Limits, held: IntGauge) -> CostBudget {
    Shares::new(share_bytes(limits), 3, held)
}

/// The sender of a request.
pub struct Payer {
    broker: Arc<BrokerState>,
    principal: Principal,
    share: Share,
}

impl Payer {
    pub fn of(call: &Call) -> Payer {
        let share = if call.head.api_key == ApiKey::Fetch as i16 { Share::Fetch } else { Share::Other };
        Payer { broker: Arc::clone(&call.broker), principal: call.client.principal.clone(), share }
    }

    fn charge(&self) -> Charge {
        self.broker.cost_budget.of((self.principal.clone(), self.share)).charge()
    }

    async fn reserve(&self, cost: Cost) -> Option<Charge> {
        if cost.0 <= FREE_BYTES {
            return None;
        }
        let mut charge = self.charge();
        charge.grow_within(u32::try_from(cost.0).unwrap_or(u32::MAX)).await;
        Some(charge)
    }

    /// Makes the charge as large as the response. To wait for room would keep the response in memory, so the
    /// connection is closed instead, and the client retries.
    fn hold_until_sent(&self, answer: Answer, reserved: Option<Charge>) -> Answer {
        let Answer::Send(response) = answer else { return answer };
        if response.bytes() <= FREE_BYTES {
            return Answer::Send(response);
        }
        let mut charge = reserved.unwrap_or_else(|| self.charge());
        charge.shrink_to(response.bytes());
        let missing = u32::try_from(response.bytes() - charge.bytes()).unwrap_or(u32::MAX);
        match charge.grow(missing).now_or_never() {
            Some(()) => Answer::Send(response.holding(charge)),
            None => Answer::Close(CloseReason::Overloaded),
        }
    }
}
