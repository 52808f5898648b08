//! Settings in configuration files. The macro [`settings!`](crate::settings!) declares a block of them: each key has its type, default and
//! description there and nowhere else. The known names, the merging of several files, the differences between two configurations and the
//! tables of the manual follow from the declaration.

use std::collections::BTreeMap;
use std::fmt::{self, Display};
use std::marker::PhantomData;
use std::path::PathBuf;
use std::time::Duration;

pub use serde::de::MapAccess;
use serde::de::{Deserialize, DeserializeOwned, DeserializeSeed, Deserializer, Error as _, Visitor};

use super::go_duration;

/// The value of a key.
pub trait Setting: PartialEq {
    const IS_BLOCK: bool = false;

    /// Merges a value from a file. Lists are replaced; maps and blocks keep the entries that the file does not name.
    fn merge<'de, D: Deserializer<'de>>(&mut self, value: D) -> Result<(), D::Error>;

    /// The value as text; empty if it is `None`, a list or a map.
    fn text(&self) -> String {
        String::new()
    }

    /// Adds `row` for this setting, or one row for each setting of a block. `new` is the value to compare with.
    fn list(&self, new: &Self, row: Row, rows: &mut Vec<Row>) {
        rows.push(Row { value: self.text(), differs: self != new, ..row });
    }
}

/// One setting in the result of [`list()`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Row {
    /// The name with its enclosing blocks: `server.enabled`.
    pub name: String,
    pub about: &'static str,
    pub value: String,
    /// Whether the other configuration has another value.
    pub differs: bool,
    /// Whether a running agent applies a new value when it reads its configuration again.
    pub is_live: bool,
}

impl Row {
    pub fn new(block: &str, key: &str, about: &'static str, is_live: bool) -> Self {
        let name = if block.is_empty() { key.to_owned() } else { format!("{block}.{key}") };
        Self { name, about: about.trim(), is_live, ..Self::default() }
    }
}

/// All settings of `block`, compared with those of `new`.
pub fn list<B: Block>(block: &B, new: &B) -> Vec<Row> {
    let mut rows = Vec::new();
    block.list_keys(new, "", &mut rows);
    rows
}

/// A block of settings. [`settings!`](crate::settings!) implements it.
pub trait Block: PartialEq {
    const KEYS: &'static [&'static str];

    /// Merges the next value of `map` into the key `name`.
    fn merge_key<'de, A: MapAccess<'de>>(&mut self, name: &str, map: &mut A) -> Result<(), A::Error>;

    fn list_keys(&self, new: &Self, name: &str, rows: &mut Vec<Row>);

    /// Validates the block as a whole.
    fn check(&self) -> Result<(), String> {
        Ok(())
    }
}

impl<B: Block> Setting for B {
    const IS_BLOCK: bool = true;

    fn merge<'de, D: Deserializer<'de>>(&mut self, value: D) -> Result<(), D::Error> {
        value.deserialize_struct("block", B::KEYS, Keys(self))?;
        self.check().map_err(D::Error::custom)
    }

    fn list(&self, new: &Self, row: Row, rows: &mut Vec<Row>) {
        self.list_keys(new, &row.name, rows);
    }
}

struct Keys<'a, B>(&'a mut B);

impl<'de, B: Block> Visitor<'de> for Keys<'_, B> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<(), A::Error> {
        while let Some(name) = map.next_key::<String>()? {
            self.0.merge_key(&name, &mut map)?;
        }
        Ok(())
    }
}

/// Merges the next value into a setting.
pub struct Merged<'a, T>(pub &'a mut T);

impl<'de, T: Setting> DeserializeSeed<'de> for Merged<'_, T> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, value: D) -> Result<(), D::Error> {
        self.0.merge(value)
    }
}

/// Replaces a setting with the result of a function applied to the next value.
pub struct Parsed<'a, I, T, F>(&'a mut T, F, PhantomData<I>);

