//! Generates everything that has one case for each table.

/// Each entry is `Table`, or `Table(field: Type)` for an [`super::Object`].
macro_rules! tables {
    ($($(#[$doc:meta])* $table:ident $(($field:ident: $object:ty))?,)*) => {
        use std::sync::Arc;

        use serde::{Deserialize, Serialize};

        use self::object::{Rows, Since};

        /// A table whose last change is recorded.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        #[repr(usize)]
        pub enum Table {
            $($(#[$doc])* $table,)*
        }

        impl Table {
            pub const ALL: [Self; Self::COUNT] = [$(Self::$table),*];
            pub const COUNT: usize = [$(Self::$table),*].len();
        }

        /// The tables of all objects.
        #[derive(Clone, Default, PartialEq)]
        pub struct Objects {
            $($($field: Rows<<$object as Object>::Key>,)?)*
        }

        impl Objects {
            /// All objects, by table and key.
            pub(crate) fn all(&self) -> impl Iterator<Item = AnyObject> {
                std::iter::empty()$($(.chain(self.$field.values()))?)*.cloned()
            }

            /// Adds an object as it is, with its indexes.
            pub(crate) fn insert(&mut self, object: AnyObject) {
                match &object {
                    $($(AnyObject::$table(_, row) => drop(self.$field.insert(<$object as Object>::key(row), object)),)?)*
                }
            }

            /// These objects, but with the tables of `cluster` for the types that are not in backups.
            pub(crate) fn with_cluster_data_of(&self, cluster: &Self) -> Self {
                Self { $($($field: (if <$object>::IN_BACKUPS { self } else { cluster }).$field.clone(),)?)* }
            }
        }

        /// An object of any type.
        #[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
        pub enum AnyObject {
            $($($table(Since<$object>, Arc<$object>),)?)*
        }

        /// A write to the table of any type.
        #[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
        pub enum AnyWrite {
            $($($table(Since<$object>, Write<$object>),)?)*
        }

        impl AnyObject {
            /// Adds the object of a snapshot to its table and to the indexes of its type.
            pub(crate) fn load(self, state: &mut crate::State) {
                match &self {
                    $($(Self::$table(_, row) => <$object>::reindex(state, &<$object as Object>::key(row), true),)?)*
                }
                state.objects.insert(self);
            }

            pub fn table(&self) -> Table {
                match self {
                    $($(Self::$table(..) => <$object>::TABLE,)?)*
                }
            }
        }

        impl AnyWrite {
            pub(crate) fn apply(&self, state: &mut crate::State, index: u64) -> Result<crate::Change, crate::Rejection> {
                match self {
                    $($(Self::$table(_, write) => Write::<$object>::apply(write, state, index),)?)*
                }
            }
        }

        $($(
            const _: () = assert!(<$object>::SINCE <= pannier_codec::LEVEL, "increase LEVEL in src/base/codec/schema.rs");

            impl Listed for $object {
                const TABLE: Table = Table::$table;

                fn rows(objects: &Objects) -> &Rows<Self::Key> {
                    &objects.$field
                }

                fn rows_mut(objects: &mut Objects) -> &mut Rows<Self::Key> {
                    &mut objects.$field
                }

                fn indexes(&self) -> (u64, u64) {
                    (self.create_index, self.modify_index)
                }

                fn with_indexes(&self, create_index: u64, modify_index: u64) -> Self {
                    Self { create_index, modify_index, ..self.clone() }
                }

                fn into_any(object: Arc<Self>) -> AnyObject {
                    AnyObject::$table(Since::default(), object)
                }

                fn from_any(object: &AnyObject) -> Option<&Arc<Self>> {
                    if let AnyObject::$table(_, object) = object { Some(object) } else { None }
                }

                fn any_write(write: Write<Self>) -> AnyWrite {
                    AnyWrite::$table(Since::default(), write)
                }
            }

            #[test]
            fn $field() {
                crate::tests::objects::check_contract::<$object>();
            }
        )?)*
    };
}

pub(super) use tables;
