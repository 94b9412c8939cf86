//! Repeats the checks of required domains that need no drill, so that the evidence and the alarms show a failure
//! and its end although nobody requests the scorecard. The history records freshness.

use std::sync::Arc;
use std::time::Duration;

use towpath_linker_base::error::LinkerError;
use towpath_plans::Side;
use towpath_plans::readiness::{CheckScore, Domain, Measurement, Readiness};

use super::{CHECKS_TIMEOUT, Measuring};
use crate::family::Running;
use crate::readiness::{governance, migration, tables};

/// The checks of the migration and of the tables read only the service's memory.
const CHECK_EVERY: Duration = Duration::from_secs(60);
/// The other checks of governance send requests to the target.
const CHECKS_PER_REQUEST: u64 = 15;

impl Measuring {
    pub(super) async fn keep_checking_required(self: &Arc<Self>) {
        for round in 0_u64.. {
            self.env.sleep(CHECK_EVERY).await;
            let may_request = round.is_multiple_of(CHECKS_PER_REQUEST);
            for running in self.families.running() {
                if let Err(error) = Box::pin(self.check_required(&running, may_request)).await {
                    tracing::info!(
                        family = running.link.family(),
                        error = error.one_line(),
                        "cannot record the checks of the required domains; retrying"
                    );
                }
            }
        }
    }

    async fn check_required(
        self: &Arc<Self>,
        running: &Running,
        may_request: bool,
    ) -> Result<(), LinkerError> {
        let required = &running.link.plan.readiness.require;
        if !required.contains(&Domain::Migration) && !required.contains(&Domain::Governance) {
            return Ok(());
        }
        let family = self.measured(running.link.family()).await?;
        let mut measurements: Vec<Measurement> = Vec::new();
        if required.contains(&Domain::Migration) {
            measurements.push(migration::diff(running));
            measurements.push(migration::unplanned_as_surveyed(running));
        }
        if required.contains(&Domain::Governance) {
            measurements.extend(tables::measure(&family));
            if may_request && running.outages().is_empty() {
                let of_target = Box::pin(governance::measure(&family, Side::Target));
                measurements
                    .extend(tokio::time::timeout(CHECKS_TIMEOUT, of_target).await.unwrap_or_default());
            }
        }
        // Only a failure and its end are written, so an idle family writes nothing.
        let result = |measurement: &Measurement| CheckScore::of(&family.plan, measurement).result;
        family.ledger.with_measurements(|recorded| {
            measurements.retain(|new| {
                let old = recorded.get(new.check, &new.subject, new.side).map(|old| result(&old.measurement));
                match result(new) {
                    Readiness::Pass => old.is_some_and(|old| old != Readiness::Pass),
                    Readiness::Unknown => false,
                    Readiness::Fail => old != Some(Readiness::Fail),
                }
            });
        });
        family.record_news(measurements, u64::MAX).await
    }
}
