//! Decodes JSON into columns. Unknown fields and values of another type go to `_rest`, with their exact text.

pub(super) mod connect;
pub(super) mod scalars;
mod scanner;
mod schema;
pub(super) mod times;

use std::borrow::Cow;
use std::collections::HashMap;

use base64::prelude::{BASE64_STANDARD, Engine};
use towpath_plans::table::Treatment;

use super::Misfit;
use super::buffers::Buffers;
use super::cell::Cell;
use super::limits::Fault;
use super::shape::{Form, Leaf, Member, Shape};
pub(super) use scalars::from_string;
use scalars::{Notation, from_number};
use scanner::Scanner;
pub(super) use schema::{shape_of, title_of};

pub(super) fn decode(
    bytes: &[u8],
    shape: &Shape,
    rest: Option<usize>,
    out: &mut Buffers,
    row: usize,
) -> Result<(), Fault> {
    let start = Scanner { text: std::str::from_utf8(bytes).map_err(|_| Fault::NotUtf8)?, at: 0 };
    let mut decoder =
        Decoder { scanner: start, out, rest: String::new(), has_rest: rest.is_some(), looks_ahead: false };
    match decoder.document(shape, row) {
        Err(Fault::Repeated) => {
            decoder.out.undo(row);
            decoder.rest.clear();
            decoder.scanner = start;
            decoder.looks_ahead = true;
            decoder.document(shape, row)?;
        }
        other => other?,
    }
    if let Some(column) = rest.filter(|_| !decoder.rest.is_empty()) {
        decoder.out.set_bytes(column, row, decoder.rest.as_bytes());
    }
    Ok(())
}

struct Decoder<'a, 'b> {
    scanner: Scanner<'a>,
    out: &'b mut Buffers,
    /// Each value appends the part of it that fits no column, as one JSON value. Its parent then inserts the
    /// name before that.
    rest: String,
    has_rest: bool,
    /// Set once a repeated name has been found. As in most parsers, the last occurrence counts.
    looks_ahead: bool,
}

