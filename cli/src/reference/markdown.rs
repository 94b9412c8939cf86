//! Tables and inline markup.

/// A table, followed by an empty line.
pub fn table<const N: usize>(heads: [&str; N], rows: impl IntoIterator<Item = [String; N]>) -> String {
    let mut text = format!("| {} |\n|{}\n", heads.join(" | "), " --- |".repeat(N));
    for row in rows {
        let cells = row.map(|cell| cell.replace('|', "\\|").replace('\n', " "));
        text.push_str(&format!("| {} |\n", cells.join(" | ")));
    }
    text + "\n"
}

pub fn code(text: impl std::fmt::Display) -> String {
    format!("`{text}`")
}

/// `a`, `b` and `c` as code, separated by commas.
pub fn code_list(items: impl IntoIterator<Item = impl std::fmt::Display>) -> String {
    items.into_iter().map(code).collect::<Vec<_>>().join(", ")
}

/// The first paragraph of the description of `subject`, on one line. Fails the test if there is none.
pub fn description(subject: &str, text: &str) -> String {
    let first = text.trim().split("\n\n").next().unwrap_or_default();
    assert!(!first.is_empty(), "{subject} has no description; the reference needs one");
    // Links to Rust items do not work outside rustdoc.
    first.replace('\n', " ").replace("[`", "`").replace("`]", "`")
}

#[test]
#[should_panic(expected = "limits.new_max has no description")]
fn a_missing_description_fails() {
    description("limits.new_max", " ");
}
