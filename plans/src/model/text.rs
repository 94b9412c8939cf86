//! Detects text problems in a plan file, each with its fix: an encoding other than UTF-8, and pasted
//! characters that only look like a space or a quotation mark.

use super::error::{PlanError, Problem};
use super::reader::Problems;
use super::tree::Position;

/// Invisible characters that come with text from web pages and word processors, and are no spaces to Unicode
/// either. Not among them: joiners, which are part of words and pictures in many scripts.
const INVISIBLE: [char; 4] = ['\u{ad}', '\u{200b}', '\u{2060}', '\u{feff}'];
/// Quotation marks that word processors put instead of `"` and `'`.
const TYPOGRAPHIC: [char; 8] = ['“', '”', '„', '‘', '’', '‚', '«', '»'];

/// The text of a YAML file, without the byte-order mark that Windows puts before UTF-8.
///
/// # Errors
/// It is not UTF-8: the first position that shows it, what it seems to be, and how to save it. Or characters
/// were pasted into it that only look like spaces or quotation marks.
pub fn decode(file: &str, bytes: Vec<u8>) -> Result<String, PlanError> {
    let text = utf_8(file, bytes)?;
    let text = text.strip_prefix(BYTE_ORDER_MARK).map(str::to_owned).unwrap_or(text);
    let problems = pasted(file, &text);
    if problems.is_empty() { Ok(text) } else { Err(PlanError { problems }) }
}

/// What Windows puts before UTF-8.
pub(crate) const BYTE_ORDER_MARK: char = '\u{feff}';

fn utf_8(file: &str, bytes: Vec<u8>) -> Result<String, PlanError> {
    let refused = |position: Position, message: String, fix: String| {
        let mut problems = Problems { file: file.to_owned(), found: Vec::new() };
        problems.add(position, message, fix);
        Err(PlanError { problems: problems.found })
    };
    // UTF-32 begins with the mark of UTF-16 in one byte order; plain text in UTF-16 has a zero in every other
    // byte.
    let wide = match bytes.as_slice() {
        [0xff, 0xfe, 0, 0, ..] | [0, 0, 0xfe, 0xff, ..] => Some("UTF-32"),
        [0xff, 0xfe, ..] | [0xfe, 0xff, ..] => Some("UTF-16"),
        [0, low, ..] if *low != 0 => Some("UTF-16BE"),
        [low, 0, ..] if *low != 0 => Some("UTF-16LE"),
        _ => None,
    };
    if let Some(encoding) = wide {
        let message = format!("the file is saved as {encoding}, expected UTF-8");
        let fix = format!("save the file as UTF-8, or convert it: iconv -f {encoding} -t UTF-8 {file}");
        return refused(Position { line: 1, column: 1 }, message, fix);
    }
    String::from_utf8(bytes).or_else(|error| {
        let valid = error.utf8_error().valid_up_to();
        let (before, rest) = error.as_bytes().split_at(valid);
        let byte = rest.first().copied().unwrap_or_default();
        // Windows-1252 has its letters where Latin-1 has them.
        let letter = match char::from(byte) {
            letter if letter.is_alphabetic() => format!(" ({letter:?} in Windows-1252)"),
            _ => String::new(),
        };
        let message = format!(
            "byte 0x{byte:02x}{letter} is not UTF-8: the file seems to be saved in a code page (\"ANSI\")"
        );
        let fix = "save the file as UTF-8: editors ask for the encoding under `Save as`";
        refused(end_of(&String::from_utf8_lossy(before)), message, fix.to_owned())
    })
}

/// The position just after a text.
fn end_of(text: &str) -> Position {
    let last = text.rsplit('\n').next().unwrap_or_default();
    Position { line: text.matches('\n').count() as u64 + 1, column: last.chars().count() as u64 + 1 }
}

/// Pasted characters that YAML takes for letters while people see a space, a quotation mark or nothing: the
/// first of each line. In comments they do no harm, and within quotes they are meant.
pub(crate) fn pasted(file: &str, text: &str) -> Vec<Problem> {
    let mut problems = Problems { file: file.to_owned(), found: Vec::new() };
    let mut position = Position { line: 1, column: 0 };
    let mut chars = text.chars().peekable();
    // The last character that is no blank, and whether a blank or the line's beginning is right before this
    // one.
    let (mut last, mut apart) = ('\n', true);
    let (mut quote, mut comment) = (None, false);
    while let Some(c) = chars.next() {
        let next = chars.peek().copied();
        position.column += 1;
        if c == '\n' || (c == '\r' && next != Some('\n')) {
            position = Position { line: position.line + 1, column: 0 };
            (last, apart, comment) = ('\n', true, false);
            continue;
        }
        if let Some(mark) = quote {
            let escapes =
                if mark == '"' { c == '\\' && next != Some('\n') } else { c == mark && next == Some(mark) };
            if escapes {
                chars.next();
                position.column += 1;
            } else if c == mark {
                (quote, last, apart) = (None, c, false);
            }
            continue;
        }
        // A value may begin here, so that a quotation mark is one.
        let begins = matches!(last, '\n' | '[' | '{' | ',' | ':') || (apart && matches!(last, '-' | '?'));
        comment |= c == '#' && apart;
        if begins && !comment && matches!(c, '"' | '\'') {
            quote = Some(c);
            continue;
        }
        if let Some((what, fix)) = mistaken(c, begins).filter(|_| !comment)
            && problems.found.last().is_none_or(|problem| problem.line != position.line)
        {
            problems.add(position, format!("{what} (U+{:04X}) was pasted here", u32::from(c)), fix);
        }
        apart = matches!(c, ' ' | '\t' | '\r');
        if !apart {
            last = c;
        }
    }
    problems.found
}

