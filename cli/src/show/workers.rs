//! The connected workers and their load.

use towpath_api::WorkerStatus;
use towpath_plans::model::format_size;

use super::{at_most, count, numbers, table};

/// Omits why jobs fail, because an alarm reports that.
pub fn overview(workers: &[WorkerStatus], colours: bool) -> String {
    let mut lines = table(&["worker", "partitions", "rate", "read", "written", "jobs", "failed"], colours);
    let mut notes = String::new();
    for worker in workers {
        lines.add_row([
            worker.name.clone(),
            count(worker.partitions),
            format!("{}/s", format_size(worker.bytes_per_s)),
            format_size(worker.read_bytes),
            format_size(worker.written_bytes),
            count(worker.finished_jobs),
            count(worker.failed_jobs),
        ]);
        for problem in &worker.unused {
            notes.push_str(&format!("\nworker {} is not used for {}", worker.name, problem.summary()));
            notes.push_str(&format!("\n  fix: {}", problem.fix));
        }
    }
    numbers(&mut lines, &[1, 2, 3, 4, 5, 6]);
    at_most(&mut lines, 0, 35);
    format!("{lines}{notes}")
}
