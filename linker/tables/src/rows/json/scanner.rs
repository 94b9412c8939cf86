//! The tokens of RFC 8259. Unlike a serde deserializer, the scanner can return to the start of a value and
//! take its exact text.

use std::borrow::Cow;

use crate::rows::limits::{Fault, VALUE_DEPTH_MAX};

#[derive(Clone, Copy)]
pub(super) struct Scanner<'a> {
    pub text: &'a str,
    pub at: usize,
}

/// A string token, with its quotes.
#[derive(Clone, Copy)]
pub(super) struct Quoted<'a> {
    pub token: &'a str,
    has_escapes: bool,
}

impl<'a> Quoted<'a> {
    /// Returns `None` for an unpaired surrogate, which JSON allows and UTF-8 does not.
    #[inline]
    pub fn text(self) -> Option<Cow<'a, str>> {
        if self.has_escapes {
            serde_json::from_str::<String>(self.token).ok().map(Cow::Owned)
        } else {
            Some(Cow::Borrowed(&self.token[1..self.token.len() - 1]))
        }
    }
}

impl<'a> Scanner<'a> {
    /// Returns 0 at the end, which no token begins with.
    #[inline(always)]
    fn byte(&self) -> u8 {
        self.text.as_bytes().get(self.at).copied().unwrap_or(0)
    }

    /// Skips whitespace.
    #[inline(always)]
    pub fn peek(&mut self) -> u8 {
        loop {
            let byte = self.byte();
            if byte > b' ' || !matches!(byte, b' ' | b'\n' | b'\r' | b'\t') {
                return byte;
            }
            self.at += 1;
        }
    }

    #[inline(always)]
    fn accept(&mut self, byte: u8) -> bool {
        let is_next = self.peek() == byte;
        self.at += usize::from(is_next);
        is_next
    }

    /// Passes an opening bracket, and returns whether an element follows.
    #[inline(always)]
    pub fn enter(&mut self, closing: u8) -> bool {
        self.at += 1;
        !self.accept(closing)
    }

    /// Passes a comma or the closing bracket, and returns whether an element follows.
    #[inline(always)]
    pub fn proceed(&mut self, closing: u8) -> Result<bool, Fault> {
        let byte = self.peek();
        self.at += 1;
        if byte == b',' || byte == closing { Ok(byte == b',') } else { Err(Fault::NotJson) }
    }

    /// Passes a field's name and the colon.
    #[inline(always)]
    pub fn name(&mut self) -> Result<Quoted<'a>, Fault> {
        if self.peek() != b'"' {
            return Err(Fault::NotJson);
        }
        let name = self.string()?;
        if self.accept(b':') { Ok(name) } else { Err(Fault::NotJson) }
    }

    #[inline(always)]
    pub fn string(&mut self) -> Result<Quoted<'a>, Fault> {
        let (start, mut has_escapes) = (self.at, false);
        self.at += 1;
        loop {
            self.skip_plain_text();
            let byte = self.byte();
            self.at += 1;
            match byte {
                b'"' => return Ok(Quoted { token: &self.text[start..self.at], has_escapes }),
                b'\\' => {
                    has_escapes = true;
                    self.escape()?;
                }
                0..0x20 => return Err(Fault::NotJson),
                _ => {}
            }
        }
    }

    /// Tests eight bytes at a time for a quote, a backslash or a control character.
    #[inline(always)]
    fn skip_plain_text(&mut self) {
        const ONES: u64 = 0x0101_0101_0101_0101;
        let below = |word: u64, limit: u64| word.wrapping_sub(ONES * limit) & !word & (ONES << 7);
        while let Some(chunk) = self.text.as_bytes()[self.at..].first_chunk() {
            let word = u64::from_le_bytes(*chunk);
            let found = below(word, 0x20)
                | below(word ^ (ONES * u64::from(b'"')), 1)
                | below(word ^ (ONES * u64::from(b'\\')), 1);
            if found != 0 {
                self.at += found.trailing_zeros() as usize / 8;
                return;
            }
            self.at += 8;
        }
    }

    fn escape(&mut self) -> Result<(), Fault> {
        self.at += match &self.text.as_bytes()[self.at..] {
            [b'"' | b'\\' | b'/' | b'b' | b'f' | b'n' | b'r' | b't', ..] => 1,
            [b'u', rest @ ..] if rest.len() >= 4 && rest[..4].iter().all(u8::is_ascii_hexdigit) => 5,
            _ => return Err(Fault::NotJson),
        };
        Ok(())
    }

    #[inline(always)]
    pub fn number(&mut self) -> Result<&'a str, Fault> {
        let start = self.at;
        self.at += usize::from(self.byte() == b'-');
        if self.byte() == b'0' {
            self.at += 1;
        } else {
            self.digits()?;
        }
        if self.byte() == b'.' {
            self.at += 1;
            self.digits()?;
        }
        if matches!(self.byte(), b'e' | b'E') {
            self.at += 1;
            self.at += usize::from(matches!(self.byte(), b'+' | b'-'));
            self.digits()?;
        }
        Ok(&self.text[start..self.at])
    }

    #[inline(always)]
    fn digits(&mut self) -> Result<(), Fault> {
        let start = self.at;
        while self.byte().is_ascii_digit() {
            self.at += 1;
        }
        if self.at > start { Ok(()) } else { Err(self.missing_digits()) }
    }

    #[cold]
    fn missing_digits(self) -> Fault {
        let rest = self.text.get(self.at..).unwrap_or_default();
        if rest.starts_with("NaN") || rest.starts_with("Infinity") {
            Fault::NotFinite
        } else {
            Fault::NotJson
        }
    }

    #[inline(always)]
    fn word(&mut self, word: &[u8]) -> Result<(), Fault> {
        let is_next = self.text.as_bytes()[self.at..].starts_with(word);
        self.at += word.len();
        if is_next { Ok(()) } else { Err(Fault::NotJson) }
    }

    /// Validates and passes any value, and returns its text.
    pub fn skip(&mut self, depth: usize) -> Result<&'a str, Fault> {
        let first = self.peek();
        let start = self.at;
        match first {
            b'{' | b'[' if depth >= VALUE_DEPTH_MAX => return Err(Fault::Depth),
            b'{' | b'[' => {
                let closing = if first == b'{' { b'}' } else { b']' };
                let mut has_more = self.enter(closing);
                while has_more {
                    if first == b'{' {
                        self.name()?;
                    }
                    self.skip(depth + 1)?;
                    has_more = self.proceed(closing)?;
                }
            }
            b'"' => return Ok(self.string()?.token),
            b't' => self.word(b"true")?,
            b'f' => self.word(b"false")?,
            b'n' => self.word(b"null")?,
            _ => return self.number(),
        }
        Ok(&self.text[start..self.at])
    }
}