pub fn parsed<I, T, E, F: FnOnce(I) -> Result<T, E>>(place: &mut T, parse: F) -> Parsed<'_, I, T, F> {
    Parsed(place, parse, PhantomData)
}

impl<'de, I: Deserialize<'de>, T, E: Display, F: FnOnce(I) -> Result<T, E>> DeserializeSeed<'de> for Parsed<'_, I, T, F> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, value: D) -> Result<(), D::Error> {
        *self.0 = self.1(I::deserialize(value)?).map_err(D::Error::custom)?;
        Ok(())
    }
}

/// Refuses a value whose name is not known.
pub struct Unknown<'a> {
    pub name: &'a str,
    pub known: &'static [&'static str],
}

impl<'de> DeserializeSeed<'de> for Unknown<'_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, _value: D) -> Result<(), D::Error> {
        Err(D::Error::unknown_field(self.name, self.known))
    }
}

macro_rules! plain {
    ($($type:ty)*) => { $(
        impl Setting for $type {
            fn merge<'de, D: Deserializer<'de>>(&mut self, value: D) -> Result<(), D::Error> {
                *self = Deserialize::deserialize(value)?;
                Ok(())
            }

            fn text(&self) -> String {
                self.to_string()
            }
        }
    )* };
}

plain! { bool f64 i64 u16 u32 u64 usize String }

impl Setting for PathBuf {
    fn merge<'de, D: Deserializer<'de>>(&mut self, value: D) -> Result<(), D::Error> {
        *self = Deserialize::deserialize(value)?;
        Ok(())
    }

    fn text(&self) -> String {
        self.display().to_string()
    }
}

/// In Go's notation.
impl Setting for Duration {
    fn merge<'de, D: Deserializer<'de>>(&mut self, value: D) -> Result<(), D::Error> {
        *self = go_duration::parse(&String::deserialize(value)?).map_err(D::Error::custom)?;
        Ok(())
    }

    /// `24h`, not `24h0m0s`.
    fn text(&self) -> String {
        go_duration::format(*self).replace("h0m0s", "h").replace("m0s", "m")
    }
}

impl<T: Setting + Default> Setting for Option<T> {
    fn merge<'de, D: Deserializer<'de>>(&mut self, value: D) -> Result<(), D::Error> {
        self.get_or_insert_default().merge(value)
    }

    fn text(&self) -> String {
        self.as_ref().map(T::text).unwrap_or_default()
    }
}

impl<T: DeserializeOwned + PartialEq> Setting for Vec<T> {
    fn merge<'de, D: Deserializer<'de>>(&mut self, value: D) -> Result<(), D::Error> {
        *self = Deserialize::deserialize(value)?;
        Ok(())
    }
}

impl<K: DeserializeOwned + Ord, V: Setting + Default> Setting for BTreeMap<K, V> {
    fn merge<'de, D: Deserializer<'de>>(&mut self, value: D) -> Result<(), D::Error> {
        value.deserialize_map(Entries(self))
    }

    fn list(&self, new: &Self, row: Row, rows: &mut Vec<Row>) {
        let entry = V::default();
        let block = V::IS_BLOCK.then(|| Row::new(&row.name, "NAME", "", false));
        rows.push(Row { differs: self != new, ..row });
        if let Some(block) = block {
            entry.list(&entry, block, rows);
        }
    }
}

struct Entries<'a, K, V>(&'a mut BTreeMap<K, V>);

impl<'de, K: DeserializeOwned + Ord, V: Setting + Default> Visitor<'de> for Entries<'_, K, V> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<(), A::Error> {
        while let Some(key) = map.next_key()? {
            map.next_value_seed(Merged(self.0.entry(key).or_default()))?;
        }
        Ok(())
    }
}

/// Text that must not get into a log.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct HiddenText(pub String);

impl From<String> for HiddenText {
    fn from(text: String) -> Self {
        Self(text)
    }
}

impl fmt::Debug for HiddenText {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("(hidden)")
    }
}

