//! The value of `sasl.jaas.config`: one login module with its options.

use std::collections::BTreeMap;
use std::iter::Peekable;
use std::str::Chars;

#[derive(Default)]
pub(super) struct LoginModule {
    /// The class name without its package, which shaded clients change.
    pub name: String,
    pub options: BTreeMap<String, String>,
}

enum Token {
    Text(String),
    Equals,
    End,
}

/// Parses `CLASS FLAG key="value" ...;`. The error never quotes the text, which contains secrets.
pub(super) fn parse(text: &str) -> Result<LoginModule, &'static str> {
    let mut tokens = tokens(text)?.into_iter();
    let (Some(Token::Text(class)), Some(Token::Text(flag))) = (tokens.next(), tokens.next()) else {
        return Err("it does not begin with a login module and `required`");
    };
    if !["required", "requisite", "sufficient", "optional"].contains(&flag.to_lowercase().as_str()) {
        return Err("the login module is not followed by `required`");
    }
    let mut options = BTreeMap::new();
    loop {
        match (tokens.next(), tokens.next(), tokens.next()) {
            (Some(Token::Text(key)), Some(Token::Equals), Some(Token::Text(value))) => {
                options.insert(key, value);
            }
            (Some(Token::End) | None, None, _) => break,
            (Some(Token::End), ..) => return Err("there is text after the semicolon"),
            _ => return Err("an option is not written as key=\"value\""),
        }
    }
    Ok(LoginModule { name: class.rsplit('.').next().unwrap_or_default().to_owned(), options })
}

fn tokens(text: &str) -> Result<Vec<Token>, &'static str> {
    let mut tokens = Vec::new();
    let mut chars = text.chars().peekable();
    while let Some(c) = chars.next() {
        match c {
            '=' => tokens.push(Token::Equals),
            ';' => tokens.push(Token::End),
            '"' | '\'' => tokens.push(Token::Text(quoted(&mut chars, c)?)),
            '“' | '”' | '‘' | '’' => return Err("a value is in typographic quotes"),
            '/' if chars.next_if_eq(&'/').is_some() => while chars.next_if(|&c| c != '\n').is_some() {},
            '/' if chars.next_if_eq(&'*').is_some() => {
                while chars.next().is_some_and(|c| c != '*' || chars.next_if_eq(&'/').is_none()) {}
            }
            c if c.is_whitespace() => {}
            c => {
                let rest =
                    std::iter::from_fn(|| chars.next_if(|&c| !c.is_whitespace() && c != '=' && c != ';'));
                tokens.push(Token::Text(std::iter::once(c).chain(rest).collect()));
            }
        }
    }
    Ok(tokens)
}

/// The rest of a quoted value, with the escapes of `java.io.StreamTokenizer`.
fn quoted(chars: &mut Peekable<Chars<'_>>, quote: char) -> Result<String, &'static str> {
    const UNCLOSED: &str = "a quote is not closed";
    let mut value = String::new();
    loop {
        value.push(match chars.next().ok_or(UNCLOSED)? {
            c if c == quote => return Ok(value),
            '\\' => match chars.next().ok_or(UNCLOSED)? {
                'a' => '\x07',
                'b' => '\x08',
                'f' => '\x0c',
                'n' => '\n',
                'r' => '\r',
                't' => '\t',
                'v' => '\x0b',
                first @ '0'..='7' => {
                    let rest = std::iter::from_fn(|| chars.next_if(|c| c.is_digit(8)));
                    let digits = std::iter::once(first).chain(rest.take(if first <= '3' { 2 } else { 1 }));
                    char::from(digits.fold(0, |code, digit| code * 8 + (digit as u8 - b'0')))
                }
                other => other,
            },
            c => c,
        });
    }
}
