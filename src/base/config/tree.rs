//! Parsed values with their positions in the text. The parsers of HCL and JSON both produce them.

use std::ops::Range;

use crate::reading::{Path, Step};

/// A value with its position.
#[derive(Debug)]
pub struct Node {
    pub span: Range<usize>,
    pub value: Value,
}

#[derive(Debug)]
pub enum Value {
    /// `null`, `true`, `false` or a number, as written in the text.
    Word,
    Text(String),
    List(Vec<Node>),
    Object(Vec<Member>),
}

#[derive(Debug)]
pub struct Member {
    pub key: String,
    pub key_span: Range<usize>,
    pub value: Node,
}

/// The position and description of a problem.
pub type Wrong = (Range<usize>, String);

/// The position of a value, or of its closest parent if it does not exist. The objects of a list are merged, and later ones take
/// precedence.
pub fn place_in(root: &Node, path: &Path) -> Range<usize> {
    let (mut node, mut place) = (root, root.span.clone());
    for step in &path.0 {
        let found = match (step, &node.value) {
            (Step::Item(index), Value::List(items)) => items.get(*index).map(|item| (item, item.span.clone())),
            (Step::Field(name), _) => member(node, name).map(|member| {
                let is_long = matches!(member.value.value, Value::Object(_) | Value::List(_));
                (&member.value, if is_long { member.key_span.clone() } else { member.value.span.clone() })
            }),
            _ => None,
        };
        match found {
            Some(found) => (node, place) = found,
            None => break,
        }
    }
    place
}

fn member<'a>(node: &'a Node, name: &str) -> Option<&'a Member> {
    match &node.value {
        Value::Object(members) => {
            let same = members.iter().rev().find(|member| member.key == name);
            same.or_else(|| members.iter().rev().find(|member| member.key.eq_ignore_ascii_case(name)))
        }
        Value::List(items) => items.iter().rev().find_map(|item| member(item, name)),
        _ => None,
    }
}
