//! Scenarios: folders of data under `tests/scenarios/`, each named by the claim it proves.
//!
//! A folder has a `scenario.yaml` ([`model::Scenario`]: what it starts, does and expects) and any files the
//! steps need (plans, for example), which are copied to the scenario's own folder. `${NAME}` is replaced in
//! both: by a value of the scenario's `matrix`, or, in commands and files, by what the world knows:
//! `${dir}`, and for each node `${NODE.bootstrap}` and `${NODE.http}`, and `${NODE.sasl_ssl}` if it has
//! users.

mod applications;
mod commands;
mod compare;
mod consumers;
mod expected_json;
mod groups;
mod loads;
pub mod model;
mod name;
mod needs;
mod nodes;
mod pauses;
mod processors;
mod records;
mod security;
mod steps;
mod tier;
mod topics;
mod translated;
mod world;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, bail};

use crate::kafka::Pool;
use crate::{cache, prerequisites};
use model::Scenario;
use needs::Needs;
use tier::Selection;
pub use tier::Tier;
use world::World;

const FAST_TIER_LIMIT: Duration = Duration::from_secs(120);

/// One run of a scenario: with one value for every key of its matrix.
#[derive(Clone, Debug)]
pub struct Case {
    /// The folder's name and the values, for example `every_codec_is_mirrored [source=3.9.1]`.
    pub name: String,
    folder: PathBuf,
    values: BTreeMap<String, String>,
    /// The tier of the run that selected the case.
    tier: Tier,
    scenario: Scenario,
    needs: Needs,
}

impl Case {
    /// The cases that `tier` runs, sorted by name.
    ///
    /// # Errors
    /// When a scenario's file can't be read, with its place.
    pub fn read(tier: Tier) -> Result<Vec<Case>> {
        Case::read_folder("tests/scenarios", tier)
    }

    /// The cases that measure pauses. No tier runs them.
    pub fn read_pause_benchmarks() -> Result<Vec<Case>> {
        Case::read_folder("tests/bench/pauses", Tier::All)
    }

    fn read_folder(path: &str, tier: Tier) -> Result<Vec<Case>> {
        let root = cache::repository().join(path);
        let mut cases = Vec::new();
        for entry in std::fs::read_dir(&root).with_context(|| format!("read {}", root.display()))? {
            let folder = entry?.path();
            if folder.join("scenario.yaml").exists() {
                cases.extend(Case::of(&folder, tier)?);
            }
        }
        cases.sort_by(|left, right| left.name.cmp(&right.name));
        Ok(cases)
    }

    fn of(folder: &Path, tier: Tier) -> Result<Vec<Case>> {
        let claim = folder.file_name().unwrap_or_default().to_string_lossy().into_owned();
        let text = std::fs::read_to_string(folder.join("scenario.yaml"))?;
        let file = || format!("{claim}/scenario.yaml");
        let selection: Selection = serde_saphyr::from_str(&text).with_context(file)?;
        if selection.tier > tier {
            return Ok(Vec::new());
        }
        let matrix = selection.matrix(tier).with_context(file)?;
        let mut combinations = vec![BTreeMap::new()];
        for (key, values) in &matrix {
            combinations = combinations
                .iter()
                .flat_map(|before| {
                    values.iter().map(|value| {
                        let mut with = before.clone();
                        let parts = value.splitn(key.split(' ').count(), ' ').map(str::to_owned);
                        with.extend(key.split(' ').map(str::to_owned).zip(parts));
                        with
                    })
                })
                .collect();
        }
        let named = combinations.into_iter().map(|values| {
            let shown: Vec<String> = values.iter().map(|(key, value)| format!("{key}={value}")).collect();
            let suffix = if shown.is_empty() { String::new() } else { format!(" [{}]", shown.join(" ")) };
            let name = claim.clone() + &suffix;
            // Read whole now, so that a misspelt step fails at once and not after twenty minutes of others.
            let scenario: Scenario = serde_saphyr::from_str(&filled(&text, &values))
                .with_context(|| format!("{name}: scenario.yaml"))?;
            let needs = Needs::of(&scenario).with_context(|| format!("{name}: scenario.yaml"))?;
            Ok(Case { name, folder: folder.to_owned(), values, tier, scenario, needs })
        });
        named.collect()
    }

    /// Why this machine cannot run the case, or `None` if it can.
    pub fn skip_reason(&self) -> Option<String> {
        prerequisites::skip_reason(self.needs.programs())
    }

    /// Whether the case starts Apache Kafka, one of its tools or a Java client.
    pub fn has_jvm(&self) -> bool {
        self.needs.has_jvm()
    }

    /// Whether the case would miss its deadlines beside others, and make them miss theirs.
    pub fn runs_alone(&self) -> bool {
        self.needs.has_many_libraries()
    }

    /// The whole scenario's limit: how long it may take at most, and so a guess at which ones to begin with.
    pub fn limit(&self) -> Duration {
        let limit = Duration::from_secs(self.scenario.timeout_s);
        // The later tiers run more values of the same scenario.
        if self.scenario.tier == Tier::Fast && self.tier <= Tier::Ci {
            limit.min(FAST_TIER_LIMIT)
        } else {
            limit
        }
    }

    /// Downloads and compiles what the case needs. The first time, that can take longer than the case's
    /// limit.
    ///
    /// # Errors
    /// When a download or a compiler fails.
    pub async fn prepare(&self) -> Result<()> {
        self.needs.prepare().await
    }

    /// Runs the case, after [`Case::prepare`]; returns notes for its line (which data it used).
    ///
    /// # Errors
    /// What did not hold, with the step, and the folder that was kept.
    pub async fn run(&self, pool: &Pool) -> Result<Vec<String>> {
        let (scenario, limit) = (&self.scenario, self.limit());
        let mut world = World::new(pool, &self.folder, &self.values, self.tier)?;
        let run = async {
            world.start(scenario).await.context("start")?;
            world.do_all(&scenario.steps).await
        };
        let mut outcome = match tokio::time::timeout(limit, run).await {
            Ok(outcome) => outcome,
            Err(_) => Err(anyhow::anyhow!("still running after {} s, at: {}", limit.as_secs(), world.at())),
        };
        if outcome.is_ok() {
            outcome = world.end(scenario).await.context("end");
        }
        match outcome {
            Ok(()) => Ok(world.notes()),
            Err(error) => bail!("{error:#}\n  kept: {}", world.keep()?.display()),
        }
    }
}

/// `text` with every known `${NAME}` replaced; unknown ones stay.
fn filled(text: &str, values: &BTreeMap<String, String>) -> String {
    values.iter().fold(text.to_owned(), |text, (key, value)| text.replace(&format!("${{{key}}}"), value))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_scenarios_of_every_tier_are_valid() {
        let counts = [Tier::Fast, Tier::Full, Tier::All].map(|tier| Case::read(tier).unwrap().len());
        assert!(counts.is_sorted(), "{counts:?}");
        assert!(!Case::read_pause_benchmarks().unwrap().is_empty());
    }

    #[test]
    fn the_fast_tier_needs_no_other_program() {
        for case in Case::read(Tier::Fast).unwrap() {
            assert_eq!(case.needs.programs().first(), None, "{}", case.name);
        }
    }

    #[test]
    fn only_one_case_of_ci_starts_a_jvm() {
        let cases = Case::read(Tier::Ci).unwrap();
        let names: Vec<String> = cases.into_iter().filter(Case::has_jvm).map(|case| case.name).collect();
        assert_eq!(names, ["group_and_producers_move_from_apache_kafka_and_roll_back"]);
    }
}
