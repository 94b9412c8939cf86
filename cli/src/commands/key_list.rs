//! Reads the file of `table erase --keys`, as editors and spreadsheets save it.
//!
//! The erasure of a misread key would pass and leave the intended key in the table, so nothing is guessed. No
//! message quotes a key.

use towpath_env::Problem;

const DELIMITERS: [u8; 4] = [b',', b';', b'\t', b'|'];
/// A first line that ends with one of these words is probably a header.
const HEADER_WORDS: [&str; 14] = [
    "id", "ids", "key", "keys", "uuid", "email", "mail", "address", "user", "users", "name", "username",
    "userid", "customer",
];

struct Row {
    line: u64,
    cells: Vec<String>,
}

/// `columns` are the paths of the table's `erase.column`.
pub fn read(bytes: &[u8], columns: &[String]) -> Result<Vec<String>, Problem> {
    let text = decoded(bytes)?.replace("\r\n", "\n").replace('\r', "\n");
    let header = columns.first().and_then(|path| path.rsplit('.').next()).unwrap_or("key");
    let is_header = |cell: &String| {
        let names = columns.iter().flat_map(|path| [path.as_str(), path.rsplit('.').next().unwrap_or(path)]);
        names.chain([header]).any(|name| letters(name) == letters(cell))
    };
    let rows = rows(&text, &is_header)?;
    let name_it = format!("begin the file with a header that names the keys' column {header}");
    let (column, rows) = match rows.iter().position(|row| row.cells.iter().any(is_header)) {
        Some(0) => {
            let named = Vec::from_iter((0..rows[0].cells.len()).filter(|at| is_header(&rows[0].cells[*at])));
            let [column] = named[..] else {
                return Err(at(
                    rows[0].line,
                    "names several columns of keys",
                    "put all keys into one column",
                ));
            };
            if let Some(row) = rows
                .iter()
                .find(|row| row.cells.iter().skip(rows[0].cells.len()).any(|cell| !cell.is_empty()))
            {
                return Err(at(
                    row.line,
                    "has more columns than the header",
                    "enclose each key that contains a separator in quotes",
                ));
            }
            (column, &rows[1..])
        }
        Some(index) => {
            return Err(at(
                rows[index].line,
                "is a header, but other lines precede it",
                "remove those lines",
            ));
        }
        None => {
            let filled =
                |row: &Row| Vec::from_iter((0..row.cells.len()).filter(|at| !row.cells[*at].is_empty()));
            let column = rows.first().map_or(0, |first| filled(first)[0]);
            if let Some(row) = rows.iter().find(|row| filled(row) != [column]) {
                let fix = format!("{name_it}, or enclose each key that contains a separator in quotes");
                return Err(at(row.line, "has several columns", &fix));
            }
            if let Some(first) = rows.first().filter(|first| looks_like_header(&first.cells[column])) {
                return Err(at(first.line, "looks like the header of another column", &name_it));
            }
            let has_words = |row: &Row| {
                let cell = row.cells[column].trim();
                cell.contains(char::is_whitespace) && !is_composite(cell)
            };
            if let Some(row) = rows.iter().find(|row| has_words(row))
                && !rows.iter().all(has_words)
            {
                let fix = format!("leave only the key on the line, or {name_it}");
                return Err(at(row.line, "has several words, unlike other lines", &fix));
            }
            (column, &rows[..])
        }
    };
    if rows.is_empty() {
        return Err(Problem::new("the file has no key", "specify a file with one key per line"));
    }
    rows.iter().map(|row| key(row, column)).collect()
}

fn at(line: u64, cause: &str, fix: &str) -> Problem {
    Problem::new(format!("line {line} {cause}"), fix)
}

fn decoded(bytes: &[u8]) -> Result<String, Problem> {
    let unit: Option<fn([u8; 2]) -> u16> = match bytes {
        [0xff, 0xfe, ..] | [1..=0xff, 0, ..] => Some(u16::from_le_bytes),
        [0xfe, 0xff, ..] | [0, 1..=0xff, ..] => Some(u16::from_be_bytes),
        _ => None,
    };
    let text = match unit {
        Some(unit) => {
            let (pairs, rest) = bytes.as_chunks::<2>();
            let units = pairs.iter().copied().map(unit).chain(rest.first().map(|_| 0xfffd));
            String::from_utf16_lossy(&Vec::from_iter(units))
        }
        None => String::from_utf8_lossy(bytes).into_owned(),
    };
    if let Some(index) = text.lines().position(|line| line.contains(['\u{fffd}', '\0'])) {
        return Err(at(
            index as u64 + 1,
            "is neither UTF-8 nor UTF-16 text",
            "save the file as \"CSV UTF-8\"",
        ));
    }
    Ok(text.trim_start_matches('\u{feff}').to_owned())
}

