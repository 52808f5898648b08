//! `printf` with Go's verbs, flags, widths and explicit argument indexes. A wrong argument is not an error; a note is written into the
//! text.

use super::{float, quote, write};
use crate::limits;
use crate::value::{Map, UNDERLYING, Value};

/// Go has the same limit.
const MAX_WIDTH: usize = 1_000_000;

#[derive(Clone, Copy, Default)]
struct Directive {
    minus: bool,
    plus: bool,
    sharp: bool,
    space: bool,
    zero: bool,
    names_fields: bool,
    width: Option<usize>,
    precision: Option<usize>,
    verb: char,
}

pub(crate) fn printf(format: &str, arguments: &[Value]) -> Vec<u8> {
    let mut printer =
        Printer { rest: format, arguments, next: 0, reordered: false, good_index: true, out: Vec::with_capacity(format.len()) };
    printer.run();
    printer.out
}

struct Printer<'a> {
    rest: &'a str,
    arguments: &'a [Value],
    next: usize,
    /// Whether an argument index such as `%[n]d` was used. Unused arguments are then not reported.
    reordered: bool,
    good_index: bool,
    out: Vec<u8>,
}

impl Printer<'_> {
    fn run(&mut self) {
        while let Some(percent) = self.rest.find('%') {
            self.out.extend_from_slice(&self.rest.as_bytes()[..percent]);
            self.rest = &self.rest[percent + 1..];
            self.good_index = true;
            self.directive();
            // The caller refuses a text of this size. Wide fields reach it quickly, so formatting stops here.
            if self.out.len() > limits::SIZE {
                return;
            }
        }
        self.out.extend_from_slice(self.rest.as_bytes());
        if !self.reordered && self.next < self.arguments.len() {
            self.out.extend_from_slice(b"%!(EXTRA ");
            for (index, argument) in self.arguments[self.next..].iter().enumerate() {
                if index > 0 {
                    self.out.extend_from_slice(b", ");
                }
                typed(&mut self.out, argument);
            }
            self.out.push(b')');
        }
    }

    fn take(&mut self, expected: char) -> bool {
        match self.rest.strip_prefix(expected) {
            Some(rest) => {
                self.rest = rest;
                true
            }
            None => false,
        }
    }

    fn directive(&mut self) {
        let mut directive = Directive::default();
        loop {
            match self.rest.as_bytes().first() {
                Some(b'#') => directive.sharp = true,
                Some(b'0') => directive.zero = true,
                Some(b'+') => directive.plus = true,
                Some(b'-') => directive.minus = true,
                Some(b' ') => directive.space = true,
                _ => break,
            }
            self.rest = &self.rest[1..];
        }
        let mut after_index = self.argument_index();
        if self.take('*') {
            match self.integer_argument() {
                Some(width) => {
                    directive.minus |= width < 0;
                    directive.width = usize::try_from(width.unsigned_abs()).ok();
                }
                None => self.out.extend_from_slice(b"%!(BADWIDTH)"),
            }
            after_index = false;
        } else {
            directive.width = self.number();
            if after_index && directive.width.is_some() {
                self.good_index = false;
            }
        }
        if self.take('.') {
            if after_index {
                self.good_index = false;
            }
            after_index = self.argument_index();
            if self.take('*') {
                match self.integer_argument() {
                    Some(precision) => directive.precision = usize::try_from(precision).ok(),
                    None => self.out.extend_from_slice(b"%!(BADPREC)"),
                }
                after_index = false;
            } else {
                directive.precision = Some(self.number().unwrap_or(0));
            }
        }
        if !after_index {
            self.argument_index();
        }
        let Some(verb) = self.rest.chars().next() else {
            self.out.extend_from_slice(b"%!(NOVERB)");
            return;
        };
        self.rest = &self.rest[verb.len_utf8()..];
        directive.verb = verb;
        // Zeros are only added on the left.
        directive.zero &= !directive.minus;
        let problem = match self.arguments.get(self.next) {
            _ if verb == '%' => return self.out.push(b'%'),
            _ if !self.good_index => "BADINDEX",
            None => "MISSING",
            Some(argument) => {
                self.next += 1;
                return directive.write(&mut self.out, argument);
            }
        };
        self.out.extend_from_slice(format!("%!{verb}({problem})").as_bytes());
    }

    /// Parses `[n]`, which selects the n-th argument.
    fn argument_index(&mut self) -> bool {
        let Some(inside) = self.rest.strip_prefix('[') else { return false };
        self.reordered = true;
        let Some((index, rest)) = inside.split_once(']') else {
            self.rest = inside;
            self.good_index = false;
            return false;
        };
        self.rest = rest;
        match index.parse::<usize>() {
            Ok(index) if (1..=self.arguments.len()).contains(&index) => {
                self.next = index - 1;
                true
            }
            _ => {
                self.good_index = false;
                false
            }
        }
    }

    fn number(&mut self) -> Option<usize> {
        let length = self.rest.bytes().take_while(u8::is_ascii_digit).count();
        let (digits, rest) = self.rest.split_at(length);
        self.rest = rest;
        digits.parse().ok().filter(|number| *number <= MAX_WIDTH)
    }

    fn integer_argument(&mut self) -> Option<i64> {
        let argument = self.arguments.get(self.next)?;
        self.next += 1;
        match argument {
            Value::Int(value) if value.unsigned_abs() <= MAX_WIDTH as u64 => Some(*value),
            _ => None,
        }
    }
}

