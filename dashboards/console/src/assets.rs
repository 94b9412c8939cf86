//! The style sheet, the script and the icon, which are compiled into the binary.

use std::sync::LazyLock;

use axum::extract::Path;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};

/// The evidence report has the same chart.
const STYLE: &str =
    concat!(include_str!("../assets/console.css"), include_str!("../../templates/freshness-chart.css"));

const FILES: [(&str, &str, &str); 3] = [
    ("console.css", "text/css; charset=utf-8", STYLE),
    ("console.js", "text/javascript; charset=utf-8", include_str!("../assets/console.js")),
    ("icon.svg", "image/svg+xml", include_str!("../assets/icon.svg")),
];

/// Changes with the files. It is part of their addresses, so that a browser can keep them.
pub fn version() -> &'static str {
    static VERSION: LazyLock<String> = LazyLock::new(|| {
        blake3::hash(FILES.map(|(_, _, text)| text).concat().as_bytes()).to_hex()[..12].to_owned()
    });
    &VERSION
}

pub async fn serve(Path(file): Path<String>) -> Response {
    match FILES.into_iter().find(|(name, ..)| *name == file) {
        Some((_, media, text)) => {
            ([(header::CONTENT_TYPE, media), (header::CACHE_CONTROL, "max-age=86400")], text).into_response()
        }
        None => StatusCode::NOT_FOUND.into_response(),
    }
}
