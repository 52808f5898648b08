//! Estimates the memory of a row. It walks the row with serde, so new fields are counted without new code. Shared texts count each time.

use std::fmt::Error;

use serde::ser::{self, Serialize, Serializer};

/// What the allocator and reference counts add to a block on the heap.
const OVERHEAD: usize = 24;
/// The nodes of a map are about half full.
const MAP_SLACK: usize = 2;

/// In bytes.
pub fn of<T: Serialize>(row: &T) -> usize {
    let mut heap = Heap(0);
    // Counting cannot fail.
    let _ = row.serialize(&mut heap);
    OVERHEAD + size_of::<T>() + heap.0
}

/// The bytes of texts, lists and maps so far. All other values are part of the size of what contains them.
struct Heap(usize);

macro_rules! inline_values {
    ($($method:ident($($argument:ty),*)),* $(,)?) => {
        $(fn $method(self, $(_: $argument),*) -> Result<(), Error> {
            Ok(())
        })*
    };
}

macro_rules! wrappers {
    ($($method:ident($($argument:ty),*)),* $(,)?) => {
        $(fn $method<T: Serialize + ?Sized>(self, $(_: $argument,)* value: &T) -> Result<(), Error> {
            value.serialize(self)
        })*
    };
}

macro_rules! containers {
    ($($method:ident($($argument:ty),*)),* $(,)?) => {
        $(fn $method(self, $(_: $argument),*) -> Result<Self, Error> {
            Ok(self)
        })*
    };
}

impl Serializer for &mut Heap {
    type Ok = ();
    type Error = Error;
    type SerializeSeq = Self;
    type SerializeTuple = Self;
    type SerializeTupleStruct = Self;
    type SerializeTupleVariant = Self;
    type SerializeMap = Self;
    type SerializeStruct = Self;
    type SerializeStructVariant = Self;

    inline_values! {
        serialize_bool(bool), serialize_char(char), serialize_f32(f32), serialize_f64(f64),
        serialize_i8(i8), serialize_i16(i16), serialize_i32(i32), serialize_i64(i64), serialize_i128(i128),
        serialize_u8(u8), serialize_u16(u16), serialize_u32(u32), serialize_u64(u64), serialize_u128(u128),
        serialize_none(), serialize_unit(), serialize_unit_struct(&'static str), serialize_unit_variant(&'static str, u32, &'static str),
    }

    wrappers! { serialize_some(), serialize_newtype_struct(&'static str), serialize_newtype_variant(&'static str, u32, &'static str) }

    containers! {
        serialize_seq(Option<usize>), serialize_map(Option<usize>), serialize_tuple(usize),
        serialize_struct(&'static str, usize), serialize_struct_variant(&'static str, u32, &'static str, usize),
        serialize_tuple_struct(&'static str, usize), serialize_tuple_variant(&'static str, u32, &'static str, usize),
    }

    fn serialize_str(self, text: &str) -> Result<(), Error> {
        self.serialize_bytes(text.as_bytes())
    }

    fn serialize_bytes(self, bytes: &[u8]) -> Result<(), Error> {
        if !bytes.is_empty() {
            self.0 += OVERHEAD + bytes.len();
        }
        Ok(())
    }

    fn is_human_readable(&self) -> bool {
        false
    }
}

/// `$copies` says how often the size of an item counts: 0 for the fields of a struct, which has included them.
macro_rules! items {
    ($($container:ident { $($method:ident($($name:ty)?) * $copies:expr),* })*) => {
        $(impl ser::$container for &mut Heap {
            type Ok = ();
            type Error = Error;

            $(fn $method<T: Serialize + ?Sized>(&mut self, $(_: $name,)? item: &T) -> Result<(), Error> {
                self.0 += size_of_val(item).saturating_mul($copies);
                item.serialize(&mut **self)
            })*

            fn end(self) -> Result<(), Error> {
                Ok(())
            }
        })*
    };
}

items! {
    SerializeSeq { serialize_element() * 1 }
    SerializeMap { serialize_key() * MAP_SLACK, serialize_value() * MAP_SLACK }
    SerializeTuple { serialize_element() * 0 }
    SerializeTupleStruct { serialize_field() * 0 }
    SerializeTupleVariant { serialize_field() * 0 }
    SerializeStruct { serialize_field(&'static str) * 0 }
    SerializeStructVariant { serialize_field(&'static str) * 0 }
}