impl<'a> Decoder<'a, '_> {
    fn document(&mut self, shape: &Shape, row: usize) -> Result<(), Fault> {
        let is_struct = matches!(shape.form, Form::Struct(_));
        if is_struct && self.scanner.peek() != b'{' {
            return self.scanner.skip(0).and(Err(Fault::NotObject));
        }
        self.value(shape, row, 0)?;
        if !is_struct && !self.rest.is_empty() {
            self.name_rest(0, 0, "\"value\"");
            self.close_rest(0);
        }
        self.scanner.peek();
        if self.scanner.at == self.scanner.text.len() { Ok(()) } else { Err(Fault::NotJson) }
    }

    fn value(&mut self, shape: &Shape, at: usize, depth: usize) -> Result<(), Fault> {
        let first = self.scanner.peek();
        if first == b'n' || shape.treatment == Treatment::Drop {
            return self.scanner.skip(depth).map(|_| ());
        }
        let mismatched = match (&shape.form, first) {
            (Form::Leaf(Leaf::Json), _) => {
                self.out.put_json(shape, at, self.scanner.skip(depth)?.as_bytes());
                return Ok(());
            }
            (Form::Leaf(_), _) if shape.logical.is_some() => {
                let json = self.scanner.skip(depth)?;
                if let Some(converted) = shape.logical.and_then(|logical| connect::convert(logical, json)) {
                    self.out.put(shape, at, converted.cell());
                    // A few bytes can describe a decimal with many zeros.
                    return self.out.check(0, 0);
                }
                json
            }
            (Form::Leaf(Leaf::Binary), b'"') => {
                let quoted = self.scanner.string()?;
                if let Some(bytes) = quoted.text().and_then(|text| BASE64_STANDARD.decode(&*text).ok()) {
                    self.out.put(shape, at, Cell::Bytes(&bytes));
                    return Ok(());
                }
                quoted.token
            }
            (Form::Leaf(leaf), b'"') => {
                let quoted = self.scanner.string()?;
                if let Some(text) = quoted.text()
                    && self.scalar(shape, *leaf, at, &text, from_string(*leaf, &text))
                {
                    return Ok(());
                }
                quoted.token
            }
            (Form::Leaf(leaf), b'-' | b'0'..=b'9') => {
                let token = self.scanner.number()?;
                let strict = if shape.notation.has_other_unit() { None } else { from_number(*leaf, token) };
                if self.scalar(shape, *leaf, at, token, strict) {
                    return Ok(());
                }
                token
            }
            (Form::Leaf(Leaf::Boolean), b't' | b'f') => {
                self.scanner.skip(depth)?;
                self.out.put(shape, at, Cell::Boolean(first == b't'));
                return Ok(());
            }
            (Form::Struct(members), b'{') => return self.object(shape, members, at, depth + 1),
            (Form::Struct(members), b'[')
                if shape.notation == Notation::Pair && self.is_pair(depth + 1)? =>
            {
                return self.pair(shape, members, at, depth + 1);
            }
            (Form::Map(_), b'{') => return self.object(shape, &[], at, depth + 1),
            (Form::List(element), b'[') => return self.array(shape, element, at, depth + 1),
            _ => self.scanner.skip(depth)?,
        };
        if self.has_rest {
            self.rest.push_str(mismatched);
            self.out.report_misfit(shape, Misfit::InRest);
        } else {
            self.out.report_mistyped(shape);
            self.out.report_dropped(&format!("{} (values of another type)", shape.path));
        }
        Ok(())
    }

    /// `strict` is the value of `text`, if that has the type's standard spelling. Returns whether the value
    /// fits.
    #[inline(always)]
    fn scalar(&mut self, shape: &Shape, leaf: Leaf, at: usize, text: &str, strict: Option<Cell<'_>>) -> bool {
        let Some(cell) = strict.or_else(|| shape.notation.read(leaf, text)) else { return false };
        if let Some(cause) = scalars::doubt(leaf, cell, text) {
            self.out.report_misfit(shape, cause);
        }
        self.out.put(shape, at, cell);
        true
    }

    fn object(&mut self, shape: &Shape, members: &[Member], at: usize, depth: usize) -> Result<(), Fault> {
        let last_values = if self.looks_ahead { Some(self.last_values(depth)?) } else { None };
        let (start, seen) = (self.rest.len(), self.out.seen.len());
        self.out.seen.resize(seen + members.len(), false);
        self.out.open(shape, at);
        // Fields usually arrive in the order of the columns, so the search starts after the previous match.
        let mut expected = 0;
        let mut has_more = self.scanner.enter(b'}');
        while has_more {
            let quoted = self.scanner.name()?;
            let name = quoted.text().ok_or(Fault::BrokenName)?;
            let before = self.rest.len();
            if last_values.as_ref().is_some_and(|last| last.get(&name) != Some(&self.scanner.at)) {
                self.scanner.skip(depth)?;
            } else if let Form::Map(pair) = &shape.form {
                let entry = self.out.element(shape)?;
                self.out.put(&pair[0], entry, Cell::Bytes(name.as_bytes()));
                self.value(&pair[1], entry, depth)?;
            } else if let Some(index) =
                (expected..members.len()).chain(0..expected).find(|index| members[*index].name == name)
            {
                if std::mem::replace(&mut self.out.seen[seen + index], true) {
                    return Err(Fault::Repeated);
                }
                expected = index + 1;
                self.value(&members[index].shape, at, depth)?;
            } else {
                let unknown = self.scanner.skip(depth)?;
                self.leave_over(unknown);
            }
            if self.rest.len() > before {
                self.name_rest(start, before, quoted.token);
            }
            has_more = self.scanner.proceed(b'}')?;
        }
        self.out.seen.truncate(seen);
        self.close_rest(start);
        if matches!(shape.form, Form::Map(_)) { self.out.close_map(shape, at) } else { Ok(()) }
    }

    fn array(&mut self, shape: &Shape, element: &Shape, at: usize, depth: usize) -> Result<(), Fault> {
        let (start, mut index) = (self.rest.len(), 0_usize);
        self.out.open(shape, at);
        let mut has_more = self.scanner.enter(b']');
        while has_more {
            let (before, slot) = (self.rest.len(), self.out.element(shape)?);
            self.value(element, slot, depth)?;
            if self.rest.len() > before {
                self.name_rest(start, before, &format!("\"{index}\""));
            }
            index += 1;
            has_more = self.scanner.proceed(b']')?;
        }
        self.close_rest(start);
        Ok(())
    }

    fn is_pair(&self, depth: usize) -> Result<bool, Fault> {
        let (mut scanner, mut length) = (self.scanner, 0);
        let mut has_more = scanner.enter(b']');
        while has_more {
            scanner.skip(depth)?;
            length += 1;
            has_more = scanner.proceed(b']')?;
        }
        Ok(length == 2)
    }

    fn pair(&mut self, shape: &Shape, members: &[Member], at: usize, depth: usize) -> Result<(), Fault> {
        let start = self.rest.len();
        self.out.open(shape, at);
        self.scanner.enter(b']');
        for member in members {
            let before = self.rest.len();
            self.value(&member.shape, at, depth)?;
            if self.rest.len() > before {
                self.name_rest(start, before, &format!("\"{}\"", member.name));
            }
            self.scanner.proceed(b']')?;
        }
        self.close_rest(start);
        Ok(())
    }

    /// Where the last value of each name begins in the next object.
    fn last_values(&self, depth: usize) -> Result<HashMap<Cow<'a, str>, usize>, Fault> {
        let (mut scanner, mut last) = (self.scanner, HashMap::new());
        let mut has_more = scanner.enter(b'}');
        while has_more {
            last.insert(scanner.name()?.text().ok_or(Fault::BrokenName)?, scanner.at);
            scanner.skip(depth)?;
            has_more = scanner.proceed(b'}')?;
        }
        Ok(last)
    }

    fn leave_over(&mut self, json: &str) {
        if self.has_rest { self.rest.push_str(json) } else { self.out.findings.dropped_unnamed += 1 }
    }

    fn name_rest(&mut self, object_start: usize, value_start: usize, quoted_name: &str) {
        self.rest.insert_str(value_start, if value_start == object_start { "{:" } else { ",:" });
        self.rest.insert_str(value_start + 1, quoted_name);
    }

    fn close_rest(&mut self, object_start: usize) {
        if self.rest.len() > object_start {
            self.rest.push('}');
        }
    }
}
