//! The types that describe stanzas: their attributes and blocks, and the corresponding fields in the API's JSON.

/// The type of an attribute's value.
#[derive(Clone, Copy, Debug)]
pub enum Kind {
    Text,
    Bool,
    Int,
    /// A number that may have a fraction.
    Float,
    /// A duration in Go's notation, or a whole number of nanoseconds.
    Duration,
    Texts,
    Ints,
    /// A map of strings. May also be written as a block.
    TextMap,
    /// A map of lists of strings. May also be written as a block.
    TextsMap,
    /// Arbitrary content. May also be written as a block, whose inner blocks become lists of maps.
    Config,
    OneOf(&'static [&'static str]),
}

impl Kind {
    /// Whether `name { ... }` is the same as `name = { ... }`.
    pub fn is_map(self) -> bool {
        matches!(self, Self::TextMap | Self::TextsMap | Self::Config)
    }
}

#[derive(Debug)]
pub struct Attribute {
    pub name: &'static str,
    field: Option<&'static str>,
    pub kind: Kind,
}

impl Attribute {
    /// The name of the field in the API's JSON.
    pub fn field(&self) -> String {
        self.field.map_or_else(|| go_name(self.name), str::to_owned)
    }
}

pub const fn attribute(name: &'static str, kind: Kind) -> Attribute {
    Attribute { name, field: None, kind }
}

/// An attribute whose field in the JSON has an irregular name.
pub const fn renamed(name: &'static str, field: &'static str, kind: Kind) -> Attribute {
    Attribute { name, field: Some(field), kind }
}

/// How often a block may occur, and the meaning of its label.
#[derive(Clone, Copy, Debug)]
pub enum Shape {
    /// At most once. An object in the JSON.
    One,
    /// Any number. A list in the JSON.
    Many,
    /// Any number, with a label that becomes the given field. A list in the JSON.
    Labelled(&'static str),
    /// Any number, with a label that is the key in a map and also becomes `Name`.
    Keyed,
}

#[derive(Debug)]
pub struct Child {
    pub name: &'static str,
    pub field: &'static str,
    pub shape: Shape,
    pub stanza: &'static Stanza,
    /// Why pannier rejects the block, if it does.
    pub refused: Option<&'static str>,
}

pub const fn one(name: &'static str, field: &'static str, stanza: &'static Stanza) -> Child {
    Child { name, field, shape: Shape::One, stanza, refused: None }
}

pub const fn many(name: &'static str, field: &'static str, stanza: &'static Stanza) -> Child {
    Child { name, field, shape: Shape::Many, stanza, refused: None }
}

pub const fn labelled(name: &'static str, field: &'static str, label: &'static str, stanza: &'static Stanza) -> Child {
    Child { name, field, shape: Shape::Labelled(label), stanza, refused: None }
}

/// The conversion of a stanza after its parts are decoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Finish {
    Nothing,
    /// Converts `regexp = "..."` and similar attributes to an operator and a right side.
    Comparison,
    /// Splits the ports into fixed and dynamic ones.
    Network,
    /// Adds the type of the `cron` specification.
    Periodic,
    /// Copies `vault` to the tasks without one.
    Group,
    /// Creates groups for tasks that are directly in the job.
    Job,
}

/// A kind of block.
#[derive(Debug)]
pub struct Stanza {
    pub attributes: &'static [Attribute],
    pub children: &'static [Child],
    /// Attributes that must be present.
    pub required: &'static [&'static str],
    /// The attributes and blocks that Nomad's clients do not know. They also have a notation in `meta`.
    pub own: &'static [&'static str],
    pub finish: Finish,
}

impl Stanza {
    pub const fn of(attributes: &'static [Attribute]) -> Self {
        Self { attributes, children: &[], required: &[], own: &[], finish: Finish::Nothing }
    }

    pub const fn with(mut self, children: &'static [Child]) -> Self {
        self.children = children;
        self
    }

    pub const fn requires(mut self, names: &'static [&'static str]) -> Self {
        self.required = names;
        self
    }

    pub const fn with_own(mut self, names: &'static [&'static str]) -> Self {
        self.own = names;
        self
    }

    pub const fn finished_by(mut self, finish: Finish) -> Self {
        self.finish = finish;
        self
    }

    pub fn attribute(&self, name: &str) -> Option<&'static Attribute> {
        self.attributes.iter().find(|attribute| attribute.name == name)
    }

    pub fn child(&self, name: &str) -> Option<&'static Child> {
        self.children.iter().find(|child| child.name == name)
    }

    /// All names of attributes and blocks, for suggestions.
    pub fn names(&self) -> impl Iterator<Item = &'static str> {
        self.attributes.iter().map(|attribute| attribute.name).chain(self.children.iter().map(|child| child.name))
    }
}

/// Converts `kill_timeout` to `KillTimeout`.
pub fn go_name(name: &str) -> String {
    name.split('_')
        .map(|word| {
            let mut chars = word.chars();
            chars.next().map_or_else(String::new, |first| first.to_uppercase().chain(chars).collect())
        })
        .collect()
}