/// The rows that are not empty, split at the delimiter that reveals a header, or else at the one that gives
/// the most cells.
fn rows(text: &str, is_header: &dyn Fn(&String) -> bool) -> Result<Vec<Row>, Problem> {
    // The commas of a composite key separate no columns.
    if text.lines().any(is_composite)
        && text.lines().skip(1).all(|line| line.is_empty() || is_composite(line))
    {
        let lines = (1..).zip(text.lines()).filter(|(_, text)| !text.is_empty());
        return Ok(lines.map(|(line, text)| Row { line, cells: vec![text.to_owned()] }).collect());
    }
    if text.matches('"').count() % 2 == 1 {
        let index = text.lines().position(|line| line.matches('"').count() % 2 == 1).unwrap_or(0);
        return Err(at(
            index as u64 + 1,
            "has a quote that is not closed",
            "close the quote, or pass that key with --key",
        ));
    }
    let has_header = |rows: &[Row]| rows.first().is_some_and(|first| first.cells.iter().any(is_header));
    // Keys such as `auth0|5f7c` contain a bar, so only a header makes it a delimiter.
    let splits = DELIMITERS.map(|delimiter| (delimiter, split(text, delimiter)));
    let best = splits.into_iter().rev().max_by_key(|(delimiter, rows)| {
        let has_columns = has_header(rows) && rows[0].cells.len() > 1;
        let cells: usize = rows.iter().map(|row| row.cells.len()).sum();
        (has_columns, if *delimiter == b'|' { 0 } else { cells })
    });
    Ok(best.map(|(_, rows)| rows).unwrap_or_default())
}

fn split(text: &str, delimiter: u8) -> Vec<Row> {
    let mut builder = csv::ReaderBuilder::new();
    let reader = builder.has_headers(false).flexible(true).delimiter(delimiter).from_reader(text.as_bytes());
    // The text is valid UTF-8 in memory, and rows may differ in length, so no record fails.
    let rows = reader.into_records().flatten().map(|record| {
        // A record's position precedes the empty lines before it.
        let (line, byte) = record.position().map_or((1, 0), |position| (position.line(), position.byte()));
        let empty_lines = text.bytes().skip(byte as usize).take_while(|byte| *byte == b'\n').count();
        Row { line: line + empty_lines as u64, cells: record.iter().map(str::to_owned).collect() }
    });
    let is_hint = |row: &Row| row.line == 1 && text.starts_with("sep=");
    rows.filter(|row| row.cells.iter().any(|cell| !cell.trim().is_empty()) && !is_hint(row)).collect()
}

fn is_composite(line: &str) -> bool {
    (line.starts_with(['{', '[']) && serde_json::from_str::<serde::de::IgnoredAny>(line).is_ok())
        || (line.starts_with("Struct{") && line.ends_with('}'))
}

/// Whether the text has what tickets and mail programs put around a key.
fn is_decorated(key: &str) -> bool {
    let words = Vec::from_iter(key.split_whitespace());
    let is_mark = |word: &&str| {
        word.starts_with(['#', '(', '[', '<'])
            || word.starts_with("//")
            || word.ends_with(':')
            || word.chars().all(|letter| "-*+>\u{2013}\u{2014}\u{2022}".contains(letter))
    };
    let is_ordinal = |word: &str| word.strip_suffix(['.', ')']).is_some_and(|it| it.parse::<u32>().is_ok());
    // A telephone number can have blanks, hyphens and parentheses between its digits.
    let is_telephone = !key.starts_with('-')
        && key.chars().all(|letter| letter.is_ascii_digit() || " +-()".contains(letter));
    if words.len() > 1 {
        return key.contains('@') || is_ordinal(words[0]) || (!is_telephone && words.iter().any(is_mark));
    }
    key.starts_with(['`', '\u{2022}'])
        || key.starts_with("mailto:")
        || (key.contains('@') && key.ends_with('>'))
}

fn letters(name: &str) -> String {
    name.to_lowercase().replace(|letter: char| !letter.is_alphanumeric(), "")
}

fn looks_like_header(cell: &str) -> bool {
    let last = cell.rsplit([' ', '_', '-']).next().unwrap_or(cell);
    cell.chars().all(|letter| letter.is_alphabetic() || " _-".contains(letter))
        && (HEADER_WORDS.contains(&last.to_lowercase().as_str()) || last.ends_with("Id"))
}

