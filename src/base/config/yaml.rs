//! Reads YAML into a value type of the caller. This module handles the structure: documents, anchors, merge keys and the depth. The type
//! decides what scalars and repeated keys mean, because YAML 1.1 and 1.2 differ in that.

use std::collections::HashMap;

use saphyr_parser::{Event, Marker, Parser, ScalarStyle, StrInput};

/// A type that YAML is read into. An alias clones the value of its anchor. So clones must share their content, and the constructors must
/// limit its size: otherwise a small text can expand to a huge value.
///
/// Each constructor gets the position at which its value begins, and returns a message if it rejects the value.
pub trait FromYaml: Clone {
    /// How deeply collections may be nested.
    const MAX_DEPTH: usize;

    fn scalar(scalar: &Scalar<'_>, position: Position) -> Result<Self, String>;

    fn sequence(items: Vec<Self>, position: Position) -> Result<Self, String>;

    /// `pairs` are keys and values in the order of the text. `merged` are the values of the key `<<`.
    fn mapping(pairs: Vec<(Self, Self)>, merged: Vec<Self>, position: Position) -> Result<Self, String>;

    /// Applies a local tag: `reset` for `!reset`.
    fn tagged(self, _tag: &str) -> Result<Self, String> {
        Ok(self)
    }
}

pub struct Scalar<'a> {
    pub text: &'a str,
    /// It is written without quotes, and not as a block.
    pub is_plain: bool,
    /// A tag of the core schema: `str` for `!!str`.
    pub tag: Option<&'a str>,
}

/// Lines and columns count from 1.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Position {
    pub line: usize,
    pub column: usize,
}

impl Position {
    fn of(marker: &Marker) -> Self {
        Self { line: marker.line(), column: marker.col() + 1 }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("line {}, column {}: {problem}", position.line, position.column)]
pub struct YamlError {
    pub position: Position,
    pub problem: Problem,
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Problem {
    /// The parser's message. It may quote the text.
    #[error("{0}")]
    Syntax(String),
    #[error("an alias stands for what it is a part of")]
    RecursiveAlias,
    #[error("nested more than {0} levels deep")]
    TooDeep(usize),
    #[error("there is more than one document")]
    SecondDocument,
    /// A constructor of [`FromYaml`] has rejected the value.
    #[error("{0}")]
    Rejected(String),
}

/// Reads the first document and ignores the rest. `None` if there is no document.
///
/// # Errors
/// See [`Problem`].
pub fn first_document<V: FromYaml>(text: &str) -> Result<Option<V>, YamlError> {
    let mut reader = Reader::new(text);
    reader.find_document()?.map(|_| reader.next_value()).transpose()
}

/// Like [`first_document`], but rejects a second document.
///
/// # Errors
/// See [`Problem`].
pub fn only_document<V: FromYaml>(text: &str) -> Result<Option<V>, YamlError> {
    let mut reader = Reader::new(text);
    let document = reader.find_document()?.map(|_| reader.next_value()).transpose()?;
    reader.find_document()?.map_or(Ok(document), |position| Err(YamlError { position, problem: Problem::SecondDocument }))
}

struct Reader<'a, V> {
    events: Parser<'a, StrInput<'a>>,
    /// The values of anchors, by the parser's id.
    anchors: HashMap<usize, V>,
    depth: usize,
}

impl<'a, V: FromYaml> Reader<'a, V> {
    fn new(text: &'a str) -> Self {
        Self { events: Parser::new_from_str(text), anchors: HashMap::new(), depth: 0 }
    }

    fn next(&mut self) -> Result<(Event<'a>, Position), YamlError> {
        match self.events.next() {
            Some(Ok((event, span))) => Ok((event, Position::of(&span.start))),
            Some(Err(error)) => {
                Err(YamlError { position: Position::of(error.marker()), problem: Problem::Syntax(error.info().to_owned()) })
            }
            None => Ok((Event::StreamEnd, Position { line: 1, column: 1 })),
        }
    }

    /// Advances to the start of the next document.
    fn find_document(&mut self) -> Result<Option<Position>, YamlError> {
        loop {
            match self.next()? {
                (Event::StreamEnd, _) => return Ok(None),
                (Event::DocumentStart(_), position) => return Ok(Some(position)),
                _ => {}
            }
        }
    }

    fn next_value(&mut self) -> Result<V, YamlError> {
        let (event, position) = self.next()?;
        self.value(event, position)
    }

