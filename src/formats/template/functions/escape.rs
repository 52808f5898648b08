//! Escaping for HTML, JavaScript and URLs.

use super::{Arity, Function, Outcome};
use crate::format;
use crate::value::Value;
use pannier_util::percent;

pub(super) const FUNCTIONS: &[Function] = &[
    Function::pure("html", Arity::at_least(1), |arguments| escaped(arguments, html)),
    Function::pure("js", Arity::at_least(1), |arguments| escaped(arguments, js)),
    Function::pure("urlquery", Arity::at_least(1), |arguments| Ok(Value::text(percent::encode_with_plus(&format::print(arguments))))),
];

fn escaped(arguments: &[Value], escape: fn(char, &mut String)) -> Outcome {
    let text = format::print(arguments);
    let mut escaped = String::with_capacity(text.len());
    String::from_utf8_lossy(&text).chars().for_each(|c| escape(c, &mut escaped));
    Ok(escaped.into())
}

fn html(c: char, out: &mut String) {
    match c {
        '\0' => out.push(char::REPLACEMENT_CHARACTER),
        '"' => out.push_str("&#34;"),
        '\'' => out.push_str("&#39;"),
        '&' => out.push_str("&amp;"),
        '<' => out.push_str("&lt;"),
        '>' => out.push_str("&gt;"),
        c => out.push(c),
    }
}

fn js(c: char, out: &mut String) {
    match c {
        '\\' | '\'' | '"' => {
            out.push('\\');
            out.push(c);
        }
        '<' | '>' | '&' | '=' | '\0'..'\u{20}' | '\u{7f}'..='\u{a0}' | '\u{2028}' | '\u{2029}' => {
            out.push_str(&format!("\\u{:04X}", u32::from(c)));
        }
        c => out.push(c),
    }
}