fn key(row: &Row, column: usize) -> Result<String, Problem> {
    let cell = row.cells.get(column).map_or("", String::as_str);
    // This formula keeps a spreadsheet from taking the text for a number.
    let key = cell.strip_prefix("=\"").and_then(|text| text.strip_suffix('"')).unwrap_or(cell);
    let is_digits = |text: &str| !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
    let is_rounded = key
        .split_once("E+")
        .is_some_and(|(mantissa, exponent)| is_digits(exponent) && mantissa.split(['.', ',']).all(is_digits));
    let cause = if key.is_empty() {
        "has no key"
    } else if key.trim() != key {
        "begins or ends with white space"
    } else if key.contains(|letter: char| {
        letter.is_control() || matches!(letter, '\u{200b}'..='\u{200f}' | '\u{feff}')
    }) {
        "has a line break or an invisible character in its key"
    } else if key.starts_with(['\'', '\u{201c}', '\u{201e}', '\u{2018}']) {
        "begins with an apostrophe or a typographic quote"
    } else if is_decorated(key) && !is_composite(key) {
        "has a comment, a list marker or a name beside its key"
    } else if is_rounded {
        return Err(at(
            row.line,
            "has a number that a spreadsheet has rounded",
            "format the column as text, and enter the keys again",
        ));
    } else {
        return Ok(key.to_owned());
    };
    Err(at(row.line, cause, "correct the line, or pass that key with --key"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn keys(bytes: impl AsRef<[u8]>) -> Result<Vec<String>, String> {
        read(bytes.as_ref(), &["after.user_id".to_owned()]).map_err(|problem| problem.message)
    }

    #[test]
    fn a_list_has_the_same_keys_however_it_was_saved() {
        let lists = [
            "ann\njörg|1\n",
            "ann\n  \njörg|1\n",
            "\u{feff}\"ann\"\r\n\r\n\"jörg|1\"",
            "User ID\rann\rjörg|1\r",
            "ticket,user_id,note\n1,ann,\"a, b\nc\"\n,,\n2,jörg|1\n",
            "sep=;\nuserId;note\nann;a, b, c, d, e\njörg|1;\n",
            "after.user_id\tnote\n=\"ann\"\t\njörg|1\tx\n",
            ",ann,\n,jörg|1,\n",
        ];
        for list in lists {
            let little = Vec::from_iter(list.encode_utf16().flat_map(u16::to_le_bytes));
            let big = Vec::from_iter(list.encode_utf16().flat_map(u16::to_be_bytes));
            for bytes in [list.as_bytes(), &little, &big] {
                assert_eq!(keys(bytes).unwrap(), ["ann", "jörg|1"], "{list:?}");
            }
        }
        let composite = r#"{"tenant":7,"id":"a"}"#;
        assert_eq!(keys(format!("{composite}\n{composite}")).unwrap(), [composite; 2]);
        assert_eq!(keys("david\n\"a,b\"").unwrap(), ["david", "a,b"]);
    }

    #[test]
    fn a_line_with_more_than_its_key_is_rejected() {
        for line in [
            "p-900 # DSR-12",
            "- p-900",
            "- 900",
            "1. p-900",
            "p-900 (Ann)",
            "Ann <ann+x@ex.org>",
            "<a@ex.org>",
        ] {
            assert!(
                keys(format!("user_id\n{line}")).unwrap_err().starts_with("line 2 has a comment"),
                "{line}"
            );
        }
        assert!(keys("p-1\np-900 DSR-12").unwrap_err().starts_with("line 2 has several words"));
        for key in ["Ann Lee", "USER#12", "-900", "+1 (555) 010-0000", r#"{"id": "a@ex.org"}"#] {
            assert_eq!(keys(key).unwrap(), [key]);
        }
    }

    #[test]
    fn an_ambiguous_list_is_rejected_with_its_line_and_without_its_keys() {
        let cases: [(&[u8], &str); 12] = [
            (b"ann\n\nbob;DSR-2\n", "line 3 has several columns"),
            (b"E-Mail\nann\n", "line 1 looks like the header"),
            (b"Requests\n\nuser_id\nann\n", "line 3 is a header"),
            (b"user_id\nann,bob\n", "line 2 has more columns"),
            (b"user_id,userId\nann,bob\n", "line 1 names several"),
            (b"user_id,note\n,ann\n", "line 2 has no key"),
            (b"user_id,note\nann,\"open\nbob,\n", "line 2 has a quote"),
            (b"ann\nj\xf6rg\n", "line 2 is neither"),
            (b"ann\xc2\xa0\n", "line 1 begins or ends"),
            (b"47\n1.23457E+11\n", "line 2 has a number"),
            (b"'007\n", "line 1 begins with an apostrophe"),
            (b"user_id\n", "the file has no key"),
        ];
        for (list, expected) in cases {
            let message = keys(list).unwrap_err();
            assert!(message.starts_with(expected) && !message.contains("ann"), "{message}");
        }
    }
}