    fn value(&mut self, event: Event<'a>, position: Position) -> Result<V, YamlError> {
        let error = |problem| YamlError { position, problem };
        let local_tag = match &event {
            Event::Scalar(.., Some(tag)) | Event::SequenceStart(_, Some(tag)) | Event::MappingStart(_, Some(tag)) if tag.handle == "!" => {
                Some(tag.suffix.clone())
            }
            _ => None,
        };
        let (anchor, mut built) = match event {
            Event::Alias(anchor) => return self.anchors.get(&anchor).cloned().ok_or_else(|| error(Problem::RecursiveAlias)),
            Event::Scalar(text, style, anchor, tag) => {
                let tag = tag.as_deref().filter(|tag| tag.is_yaml_core_schema()).map(|tag| tag.suffix.as_str());
                (anchor, V::scalar(&Scalar { text: &text, is_plain: style == ScalarStyle::Plain, tag }, position))
            }
            Event::SequenceStart(..) | Event::MappingStart(..) if self.depth >= V::MAX_DEPTH => {
                return Err(error(Problem::TooDeep(V::MAX_DEPTH)));
            }
            Event::SequenceStart(anchor, _) => (anchor, V::sequence(self.items()?, position)),
            Event::MappingStart(anchor, _) => {
                let Mapping { pairs, merged } = self.mapping()?;
                (anchor, V::mapping(pairs, merged, position))
            }
            _ => return Err(error(Problem::Syntax("a value is missing".to_owned()))),
        };
        if let Some(tag) = local_tag {
            built = built.and_then(|value| value.tagged(&tag));
        }
        let value = built.map_err(|message| error(Problem::Rejected(message)))?;
        if anchor > 0 {
            self.anchors.insert(anchor, value.clone());
        }
        Ok(value)
    }

    fn items(&mut self) -> Result<Vec<V>, YamlError> {
        self.depth += 1;
        let mut items = Vec::new();
        loop {
            match self.next()? {
                (Event::SequenceEnd, _) => break,
                (event, position) => items.push(self.value(event, position)?),
            }
        }
        self.depth -= 1;
        Ok(items)
    }

    fn mapping(&mut self) -> Result<Mapping<V>, YamlError> {
        self.depth += 1;
        let mut mapping = Mapping { pairs: Vec::new(), merged: Vec::new() };
        loop {
            let (event, position) = self.next()?;
            if event == Event::MappingEnd {
                break;
            }
            let is_merge = matches!(&event, Event::Scalar(text, ScalarStyle::Plain, _, _) if text == "<<");
            let (key, value) = (self.value(event, position)?, self.next_value()?);
            if is_merge {
                mapping.merged.push(value);
            } else {
                mapping.pairs.push((key, value));
            }
        }
        self.depth -= 1;
        Ok(mapping)
    }
}

/// The arguments of [`FromYaml::mapping`].
struct Mapping<V> {
    pairs: Vec<(V, V)>,
    merged: Vec<V>,
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each value as text, with its position.
    #[derive(Clone, Debug)]
    struct Located(String);

    fn located(text: &str, position: Position) -> Result<Located, String> {
        Ok(Located(format!("{text}@{}:{}", position.line, position.column)))
    }

    impl FromYaml for Located {
        const MAX_DEPTH: usize = 2;

        fn scalar(scalar: &Scalar<'_>, position: Position) -> Result<Self, String> {
            if scalar.text == "bad" { Err("it is bad".to_owned()) } else { located(scalar.text, position) }
        }

        fn sequence(items: Vec<Self>, position: Position) -> Result<Self, String> {
            located(&format!("[{}]", items.into_iter().map(|item| item.0).collect::<Vec<_>>().join(" ")), position)
        }

        fn mapping(pairs: Vec<(Self, Self)>, merged: Vec<Self>, _: Position) -> Result<Self, String> {
            let pairs = pairs.into_iter().map(|(key, value)| format!("{}={}", key.0, value.0));
            Ok(Self(pairs.chain(merged.into_iter().map(|value| format!("<<{}", value.0))).collect::<Vec<_>>().join(" ")))
        }
    }

    #[test]
    fn values_get_their_positions() {
        let value: Located = only_document("ä: [x, y]\n<<: z\nb: c").unwrap().unwrap();
        assert_eq!(value.0, "ä@1:1=[x@1:5 y@1:8]@1:4 b@3:1=c@3:4 <<z@2:5");
    }

    #[test]
    fn errors_have_positions() {
        for (text, expected) in [
            ("a:\n  b: bad", "line 2, column 6: it is bad"),
            ("[[], [[]]]", "line 1, column 7: nested more than 2 levels deep"),
            ("&a [*a]", "line 1, column 5: an alias stands for what it is a part of"),
            ("a\n--- b", "line 2, column 1: there is more than one document"),
        ] {
            assert_eq!(only_document::<Located>(text).unwrap_err().to_string(), expected);
        }
        assert_eq!(first_document::<Located>("a\n--- bad").unwrap().unwrap().0, "a@1:1");
    }
}
