//! The macro that declares the types of a job in the API.

/// Declares structs with optional fields and Go's names. They are only read from objects. The implementation that serde derives would also
/// accept an array with the values of the fields in order.
macro_rules! api {
    ($($(#[$doc:meta])* $name:ident { $($(#[$attr:meta])* $field:ident: $kind:ty,)* })*) => {
        $(
            $(#[$doc])*
            #[derive(Clone, Debug, Default, PartialEq, serde::Serialize, serde::Deserialize)]
            #[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
            #[serde(rename_all = "PascalCase", default, remote = "Self")]
            pub struct $name { $($(#[$attr])* pub $field: Option<$kind>,)* }

            impl serde::Serialize for $name {
                fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                    Self::serialize(self, serializer)
                }
            }

            impl<'de> serde::Deserialize<'de> for $name {
                fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                    struct Fields;

                    impl<'de> serde::de::Visitor<'de> for Fields {
                        type Value = $name;

                        fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                            f.write_str("an object")
                        }

                        fn visit_map<A: serde::de::MapAccess<'de>>(self, fields: A) -> Result<$name, A::Error> {
                            $name::deserialize(serde::de::value::MapAccessDeserializer::new(fields))
                        }
                    }

                    let mut names: &'static [&'static str] = &[];
                    let _ = $name::deserialize(pannier_config::reading::FieldNames(&mut names));
                    deserializer.deserialize_struct(stringify!($name), names, Fields)
                }
            }
        )*
    };
}

pub(super) use api;
