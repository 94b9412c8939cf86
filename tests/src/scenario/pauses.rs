//! Pauses as clients see them.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use anyhow::{Context, Result};
use towpath_env::Env;

use super::model::Measure;
use super::world::World;

/// When a client reports something, ms on one clock.
pub(super) fn now_ms() -> i64 {
    static CLOCK: LazyLock<Env> = LazyLock::new(Env::real);
    CLOCK.elapsed().as_millis() as i64
}

impl World<'_> {
    pub(super) async fn measure(&mut self, step: &Measure) -> Result<()> {
        let began_ms = now_ms();
        self.do_all(&step.steps).await?;
        let mut series: BTreeMap<(&str, i32), Vec<i64>> = BTreeMap::new();
        for name in &step.of {
            if let Some(load) = self.loads.get(name) {
                series.insert((name, -1), std::mem::take(&mut load.state.lock().acked_ms));
                continue;
            }
            for (partition, at_ms) in self.consumer(name)?.take_times() {
                series.entry(("", partition)).or_default().push(at_ms);
            }
        }
        let longest = series.into_values().filter_map(|mut times| {
            times.retain(|at_ms| *at_ms > began_ms);
            times.push(began_ms);
            times.sort_unstable();
            times.windows(2).map(|pair| pair[1] - pair[0]).max()
        });
        let longest = longest.max().context("no client has worked meanwhile")?;
        self.pauses.entry(step.name.clone()).or_default().push(longest);
        Ok(())
    }

    pub(super) fn spreads(&self) -> impl Iterator<Item = String> {
        self.pauses.clone().into_iter().map(|(name, mut pauses)| {
            pauses.sort_unstable();
            let [median, most, longest] =
                [50, 90, 100].map(|percent| pauses[(pauses.len() - 1) * percent / 100]);
            format!("{name}: median {median} ms, 9 of 10 within {most}, longest {longest}")
        })
    }
}