impl Directive {
    fn write(mut self, out: &mut Vec<u8>, value: &Value) {
        // For `%+v` the plus sign adds the field names of structs, not the signs of numbers.
        if self.verb == 'v' {
            self.names_fields = std::mem::take(&mut self.plus);
        }
        match (self.verb, value) {
            ('T', _) => self.pad(out, type_name(value).as_bytes()),
            ('v', Value::Nil) => self.pad(out, b"<nil>"),
            (_, Value::Nil) => out.extend_from_slice(format!("%!{}(<nil>)", self.verb).as_bytes()),
            _ => self.element(out, value),
        }
    }

    /// Writes an argument or a value inside it.
    fn element(&self, out: &mut Vec<u8>, value: &Value) {
        if out.len() > limits::SIZE {
            return;
        }
        match value {
            Value::Nil => self.pad(out, b"<nil>"),
            Value::Bool(truth) if matches!(self.verb, 't' | 'v') => self.pad(out, truth.to_string().as_bytes()),
            Value::Int(number) => self.integer(out, *number),
            Value::Float(number) => self.float(out, *number),
            Value::List(list) => {
                let mut separator: &[u8] = b"[";
                for item in &list.items {
                    out.extend_from_slice(separator);
                    self.element(out, item);
                    separator = b" ";
                }
                out.extend_from_slice(if list.items.is_empty() { b"[]" } else { b"]" });
            }
            Value::Map(map) => self.map(out, map),
            Value::Record(record) if record.kind.printed.is_none() => {
                out.push(b'{');
                for (index, (name, field)) in record.kind.fields.iter().zip(&record.fields).enumerate() {
                    if index > 0 {
                        out.push(b' ');
                    }
                    if self.names_fields {
                        out.extend_from_slice(format!("{name}:").as_bytes());
                    }
                    self.element(out, field);
                }
                out.push(b'}');
            }
            Value::Record(record) if record.field(UNDERLYING).is_some() => {
                self.element(out, &record.fields[if self.verb == 'd' { 0 } else { record.kind.printed.unwrap_or(0) }]);
            }
            _ => match value.as_bytes() {
                Some(bytes) => self.string(out, value, bytes),
                None => self.mismatch(out, value),
            },
        }
    }

    fn map(&self, out: &mut Vec<u8>, map: &Map) {
        out.extend_from_slice(b"map[");
        for (index, (key, value)) in map.entries.iter().enumerate() {
            if index > 0 {
                out.push(b' ');
            }
            self.element(out, &Value::Text(key.clone()));
            out.push(b':');
            self.element(out, value);
        }
        out.push(b']');
    }

    fn mismatch(&self, out: &mut Vec<u8>, value: &Value) {
        out.extend_from_slice(format!("%!{}(", self.verb).as_bytes());
        typed(out, value);
        out.push(b')');
    }

    fn string(&self, out: &mut Vec<u8>, value: &Value, bytes: &[u8]) {
        let cut = |bytes: &[u8]| match self.precision {
            Some(precision) => String::from_utf8_lossy(bytes).chars().take(precision).collect::<String>().into_bytes(),
            None => bytes.to_vec(),
        };
        match self.verb {
            'v' if self.sharp => self.pad(out, quote(bytes, '"', false).as_bytes()),
            's' | 'v' => self.pad(out, &cut(bytes)),
            'q' => {
                let text = cut(bytes);
                let can_be_raw =
                    || std::str::from_utf8(&text).is_ok_and(|text| !text.chars().any(|c| c == '`' || (c.is_control() && c != '\t')));
                if self.sharp && can_be_raw() {
                    let raw = [b"`", text.as_slice(), b"`"].concat();
                    return self.pad(out, &raw);
                }
                self.pad(out, quote(&text, '"', self.plus).as_bytes());
            }
            'x' | 'X' => {
                let bytes = &bytes[..self.precision.unwrap_or(bytes.len()).min(bytes.len())];
                let mut text = String::with_capacity(bytes.len() * 3);
                for (index, byte) in bytes.iter().enumerate() {
                    if index > 0 && self.space {
                        text.push(' ');
                    }
                    if self.sharp && (index == 0 || self.space) {
                        text.push_str("0x");
                    }
                    text.push_str(&format!("{byte:02x}"));
                }
                self.pad(out, if self.verb == 'X' { text.to_uppercase() } else { text }.as_bytes());
            }
            _ => self.mismatch(out, value),
        }
    }

