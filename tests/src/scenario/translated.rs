//! Proves translations by what an independent reader finds at both offsets.

use anyhow::{Context, Result, ensure};
use serde_json::Value;

use super::model::ExpectTranslated;
use super::world::World;
use crate::daemon::get;
use crate::record::Record;

impl World<'_> {
    pub(super) async fn expect_translated(&mut self, step: &ExpectTranslated) -> Result<()> {
        let address = self.daemon(&step.of)?.http_address();
        let topics: Vec<&str> = step.topics.iter().map(String::as_str).collect();
        let source = self.read(&step.sides[0], &topics, "rdkafka", "read_committed").await?;
        let target = self.read(&step.sides[1], &topics, "rdkafka", "read_committed").await?;
        let mut positions = 0;
        for topic in topics {
            for (reverse, here, there) in
                [(false, &source[topic], &target[topic]), (true, &target[topic], &source[topic])]
            {
                for (&(partition, start, end), &(_, start_there, end_there)) in
                    here.bounds.iter().zip(&there.bounds)
                {
                    let [here, there] = [here, there].map(|whole| {
                        whole
                            .records
                            .iter()
                            .filter(|record| record.partition == partition)
                            .collect::<Vec<_>>()
                    });
                    let contents =
                        |record: &&Record| Record { offset: 0, timestamp_type: 0, ..Record::clone(record) };
                    ensure!(
                        here.iter().map(contents).eq(there.iter().map(contents)),
                        "{topic}-{partition}: {} records, and {} others",
                        here.len(),
                        there.len()
                    );
                    for offset in start..=end {
                        let family = &step.family;
                        let path = format!(
                            "/v1/families/{family}/translate?topic={topic}&partition={partition}&offset={offset}&reverse={reverse}"
                        );
                        let (_, answer) = get(&address, &path).await?;
                        let translated = serde_json::from_str::<Value>(&answer)?["translated"]
                            .as_i64()
                            .with_context(|| answer.clone())?;
                        let next = |records: &[&Record], offset| {
                            records.partition_point(|record| record.offset < offset)
                        };
                        ensure!(
                            next(&here, offset) == next(&there, translated),
                            "another record is read at {answer}"
                        );
                        ensure!((start_there..=end_there).contains(&translated), "out of range: {answer}");
                        positions += 1;
                    }
                }
            }
        }
        self.note(&format!("{positions} positions"));
        Ok(())
    }
}
