//! One printable page with the verdict of every family's evidence.

use askama::Template;

use crate::quantity::At;
use crate::report::{ReportModel, STYLE, Tile, Tone};

/// The figures with which every report of a family begins.
pub const FIGURES: [&str; 4] = ["equal", "lost or different", "possibly redelivered", "not compared"];

/// The content of the report.
pub struct EstateReport {
    pub service: String,
    pub at: At,
    /// The service's current public key, if it is known.
    pub key: Option<String>,
    pub families: Vec<FamilyEvidence>,
    /// How much of each source cluster is in no plan, and therefore has no evidence.
    pub coverage: Vec<String>,
}

pub struct FamilyEvidence {
    pub name: String,
    /// The state of the link.
    pub state: String,
    /// The address of the family's own report.
    pub href: String,
    /// The error says why the evidence could not be read or verified.
    pub report: Result<ReportModel, String>,
}

impl FamilyEvidence {
    /// The values of [`FIGURES`]; none if the evidence could not be verified.
    pub fn figures(&self) -> &[Tile] {
        self.report.as_ref().ok().and_then(|report| report.tiles.get(..FIGURES.len())).unwrap_or_default()
    }

    fn tone(&self) -> Tone {
        self.report.as_ref().map_or(Tone::Bad, |report| report.verdict.tone)
    }
}

#[derive(Template)]
#[template(path = "estate-report.html")]
struct Page<'a> {
    it: &'a EstateReport,
    style: &'static str,
}

/// The report as one HTML page that needs no other file.
pub fn render(report: &EstateReport) -> String {
    // A template of this crate that writes into memory cannot fail.
    #[allow(clippy::expect_used)]
    Page { it: report, style: STYLE }.render().expect("the template writes into memory")
}
