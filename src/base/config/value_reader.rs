//! The deserializer behind [`crate::reading`].
//!
//! The compiler copies the code that reads a struct for each type of deserializer, map and sequence that can reach it. So there is one type
//! of each here, and they track the path themselves: wrappers around `serde_json` made the program more than a megabyte larger.

use std::cell::RefCell;

use serde::de::value::BorrowedStrDeserializer;
use serde::de::{DeserializeSeed, Deserializer, Error as _, MapAccess, SeqAccess, Unexpected, Visitor};
use serde::forward_to_deserialize_any;
use serde_json::{Error, Map, Value};

use crate::reading::{Path, Step};

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Strictness {
    Exact,
    /// Converts between text and numbers, bools or lists.
    Weak,
}

#[derive(Clone, Copy)]
enum Place<'de> {
    Field(&'de str),
    Item(usize),
}

/// The progress through one value.
pub struct Reading<'de> {
    strictness: Strictness,
    /// An error leaves the path of its value here.
    places: RefCell<Vec<Place<'de>>>,
    unread: RefCell<Vec<(Path, &'de Value)>>,
}

impl<'de> Reading<'de> {
    pub fn new(strictness: Strictness) -> Self {
        Self { strictness, places: RefCell::default(), unread: RefCell::default() }
    }

    pub fn reader(&self, value: &'de Value) -> Reader<'_, 'de> {
        Reader { reading: self, value }
    }

    pub fn path(&self) -> Path {
        let step = |place: &Place<'_>| match *place {
            Place::Field(name) => Step::Field(name.to_owned()),
            Place::Item(index) => Step::Item(index),
        };
        Path(self.places.borrow().iter().map(step).collect())
    }

    pub fn into_unread(self) -> Vec<(Path, &'de Value)> {
        self.unread.into_inner()
    }

    fn depth(&self) -> usize {
        self.places.borrow().len()
    }

    /// Leaves everything below `depth`, and enters `place`.
    fn go_to(&self, depth: usize, place: Option<Place<'de>>) {
        let mut places = self.places.borrow_mut();
        places.truncate(depth);
        places.extend(place);
    }
}

#[derive(Clone, Copy)]
pub struct Reader<'a, 'de> {
    reading: &'a Reading<'de>,
    value: &'de Value,
}

impl<'a, 'de> Reader<'a, 'de> {
    fn is_weak(self) -> bool {
        self.reading.strictness == Strictness::Weak
    }

    /// The number or bool in a text.
    fn spelt(self) -> Option<Value> {
        let text = self.value.as_str().filter(|_| self.is_weak())?;
        match text.trim() {
            "true" => Some(Value::Bool(true)),
            "false" => Some(Value::Bool(false)),
            text => text.parse().ok().map(Value::Number),
        }
    }

    /// Names match `fields` in any letter case. If a field occurs in several spellings, the last one counts.
    fn members(self, object: &'de Map<String, Value>, fields: &'static [&'static str]) -> Members<'a, 'de> {
        let mut places = vec![None; fields.len()];
        let mut named: Vec<(&str, &Value)> = Vec::with_capacity(object.len());
        for (name, value) in object {
            let same = fields.iter().position(|field| field == name);
            let Some(field) = same.or_else(|| fields.iter().position(|field| field.eq_ignore_ascii_case(name))) else {
                named.push((name, value));
                continue;
            };
            let place = *places[field].get_or_insert(named.len());
            match named.get_mut(place) {
                Some(member) => member.1 = value,
                None => named.push((fields[field], value)),
            }
        }
        Members { current: self, depth: self.reading.depth(), rest: named.into_iter() }
    }

    fn visit_items<V: Visitor<'de>>(self, all: &'de [Value], visitor: V) -> Result<V::Value, Error> {
        let mut items = Items { reading: self.reading, depth: self.reading.depth(), all, next: 0 };
        let read = visitor.visit_seq(&mut items)?;
        self.reading.go_to(items.depth, None);
        if items.next < all.len() { Err(Error::invalid_length(all.len(), &"fewer items")) } else { Ok(read) }
    }
}

/// Refuses lists and objects.
fn visit_scalar<'de, V: Visitor<'de>>(value: &Value, visitor: V) -> Result<V::Value, Error> {
    match value {
        Value::Null => visitor.visit_unit(),
        Value::Bool(value) => visitor.visit_bool(*value),
        Value::Number(number) => number.deserialize_any(visitor),
        Value::String(text) => visitor.visit_str(text),
        Value::Array(_) => Err(Error::invalid_type(Unexpected::Seq, &visitor)),
        Value::Object(_) => Err(Error::invalid_type(Unexpected::Map, &visitor)),
    }
}