/// What a character is that people take for another one, and what to do about it.
fn mistaken(c: char, begins: bool) -> Option<(&'static str, &'static str)> {
    match c {
        ' ' | '\t' | '\r' => None,
        '\u{a0}' => Some(("a non-breaking space", "type a plain space instead")),
        _ if c.is_whitespace() => {
            Some(("a space character that YAML does not recognize", "type a plain space instead"))
        }
        _ if INVISIBLE.contains(&c) => Some(("an invisible character", "delete it")),
        _ if begins && TYPOGRAPHIC.contains(&c) => {
            Some(("a typographic quotation mark", "type a plain \" on both sides instead"))
        }
        // No value of YAML begins so.
        '`' if begins => Some(("a Markdown backtick", "delete the backticks")),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PLAN: &str = "# a comment\nfamily: views\n";

    fn refused(bytes: &[u8]) -> String {
        decode("p.yaml", bytes.to_vec()).unwrap_err().to_string()
    }

    fn utf_16(text: &str, mark: bool) -> Vec<u8> {
        let mark = mark.then_some(0xfeff);
        mark.into_iter().chain(text.encode_utf16()).flat_map(u16::to_le_bytes).collect()
    }

    #[test]
    fn a_file_that_is_not_utf_8_says_how_to_save_it() {
        for saved in [PLAN.to_owned(), format!("\u{feff}{PLAN}")] {
            assert_eq!(decode("p.yaml", saved.into()).unwrap(), PLAN);
        }
        assert_eq!(
            refused(&utf_16(PLAN, true)),
            "p.yaml:1:1: the file is saved as UTF-16, expected UTF-8; fix: save the file as UTF-8, or convert it: \
             iconv -f UTF-16 -t UTF-8 p.yaml"
        );
        assert!(refused(&utf_16(PLAN, false)).contains("saved as UTF-16LE"));
        assert!(refused(b"\xff\xfe\0\0f\0\0\0").contains("saved as UTF-32"));
        let found = refused(b"family: views\n# f\xfcr den Handel\n");
        assert!(found.starts_with("p.yaml:2:4: byte 0xfc ('ü' in Windows-1252) is not UTF-8"), "{found}");
        assert!(found.contains("save the file as UTF-8"), "{found}");
        assert!(refused(b"\x93views\x94").starts_with("p.yaml:1:1: byte 0x93 is not UTF-8"));
    }

    fn odd(text: &str) -> Vec<(u64, u64)> {
        pasted("p.yaml", text).iter().map(|problem| (problem.line, problem.column)).collect()
    }

    #[test]
    fn a_pasted_space_is_named_with_its_position() {
        let found = pasted("p.yaml", "family: views\nsource:\u{a0}legacy\n");
        assert_eq!(
            found[0].to_string(),
            "p.yaml:2:8: a non-breaking space (U+00A0) was pasted here; fix: type a plain space instead"
        );
        assert_eq!(odd("groups:\r\n\u{a0}\u{a0}- a\r\n\u{a0}\u{a0}- b"), [(2, 1), (3, 1)]);
        assert_eq!(odd("a: x\u{200b}\rb: “x”\rc: don’t"), [(1, 5), (2, 4)]);
        assert_eq!(odd("```yaml\na: 👩\u{200d}🔧\n```"), [(1, 1), (3, 1)]);
    }

    #[test]
    fn what_is_quoted_is_meant_and_comments_do_no_harm() {
        let fine = [
            "a: \"x\u{a0}\\\"\u{a0}\" # \u{a0}",
            "a: 'it''s\u{a0}x'",
            "# “quoted”\u{a0}",
            "a: [\"\u{a0}\", '\u{a0}']",
            "{\"a\":\"\u{a0}\"}",
        ];
        for text in fine {
            assert_eq!(odd(text), [], "{text}");
        }
        // An apostrophe within a word opens nothing.
        assert_eq!(odd("a: don't\nb:\u{a0}'x'"), [(2, 3)]);
        assert_eq!(odd("a: '\u{a0}' \u{a0}"), [(1, 8)]);
    }
}
