//! Pauses as clients see them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::LazyLock;

use anyhow::{Context, Result};
use towpath_api::StepSeen;
use towpath_env::Env;

use super::model::Measure;
use super::world::World;

/// When a client reports something, ms since the epoch.
pub(super) fn now_ms() -> i64 {
    static CLOCK: LazyLock<Env> = LazyLock::new(Env::real);
    CLOCK.now_ms()
}

impl World<'_> {
    pub(super) async fn measure(&mut self, step: &Measure) -> Result<()> {
        let began_ms = now_ms();
        self.do_all(&step.steps).await?;
        let ended_ms = now_ms();
        let mut series: BTreeMap<(&str, i32), Vec<(i64, &str)>> = BTreeMap::new();
        for name in &step.of {
            if let Some(load) = self.loads.get(name) {
                series.insert(
                    (name, -1),
                    load.state.lock().acked_ms.drain(..).map(|at_ms| (at_ms, name.as_str())).collect(),
                );
                continue;
            }
            let times = if self.nodes.contains_key(name) {
                self.processors.times(name)
            } else {
                self.consumer(name)?.take_times()
            };
            for (partition, at_ms) in times {
                series.entry(("", partition)).or_default().push((at_ms, name));
            }
        }
        if let Some(file) = &step.report {
            let recorded_ms = self.recorded_ms(file)?;
            // Members that are stopped at once read on for a moment.
            let before =
                series.values().flatten().filter(|(at_ms, _)| (began_ms..recorded_ms).contains(at_ms));
            let stopped: BTreeSet<&str> = before.map(|(_, client)| *client).collect();
            let (first_ms, client) = series
                .values()
                .flatten()
                .filter(|(at_ms, client)| *at_ms >= recorded_ms && !stopped.contains(client))
                .min()
                .context("no record came after the move")?;
            self.pauses
                .entry(format!("{} release", step.name))
                .or_default()
                .push((first_ms - recorded_ms, client.to_string()));
        }
        let longest = series.into_values().filter_map(|mut times| {
            times.retain(|(at_ms, _)| *at_ms > began_ms);
            times.extend([(began_ms, ""), (ended_ms, "nobody")]);
            times.sort_unstable();
            times.windows(2).map(|pair| (pair[1].0 - pair[0].0, pair[1].1)).max()
        });
        let (longest, client) = longest.max().context("no client has worked meanwhile")?;
        self.pauses.entry(step.name.clone()).or_default().push((longest, client.into()));
        Ok(())
    }

    /// When the move that `file` reports had its final offsets in the journal. It commits them next.
    fn recorded_ms(&self, file: &str) -> Result<i64> {
        let mut report: serde_json::Value =
            serde_json::from_slice(&std::fs::read(self.folder().join(file))?)?;
        let steps: Vec<StepSeen> = serde_json::from_value(report["steps"].take())?;
        Ok(steps.iter().find(|step| step.text.starts_with("recorded")).context("no move was recorded")?.at_ms)
    }

    pub(super) fn spreads(&self) -> impl Iterator<Item = String> {
        self.pauses.clone().into_iter().map(|(name, mut pauses)| {
            let each: Vec<String> = pauses.iter().map(|(ms, client)| format!("{ms} {client}")).collect();
            let each = each.join(", ");
            pauses.sort_unstable();
            let [median, most, longest] =
                [50, 90, 100].map(|percent| pauses[(pauses.len() - 1) * percent / 100].0);
            format!("{name}: median {median} ms, 9 of 10 within {most}, longest {longest}; in order, with who ended it: [{each}]")
        })
    }
}