impl Setting for HiddenText {
    fn merge<'de, D: Deserializer<'de>>(&mut self, value: D) -> Result<(), D::Error> {
        self.0.merge(value)
    }
}

/// For settings that name files or directories of the machine.
pub fn absolute_paths(paths: Vec<PathBuf>) -> Result<Vec<PathBuf>, String> {
    match paths.iter().find(|path| !path.is_absolute()) {
        Some(path) => Err(format!("{} is not an absolute path", path.display())),
        None => Ok(paths),
    }
}

/// Declares the struct of a block, with its default values:
///
/// ```
/// pannier_util::settings! {
///     /// The block `server`.
///     pub struct Server {
///         /// Whether the agent is a server.
///         pub enabled: bool = false;
///         /// Address to listen on.
///         pub address: Option<std::net::IpAddr> = None, from |text: String| text.parse().map(Some);
///     }
/// }
/// assert!(!Server::default().enabled);
/// ```
///
/// - The comment of a key is its description in the manual.
/// - `from FUNCTION` converts the value in the file, which has the type of the function's argument. Without it, the type implements
///   [`Setting`].
/// - `on reload applied` is for settings that a running agent applies when it reads its configuration again.
/// - `also { ... }` after the struct adds fields that files cannot set, and `check FUNCTION;` a check of the block as a whole.
#[macro_export]
macro_rules! settings {
    (@seed $place:expr) => { $crate::settings::Merged(&mut $place) };
    (@seed $place:expr, $parse:expr) => { $crate::settings::parsed(&mut $place, $parse) };
    (@list $one:expr, $new:expr, $row:expr, $rows:expr) => { $crate::settings::Setting::list(&$one, &$new, $row, $rows) };
    (@list $one:expr, $new:expr, $row:expr, $rows:expr, $parse:expr) => {
        $rows.push($crate::settings::Row { differs: $one != $new, ..$row })
    };
    (
        $(#[$attribute:meta])*
        pub struct $Block:ident $(<$T:ident>)? {
            $(
                $(#[doc = $about:literal])*
                pub $key:ident: $type:ty = $default:expr $(, from $parse:expr)? $(, on reload $live:ident)?;
            )*
        }
        $(also { $($(#[$more:meta])* pub $also:ident: $also_type:ty = $also_default:expr;)* })?
        $(check $check:expr;)?
    ) => {
        $(#[$attribute])*
        #[derive(Clone, Debug, PartialEq)]
        pub struct $Block $(<$T>)? {
            $($(#[doc = $about])* pub $key: $type,)*
            $($($(#[$more])* pub $also: $also_type,)*)?
        }

        impl $(<$T: Default>)? Default for $Block $(<$T>)? {
            fn default() -> Self {
                Self { $($key: $default,)* $($($also: $also_default,)*)? }
            }
        }

        impl $(<$T: $crate::settings::Setting>)? $crate::settings::Block for $Block $(<$T>)? {
            const KEYS: &'static [&'static str] = &[$(stringify!($key)),*];

            fn merge_key<'de, A: $crate::settings::MapAccess<'de>>(&mut self, name: &str, map: &mut A) -> Result<(), A::Error> {
                match name {
                    $(stringify!($key) => map.next_value_seed($crate::settings!(@seed self.$key $(, $parse)?)),)*
                    _ => map.next_value_seed($crate::settings::Unknown { name, known: Self::KEYS }),
                }
            }

            fn list_keys(&self, new: &Self, name: &str, rows: &mut Vec<$crate::settings::Row>) {
                $(
                    let live: &[&str] = &[$(stringify!($live))?];
                    let row = $crate::settings::Row::new(name, stringify!($key), concat!($($about),*), !live.is_empty());
                    $crate::settings!(@list self.$key, new.$key, row, rows $(, $parse)?);
                )*
            }

            $(
                fn check(&self) -> Result<(), String> {
                    $check(self)
                }
            )?
        }
    };
}
