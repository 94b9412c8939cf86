//! Proposes the type of a number or string from its name and its samples. The type keeps every digit of the
//! samples, and has a YAML comment if the samples alone do not determine it.

use base64::prelude::{BASE64_STANDARD, Engine};

use super::cell::integer;
use super::json::scalars::{from_string, is_number, shifted};
use super::json::times::{self, Unit};
use super::shape::Leaf;

const AMOUNTS: &str = "amount amt balance budget charge cost discount fare fee income payment price profit refund revenue \
    salary subtotal tax tip total vat eur gbp usd";
const MEASUREMENTS: &str = "average avg distance humidity lat latitude lng lon longitude pct percent percentage rate rating \
    ratio score speed temp temperature weight";
const IDENTIFIERS: &str = "id key code no number";
const COUNTS: &str =
    "count cent micro nano minor qty quantity item row page byte order type status version year ms";
const TIMES: &str = "at ts date epoch created updated modified deleted expire expiry since until ms milli";
const DURATIONS: &str =
    "uptime downtime runtime lifetime duration elapsed latency timeout cpu monotonic total";
const DIGITS_MAX: usize = 38;
const AMOUNT_SCALE: usize = 9;

/// The words of a name in snake case or camel case.
pub(super) struct Words(Vec<String>);

impl Words {
    pub fn of(name: &str) -> Words {
        let mut spaced = String::new();
        for letter in name.chars() {
            if letter.is_uppercase() && spaced.ends_with(char::is_lowercase) {
                spaced.push(' ');
            }
            spaced.push(if letter.is_alphabetic() { letter } else { ' ' });
        }
        Words(spaced.split_whitespace().map(str::to_lowercase).collect())
    }

    fn contain(&self, list: &str) -> bool {
        self.0.iter().any(|word| is_listed(word, list))
    }

    pub fn end_with(&self, list: &str) -> bool {
        self.0.last().is_some_and(|word| is_listed(word, list))
    }

    /// `unit_price` names a price, and `price_id` does not.
    fn name_quantity(&self, list: &str) -> bool {
        self.contain(list) && ![IDENTIFIERS, COUNTS, TIMES].iter().any(|other| self.end_with(other))
    }

    fn name_time(&self) -> bool {
        let says_time = self.contain(TIMES) || self.0.iter().any(|word| word.contains("time"));
        says_time
            && !self.contain(DURATIONS)
            && !self.end_with(IDENTIFIERS)
            && !self.end_with("by byte count")
    }

    fn unit(&self) -> Option<Unit> {
        let units = [
            ("s sec second", Unit::Seconds),
            ("ms milli millisecond", Unit::Millis),
            ("us usec micro microsecond", Unit::Micros),
            ("ns nano nanosecond", Unit::Nanos),
        ];
        units.into_iter().find(|(list, _)| self.end_with(list)).map(|(_, unit)| unit)
    }
}

/// Also accepts a plural.
fn is_listed(word: &str, list: &str) -> bool {
    list.split(' ').any(|listed| word == listed || word.strip_suffix('s') == Some(listed))
}

fn guess(kind: &str, reason: &str) -> String {
    format!("{kind}  # guess: {reason}")
}

pub(super) fn of_numbers(name: &str, samples: &[&str]) -> String {
    let words = Words::of(name);
    let exact = exact_type(&words, samples);
    if let Some(time) = of_epoch(&words, samples, exact.split(' ').next().unwrap_or_default()) {
        return time;
    }
    let is_day = |sample: &&str| integer(sample).is_some_and(|days| (-30_000..50_000).contains(&days));
    if words.end_with("date birthday dob on") && samples.iter().all(is_day) {
        return guess("long", "write date_days if these are days since 1970");
    }
    exact
}

