//! Programs that some tests need beyond the prerequisites of the build, and how a test reports that it was
//! skipped.
//!
//! `tests/run` counts the lines `skip NAME (REASON)` and prints the install command. In CI, a reason that
//! begins with `needs` fails the run.

use std::io::Write as _;
use std::process::Command;

/// What Apache Kafka, its tools and the Java client need.
pub const JVM: [&str; 3] = ["java", "javac", "mvn"];

/// Python with the modules that create a virtual environment. Debian packages them separately.
pub const PYTHON_VENV: &str = "python3-venv";

/// MIT's key distribution center and its administration tool, which Debian installs outside a user's path.
pub const KDC: &str = "kadmin.local";

/// The reason to skip a test that needs `programs`, or `None` if all of them are installed.
pub fn skip_reason<'a>(programs: impl IntoIterator<Item = &'a str>) -> Option<String> {
    let missing: Vec<&str> = programs.into_iter().filter(|program| !is_installed(program)).collect();
    (!missing.is_empty()).then(|| format!("needs {}", missing.join(", ")))
}

fn is_installed(program: &str) -> bool {
    if program == PYTHON_VENV {
        let import = Command::new("python3").args(["-c", "import ensurepip, venv"]).output();
        return import.is_ok_and(|output| output.status.success());
    }
    let path = std::env::var_os("PATH").unwrap_or_default();
    std::env::split_paths(&path).chain(["/usr/sbin".into()]).any(|folder| folder.join(program).exists())
}

/// Reports the calling test as skipped; the test must then return. Rust's test harness cannot skip a test at
/// run time and counts it as passed, so `tests/run` corrects the counts.
pub fn report_skipped(reason: &str) {
    // The harness names each thread after its test. It captures `eprintln!`, but not a direct write.
    let line = format!("skip {} ({reason})\n", std::thread::current().name().unwrap_or("a test"));
    // There is no other place to report a failed write to standard error.
    let _ = std::io::stderr().write_all(line.as_bytes());
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_reason_names_only_the_missing_programs() {
        assert_eq!(skip_reason(["sh"]), None);
        assert_eq!(skip_reason(["missing-1", "sh", "missing-2"]).unwrap(), "needs missing-1, missing-2");
    }
}