macro_rules! numbers {
    ($($method:ident)*) => { $(
        fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
            visit_scalar(self.spelt().as_ref().unwrap_or(self.value), visitor)
        }
    )* };
}

impl<'de> Deserializer<'de> for Reader<'_, 'de> {
    type Error = Error;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        match self.value {
            Value::Array(items) => self.visit_items(items, visitor),
            Value::Object(object) => visitor.visit_map(self.members(object, &[])),
            scalar => visit_scalar(scalar, visitor),
        }
    }

    /// Unlike `serde_json`, it does not assign the items of a list to the fields.
    fn deserialize_struct<V: Visitor<'de>>(self, _: &'static str, fields: &'static [&'static str], visitor: V) -> Result<V::Value, Error> {
        match self.value {
            Value::Object(object) => visitor.visit_map(self.members(object, fields)),
            other => visit_scalar(other, visitor),
        }
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        if self.value.is_null() { visitor.visit_none() } else { visitor.visit_some(self) }
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(self, _: &'static str, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_enum<V: Visitor<'de>>(self, name: &'static str, names: &'static [&'static str], visitor: V) -> Result<V::Value, Error> {
        self.value.deserialize_enum(name, names, visitor)
    }

    fn deserialize_ignored_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.reading.unread.borrow_mut().push((self.reading.path(), self.value));
        visitor.visit_unit()
    }

    /// Weakly, 1 and 0 also stand for `true` and `false`.
    fn deserialize_bool<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        let spelt = self.spelt();
        let value = spelt.as_ref().unwrap_or(self.value);
        match value.as_u64() {
            Some(number @ (0 | 1)) if self.is_weak() => visitor.visit_bool(number == 1),
            _ => visit_scalar(value, visitor),
        }
    }

    fn deserialize_str<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        match self.value {
            Value::Number(_) | Value::Bool(_) if self.is_weak() => visitor.visit_string(self.value.to_string()),
            other => visit_scalar(other, visitor),
        }
    }

    fn deserialize_string<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.deserialize_str(visitor)
    }

    /// Weakly, a text stands for a list that contains only it.
    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        let items = match self.value {
            Value::Array(items) => items,
            Value::String(_) if self.is_weak() => std::slice::from_ref(self.value),
            other => return visit_scalar(other, visitor),
        };
        self.visit_items(items, visitor)
    }

    numbers! {
        deserialize_i8 deserialize_i16 deserialize_i32 deserialize_i64 deserialize_u8 deserialize_u16 deserialize_u32 deserialize_u64
        deserialize_f32 deserialize_f64
    }
    forward_to_deserialize_any! { i128 u128 char bytes byte_buf unit unit_struct tuple tuple_struct map identifier }
}

struct Members<'a, 'de> {
    current: Reader<'a, 'de>,
    depth: usize,
    rest: std::vec::IntoIter<(&'de str, &'de Value)>,
}

impl<'de> Members<'_, 'de> {
    fn advance(&mut self) -> Option<&'de str> {
        let member = self.rest.next();
        self.current.reading.go_to(self.depth, member.map(|(name, _)| Place::Field(name)));
        let (name, value) = member?;
        self.current.value = value;
        Some(name)
    }
}

impl<'de> MapAccess<'de> for Members<'_, 'de> {
    type Error = Error;

    fn next_key_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, Error> {
        self.advance().map(|name| seed.deserialize(BorrowedStrDeserializer::new(name))).transpose()
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, Error> {
        seed.deserialize(self.current)
    }
}

struct Items<'a, 'de> {
    reading: &'a Reading<'de>,
    depth: usize,
    all: &'de [Value],
    next: usize,
}

impl<'de> SeqAccess<'de> for Items<'_, 'de> {
    type Error = Error;

    fn next_element_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, Error> {
        let item = self.all.get(self.next);
        self.reading.go_to(self.depth, item.map(|_| Place::Item(self.next)));
        self.next += usize::from(item.is_some());
        item.map(|item| seed.deserialize(self.reading.reader(item))).transpose()
    }

    fn size_hint(&self) -> Option<usize> {
        Some(self.all.len() - self.next)
    }
}
