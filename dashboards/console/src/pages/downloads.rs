//! The evidence as files: a family's bundle, report and CSV, and the report of the whole estate.

use axum::BoxError;
use axum::body::Body;
use axum::extract::Path;
use axum::http::{StatusCode, header};
use axum::response::{Html, IntoResponse, Response};
use futures::stream::BoxStream;
use futures::{StreamExt, stream};
use towpath_dashboards::estate_report::{self, EstateReport, FamilyEvidence};
use towpath_dashboards::quantity::At;

use super::evidence::{self, Record, report_model};
use super::not_linked;
use crate::paths;
use crate::visit::Visit;

/// A report is one file that can be saved, so its style is inline. It has no script.
const REPORT_POLICY: &str = "default-src 'none'; style-src 'unsafe-inline'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'";
const FAMILIES_AT_ONCE: usize = 4;

pub async fn of_family(visit: Visit, Path((family, file)): Path<(String, String)>) -> Response {
    if let Some(denied) = evidence::denied(&visit) {
        return denied;
    }
    if !visit.service().has_evidence(&family) {
        return not_linked(&visit, &family);
    }
    let response = match file.as_str() {
        "bundle" => evidence::bundle(&visit, &family).await.map(|stream| {
            attachment(&family, "evidence", "application/octet-stream", Body::from_stream(stream))
        }),
        "report" => {
            report_model(&visit, &family).await.map(|model| report(towpath_dashboards::render(&model)))
        }
        "csv" => evidence::stream_records(&visit, &family)
            .await
            .map(|records| attachment(&family, "csv", "text/csv; charset=utf-8", csv(records))),
        _ => return super::not_found(visit).await,
    };
    response.unwrap_or_else(|problem| {
        visit.failed(StatusCode::SERVICE_UNAVAILABLE, "The evidence is not available", problem)
    })
}

pub async fn estate_report(visit: Visit) -> Response {
    if let Some(denied) = evidence::denied(&visit) {
        return denied;
    }
    let service = visit.service();
    let states: Vec<(String, String)> = service.journal().with(|recorded| {
        recorded.families.iter().map(|(name, record)| (name.clone(), record.link.state.to_string())).collect()
    });
    let visit = &visit;
    let families = stream::iter(states).map(|(name, state)| async move {
        let report = report_model(visit, &name).await;
        let href = format!("{}/report", paths::evidence(&name));
        FamilyEvidence { name, state, href, report: report.map_err(|problem| problem.message) }
    });
    let coverage = towpath_wording::estate::coverage(&service.scans().estates());
    let families = families.buffered(FAMILIES_AT_ONCE).collect().await;
    let (name, key) = (service.config().name.clone(), service.public_key().to_string());
    report(estate_report::render(&EstateReport {
        service: name,
        at: At(visit.now_ms),
        key: Some(key),
        families,
        coverage,
    }))
}

fn report(page: String) -> Response {
    ([(header::CONTENT_SECURITY_POLICY, REPORT_POLICY)], Html(page)).into_response()
}

/// A family's name has no character that needs quoting here.
fn attachment(family: &str, extension: &str, media: &str, body: Body) -> Response {
    let disposition = format!("attachment; filename=\"{family}.{extension}\"");
    ([(header::CONTENT_TYPE, media.to_owned()), (header::CONTENT_DISPOSITION, disposition)], body)
        .into_response()
}

fn csv(records: BoxStream<'static, Result<Record, String>>) -> Body {
    // Without a byte-order mark, Excel does not read UTF-8.
    let mark = Vec::from("\u{feff}");
    let names = csv_row(&["entry", "time (UTC)", "who", "what", "reason", "accepted risks"]);
    let rows = records.map(|record| -> Result<Vec<u8>, BoxError> {
        let Record { sequence, at_ms, who, what, reason, accepted, .. } = record?;
        csv_row(&[&sequence.to_string(), &At(at_ms).to_string(), &who, &what, &reason, &accepted.join("; ")])
    });
    Body::from_stream(stream::iter([Ok(mark), names]).chain(rows))
}

fn csv_row(cells: &[&str]) -> Result<Vec<u8>, BoxError> {
    let mut bytes = Vec::new();
    let mut writer = csv::WriterBuilder::new()
        .quote_style(csv::QuoteStyle::Always)
        .terminator(csv::Terminator::CRLF)
        .from_writer(&mut bytes);
    writer.write_record(cells.iter().map(|cell| inert(cell)))?;
    writer.flush()?;
    drop(writer);
    Ok(bytes)
}

/// Puts an apostrophe before what a spreadsheet would run as a formula. Where the list separator is a
/// semicolon, a cell can also begin after a semicolon or a line break inside a quoted field.
fn inert(text: &str) -> String {
    let (mut safe, mut is_at_start) = (String::new(), true);
    for c in text.chars() {
        if is_at_start && "=+-@＝＋－＠".contains(c) {
            safe.push('\'');
        }
        is_at_start =
            matches!(c, ';' | '\t' | '\r' | '\n') || (is_at_start && (c.is_whitespace() || c == '"'));
        safe.push(c);
    }
    safe
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_cell_begins_with_a_formula() {
        let cases = [
            ("=1+1", "'=1+1"),
            (" \t@SUM(A1)", " \t'@SUM(A1)"),
            ("a;=1\n-2", "a;'=1\n'-2"),
            ("views-0 = a", "views-0 = a"),
        ];
        for (text, safe) in cases {
            assert_eq!(inert(text), safe);
        }
    }
}