    fn integer(&self, out: &mut Vec<u8>, value: i64) {
        let magnitude = value.unsigned_abs();
        let (prefix, digits) = match self.verb {
            'd' | 'v' => ("", magnitude.to_string()),
            'b' => ("0b", format!("{magnitude:b}")),
            'o' | 'O' => ("0", format!("{magnitude:o}")),
            'x' => ("0x", format!("{magnitude:x}")),
            'X' => ("0X", format!("{magnitude:X}")),
            'c' | 'q' | 'U' => return self.character(out, value),
            _ => return self.mismatch(out, &Value::Int(value)),
        };
        let prefix = match self.verb {
            'O' => "0o",
            _ if self.sharp => prefix,
            _ => "",
        };
        let sign = self.sign(value < 0);
        let wanted = match (self.precision, self.width) {
            (Some(0), _) if value == 0 => return self.pad(out, b""),
            (Some(precision), _) => precision,
            (None, Some(width)) if self.zero => width - sign.len().min(width),
            _ => 0,
        };
        let text = format!("{sign}{prefix}{digits:0>wanted$}");
        // With a precision, the rest of the width is filled with blanks.
        Self { zero: false, ..*self }.pad(out, text.as_bytes());
    }

    fn character(&self, out: &mut Vec<u8>, value: i64) {
        let c = u32::try_from(value).ok().and_then(char::from_u32).unwrap_or(char::REPLACEMENT_CHARACTER);
        let mut buffer = [0; 4];
        let encoded = c.encode_utf8(&mut buffer);
        match self.verb {
            'c' => self.pad(out, encoded.as_bytes()),
            'q' => self.pad(out, quote(encoded.as_bytes(), '\'', self.plus).as_bytes()),
            _ if self.sharp => self.pad(out, format!("U+{value:04X} '{c}'").as_bytes()),
            _ => self.pad(out, format!("U+{value:04X}").as_bytes()),
        }
    }

    fn float(&self, out: &mut Vec<u8>, value: f64) {
        let magnitude = value.abs();
        let precision = self.precision;
        let text = match self.verb {
            'v' | 'g' | 'G' => float::general(magnitude, precision),
            'e' | 'E' => float::exponent(magnitude, precision.or(Some(6))),
            'f' | 'F' => float::fixed(magnitude, precision.or(Some(6))),
            _ => return self.mismatch(out, &Value::Float(value)),
        };
        let text = if matches!(self.verb, 'E' | 'G') { text.to_uppercase() } else { text };
        let text = text.strip_prefix('+').unwrap_or(&text);
        let sign = self.sign(value.is_sign_negative() && !value.is_nan());
        match self.width {
            Some(width) if self.zero && value.is_finite() => {
                let width = width - sign.len().min(width);
                out.extend_from_slice(format!("{sign}{text:0>width$}").as_bytes());
            }
            _ => Self { zero: false, ..*self }.pad(out, format!("{sign}{text}").as_bytes()),
        }
    }

    fn sign(&self, negative: bool) -> &'static str {
        match (negative, self.plus, self.space) {
            (true, _, _) => "-",
            (_, true, _) => "+",
            (_, _, true) => " ",
            _ => "",
        }
    }

    fn pad(&self, out: &mut Vec<u8>, text: &[u8]) {
        let length = String::from_utf8_lossy(text).chars().count();
        let missing = self.width.unwrap_or(0).saturating_sub(length);
        let fill = if self.zero { b'0' } else { b' ' };
        if self.minus {
            out.extend_from_slice(text);
            out.resize(out.len() + missing, fill);
        } else {
            out.resize(out.len() + missing, fill);
            out.extend_from_slice(text);
        }
    }
}

/// Writes a value with its type: `int=5`, as in `%!s(int=5)`.
fn typed(out: &mut Vec<u8>, value: &Value) {
    if !matches!(value, Value::Nil) {
        out.extend_from_slice(type_name(value).as_bytes());
        out.push(b'=');
    }
    write(out, value);
}

fn type_name(value: &Value) -> &'static str {
    match value {
        Value::Nil => "<nil>",
        Value::Bool(_) => "bool",
        Value::Int(_) => "int",
        Value::Float(_) => "float64",
        Value::Text(_) | Value::Bytes(_) | Value::Item(..) => "string",
        Value::List(_) => "[]interface {}",
        Value::Map(_) => "map[string]interface {}",
        Value::Record(record) => record.kind.name,
    }
}
