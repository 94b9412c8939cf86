//! Reads what librdkafka would read in a simulation, whose network and clock that library cannot use.

use towpath_env::simulation::block_on;
use towpath_wire::batch::split;
use towpath_wire::client::admin::read_batches;

use super::super::decode::{Input, Undecodable};
use super::{PartitionRange, RangeRead, ReadError, ReadEvent};

impl RangeRead<'_> {
    pub(super) fn read_simulated(
        &mut self,
        index: usize,
        visit: &mut dyn FnMut(ReadEvent<'_>) -> Result<(), ReadError>,
    ) -> Result<(), ReadError> {
        let (session, ranges) = (self.session, self.partition_ranges);
        let PartitionRange { id, to, .. } = &ranges[index];
        let failed = |problem: String| session.failed(problem, "check that the cluster is available");
        let client = session.client.as_ref().ok_or(ReadError::Stopped)?;
        let committed = session.consumer.committed;
        while self.next_offsets[index] < *to {
            let offsets = self.next_offsets[index]..*to;
            let reading = read_batches(client, id, offsets.clone(), committed);
            let read = block_on(&session.runtime, self.options.stop.run_until_cancelled(reading));
            let read = read.ok_or(ReadError::Stopped)?.map_err(|error| failed(error.to_string()))?;
            let read = read.filter(|read| read.from == offsets.start).ok_or(ReadError::OutOfRange)?;
            let next_offset = read.next_offset();
            let batches: Vec<_> = if committed {
                read.into_committed().collect()
            } else {
                split(read.records).map_while(Result::ok).collect()
            };
            for batch in batches {
                let corrupt = || failed(format!("a batch of {id} is corrupt"));
                let batch = Input(batch.bytes()).batch().ok().flatten().ok_or_else(corrupt)?;
                let mut visited = Ok(());
                let decoded = batch.visit::<Undecodable>(|record| {
                    if visited.is_ok() && offsets.contains(&record.offset) {
                        visited = self.visit_record(index, record, visit);
                    }
                    Ok(())
                });
                visited?;
                decoded.map_err(|_| corrupt())?;
                self.throttle_read(index, batch.stored_bytes(), visit)?;
            }
            self.next_offsets[index] = next_offset;
        }
        visit(ReadEvent::RangeEnd(index))
    }
}
