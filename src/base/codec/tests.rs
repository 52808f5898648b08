//! Tests the envelope, and builds of three levels that exchange values.

use std::sync::LazyLock;

use pannier_model::ConfigValue;
use proptest::prelude::*;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::schema::Schema;
use super::*;

/// The same types in three builds.
macro_rules! build {
    ($build:ident, item { $($item:tt)* }, named { $($named:tt)* }, shape { $($shape:tt)* }, group { $($group:tt)* }) => {
        mod $build {
            use super::*;

            #[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
            pub struct Item {
                pub name: String,
                pub sizes: Vec<i64>,
                $($item)*
            }

            #[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
            pub enum Shape {
                #[default]
                Plain,
                Named { label: String, $($named)* },
                $($shape)*
            }

            #[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
            pub struct Group {
                pub items: Vec<Item>,
                pub shape: Shape,
                $($group)*
            }
        }
    };
}

build!(first, item {}, named {}, shape {}, group {});
build!(
    second,
    item { #[serde(default)] pub note: Option<String>, },
    named { #[serde(default)] color: u32, },
    shape {},
    group { #[serde(default)] pub spare: Box<Item>, }
);
build!(
    third,
    item { #[serde(default)] pub note: Option<String>, #[serde(default)] pub limits: (bool, u64), },
    named { #[serde(default)] color: u32, #[serde(default)] dashed: bool, },
    shape { Round(f64), },
    group { #[serde(default)] pub spare: Box<Item>, #[serde(default)] pub more: Vec<Shape>, }
);

const ADDED: [(&str, &str, u32); 8] = [
    ("Item", "note", 2),
    ("Shape::Named", "color", 2),
    ("Group", "spare", 2),
    ("Item", "limits", 3),
    ("Shape::Named", "dashed", 3),
    ("Shape", "Round", 3),
    ("Group", "more", 3),
    ("Other", "name", 3),
];

static FIRST: LazyLock<Schema> = LazyLock::new(|| Schema::new(&[]));
static SECOND: LazyLock<Schema> = LazyLock::new(|| Schema::new(&ADDED[..3]));
static THIRD: LazyLock<Schema> = LazyLock::new(|| Schema::new(&ADDED));

/// Writes a value in one build and reads it as `T` in another.
fn send<T: DeserializeOwned>(value: &impl Serialize, from: &'static Schema, to: &'static Schema, level: u32) -> Result<T, CodecError> {
    let (bytes, written) = writer::write(value, from, level, Vec::new())?;
    assert!(written <= level);
    Ok(reader::read(&bytes, to, written).unwrap())
}

fn json(value: &impl Serialize) -> Value {
    serde_json::to_value(value).unwrap()
}

/// Whether `newer` has everything that `older` has.
fn has_all(newer: &Value, older: &Value) -> bool {
    match (newer, older) {
        (Value::Object(newer), Value::Object(older)) => {
            older.iter().all(|(name, value)| newer.get(name).is_some_and(|newer| has_all(newer, value)))
        }
        (Value::Array(newer), Value::Array(older)) => {
            newer.len() == older.len() && newer.iter().zip(older).all(|(newer, older)| has_all(newer, older))
        }
        _ => newer == older,
    }
}

fn item() -> impl Strategy<Value = third::Item> {
    let (name, sizes) = ("[a-zé]{0,3}", prop::collection::vec(any::<i64>(), 0..3));
    let added = (prop::option::of("[a-z]{0,2}"), prop_oneof![Just((false, 0)), any::<(bool, u64)>()]);
    (name, sizes, added).prop_map(|(name, sizes, (note, limits))| third::Item { name, sizes, note, limits })
}

fn shape() -> impl Strategy<Value = third::Shape> {
    let named = ("[a-z]{0,3}", 0..3u32, any::<bool>());
    prop_oneof![
        Just(third::Shape::Plain),
        named.prop_map(|(label, color, dashed)| third::Shape::Named { label, color, dashed }),
        (0..9).prop_map(|radius| third::Shape::Round(f64::from(radius) / 2.0)),
    ]
}

fn group() -> impl Strategy<Value = third::Group> {
    let spare = prop_oneof![Just(third::Item::default()), item()];
    (prop::collection::vec(item(), 0..3), shape(), spare, prop::collection::vec(shape(), 0..2))
        .prop_map(|(items, shape, spare, more)| third::Group { items, shape, spare: Box::new(spare), more })
}

/// Sends `value` to an older build, and what that build has read back to the newer one.
fn there_and_back<Old: Serialize + DeserializeOwned>(value: &third::Group, schema: &'static Schema, level: u32) {
    let old: Old = match send(value, &THIRD, schema, level) {
        Err(error) => {
            assert_eq!(error, CodecError::NotUnderstood { value: "Shape::Round".to_owned() });
            assert!(matches!(value.shape, third::Shape::Round(_)));
            return;
        }
        Ok(old) => old,
    };
    assert!(has_all(&json(value), &json(&old)), "{value:?}");
    let again: third::Group = send(&old, schema, &THIRD, level).unwrap();
    assert!(has_all(&json(&again), &json(&old)), "{again:?}");
    // Nothing was added on the way.
    assert!(writer::write(&again, &THIRD, 3, Vec::new()).unwrap().1 <= level);
}

proptest! {
    #[test]
    fn builds_of_different_levels_agree_on_what_both_know(value in group()) {
        there_and_back::<first::Group>(&value, &FIRST, 1);
        there_and_back::<second::Group>(&value, &SECOND, 2);
        prop_assert_eq!(send::<third::Group>(&value, &THIRD, &THIRD, 3).unwrap(), value);
    }

    #[test]
    fn arbitrary_bytes_never_panic(bytes in prop::collection::vec(any::<u8>(), 0..200), level in 1..4u32) {
        let _ = reader::read::<third::Group>(&bytes, &THIRD, level);
    }
}

#[test]
fn a_value_that_uses_nothing_new_keeps_its_bytes() {
    let write = |item: &third::Item, cap| writer::write(item, &THIRD, cap, Vec::new()).unwrap();
    let mut item = third::Item { name: "a".into(), sizes: vec![-1, 300], ..Default::default() };
    let old = [1, b'a', 2, 1, 251, 88, 2];
    assert_eq!(write(&item, 3), (old.to_vec(), 1));
    item.note = Some(String::new());
    assert_eq!(write(&item, 3), ([&old[..], &[1, 0]].concat(), 2));
    assert_eq!(write(&item, 1), (old.to_vec(), 1), "left out for an old reader");
}

#[test]
fn numbers_and_lengths_are_written_as_bincode_does() {
    for number in [0_u32, 250, 251, 255, 256, 65_535, 65_536] {
        let value = (number, u64::from(number), "a".repeat(number as usize), vec![(); number as usize]);
        let expected = bincode::serde::encode_to_vec(&value, CONFIG).unwrap();
        assert_eq!(writer::write(&value, &FIRST, FIRST_LEVEL, Vec::new()).unwrap().0, expected);
    }
}

impl Persisted for first::Item {
    const KIND: u8 = 200;
    const VERSION: u16 = 5;
}

fn item_in_envelope() -> Vec<u8> {
    encode(&first::Item { name: "pannier".into(), sizes: vec![7] }).unwrap()
}

#[test]
fn what_a_newer_build_wrote_is_refused() {
    let mut bytes = item_in_envelope();
    assert_eq!((bytes[1], level_of::<first::Item>(&bytes)), (5, Ok(FIRST_LEVEL)));
    bytes[1] = 5 + LEVEL as u8;
    assert!(matches!(decode::<first::Item>(&bytes), Err(CodecError::TooNew { kind: 200, .. })));
    bytes[1] = 4;
    assert!(matches!(decode::<first::Item>(&bytes), Err(CodecError::Malformed { version: 4, .. })));
}

/// The checksum does not cover the version. Damage that turns it into another known one must not change the value.
#[test]
fn every_damaged_bit_is_noticed_or_harmless() {
    let bytes = item_in_envelope();
    let item = decode::<first::Item>(&bytes).unwrap();
    for position in 0..bytes.len() {
        for bit in 0..8 {
            let mut damaged = bytes.clone();
            damaged[position] ^= 1 << bit;
            let is_other_known_version = position == 1 && level_of::<first::Item>(&damaged).is_ok();
            let expected = is_other_known_version.then(|| item.clone());
            assert_eq!(decode::<first::Item>(&damaged).ok(), expected, "byte {position}, bit {bit}");
        }
        assert!(decode::<first::Item>(&bytes[..position]).is_err(), "length {position}");
    }
}

/// The thread has the same stack size as those of the runtime.
#[test]
fn nested_values_are_bounded() {
    let nested = |depth: usize| {
        let list_of_one = [5, 1];
        let mut bytes = list_of_one.repeat(depth);
        bytes.push(0);
        reader::read::<ConfigValue>(&bytes, &FIRST, 1)
    };
    let on_a_small_stack = std::thread::Builder::new().stack_size(2 << 20).spawn(move || {
        assert!(nested(256).is_ok());
        assert!(nested(257).is_err());
        assert!(nested(1_000_000).is_err());
        assert!(nested(256).is_ok(), "a refusal leaves nothing behind");
    });
    on_a_small_stack.unwrap().join().unwrap();
}

#[test]
fn the_version_of_the_program_names_the_format_level() {
    assert_eq!(env!("CARGO_PKG_VERSION_MINOR"), crate::schema::LEVEL.to_string(), "raise the version in Cargo.toml with the level");
}