fn exact_type(words: &Words, samples: &[&str]) -> String {
    let as_text = || guess("string", "no numeric type holds all digits");
    let (mut whole_digits, mut scale, mut are_doubles) = (0, 0, true);
    for sample in samples {
        let Some(exact) = shifted(sample, 0) else { return as_text() };
        let (whole, fraction) = exact.split_once('.').unwrap_or((&exact, ""));
        whole_digits = whole_digits.max(whole.trim_start_matches(['-', '0']).len());
        scale = scale.max(fraction.len());
        are_doubles &= is_double(sample, &exact, fraction.len());
    }
    let decimal = |scale: usize| format!("\"decimal({DIGITS_MAX},{scale})\"");
    let are_longs = samples.iter().all(|sample| integer(sample).is_some());
    let has_point = samples.iter().any(|sample| sample.contains(['.', 'e', 'E']));
    if words.name_quantity(AMOUNTS) && scale <= AMOUNT_SCALE && whole_digits + AMOUNT_SCALE <= DIGITS_MAX {
        guess(&decimal(AMOUNT_SCALE), "an amount, which can have a fraction")
    } else if are_longs && !has_point {
        if are_doubles && words.name_quantity(MEASUREMENTS) {
            guess("double", "a measurement, which can have a fraction")
        } else {
            "long".to_owned()
        }
    } else if are_longs && (!are_doubles || words.end_with(IDENTIFIERS)) {
        guess("long", "an identifier, although some values have a decimal point or an exponent")
    } else if are_doubles {
        "double".to_owned()
    } else if whole_digits + scale <= DIGITS_MAX {
        let spare = if scale == 0 { 0 } else { AMOUNT_SCALE.min(DIGITS_MAX - whole_digits) };
        guess(&decimal(scale.max(spare)), "a double would lose digits")
    } else {
        as_text()
    }
}

/// Whether the number's digits can be printed from a double. Beside an integer above 2^53, others would be
/// rounded.
fn is_double(token: &str, exact: &str, scale: usize) -> bool {
    token.parse::<f64>().is_ok_and(|value| {
        let is_in_range = value.abs() < 2_f64.powi(53) || token.contains(['e', 'E']);
        is_in_range && ((value + 0.0).to_string() == exact || format!("{value:.scale$}") == exact)
    })
}

/// `exact` is the type that keeps all digits.
fn of_epoch(words: &Words, numbers: &[&str], exact: &str) -> Option<String> {
    let unit = Unit::plausible_for(numbers.first()?)?;
    let agree = numbers.iter().all(|number| is_number(number) && Unit::plausible_for(number) == Some(unit));
    if !agree || !words.name_time() || words.unit().is_some_and(|named| named != unit) {
        return None;
    }
    let (kind, units) = match unit {
        Unit::Seconds => ("timestamp_s", "seconds"),
        Unit::Millis => ("timestamp_ms", "milliseconds"),
        Unit::Micros => ("timestamp_us", "microseconds"),
        Unit::Nanos => ("timestamp_ns", "nanoseconds"),
    };
    let is_whole =
        |number: &&str| shifted(number, 6 - unit.places() as i32).is_some_and(|it| !it.contains('.'));
    Some(if unit != Unit::Nanos && numbers.iter().all(is_whole) {
        guess(kind, &format!("{units} since 1970"))
    } else {
        finer_than(kind, exact)
    })
}

fn finer_than(kind: &str, exact: &str) -> String {
    guess(exact, &format!("a time; write {kind} if microseconds are precise enough"))
}

/// The samples are JSON strings.
pub(super) fn of_strings(name: &str, samples: &[&str]) -> String {
    let words = Words::of(name);
    // Some serializers escape the `+` of an offset, or the `=` of Base64.
    let texts: Vec<String> =
        samples.iter().map(|json| serde_json::from_str(json).unwrap_or_default()).collect();
    let texts = Vec::from_iter(texts.iter().map(String::as_str));
    if let Some(times) = texts.iter().map(|text| times::parse(text)).collect::<Option<Vec<_>>>() {
        let kind = match times.iter().filter(|time| time.has_zone).count() {
            0 => "timestamp_ntz",
            zoned if zoned == times.len() => "timestamp",
            _ => return guess("string", "times, of which only some have a zone"),
        };
        return if times.iter().any(|time| time.is_truncated) {
            finer_than(kind, "string")
        } else {
            kind.to_owned()
        };
    }
    if texts.iter().all(|text| from_string(Leaf::Date, text).is_some()) {
        return "date".to_owned();
    }
    if words.name_quantity(AMOUNTS)
        && texts.iter().any(|text| text.ends_with('='))
        && texts.iter().all(|text| BASE64_STANDARD.decode(text).is_ok())
    {
        return guess(
            "string",
            "for a decimal of Kafka Connect, write \"decimal_base64(P,S)\" with its scale",
        );
    }
    of_epoch(&words, &texts, "string").unwrap_or_else(|| "string".to_owned())
}
