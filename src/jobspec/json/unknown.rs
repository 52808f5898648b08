//! Fields of JSON that nothing reads. They are tolerated, since clients are older or newer than we are, and named: most are slips.

use serde::de::DeserializeOwned;
use serde_ignored::Path;
use serde_json::Value as Json;

use super::passthrough::is_unset;
use super::types::ApiJob;
use crate::validate::Problem;
use pannier_config::reading::{self, CaseInsensitive, FieldNames, WrongField};
use pannier_util::suggest::did_you_mean;

/// More than these, and the value was made for something else.
const MAX_FIELDS: usize = 20;

/// The job in `value`, and a warning for each field that says something and is not read.
pub(super) fn read(value: &Json) -> Result<(ApiJob, Vec<Problem>), WrongField> {
    let (job, unread) = decode(value)?;
    let warning = |path: String| Problem::warning(format!("job.{path}"), "is not a field that pannier knows, and is ignored");
    Ok((job, unread.into_iter().map(warning).collect()))
}

/// What `value` says, and a sentence for each field that says something and is not read, except for the fields in `ignored`.
///
/// # Errors
/// The first field whose value has the wrong type.
pub fn read_noting<T: DeserializeOwned>(value: &Json, ignored: &[&str]) -> Result<(T, Vec<String>), WrongField> {
    let (read, unread) = decode(value)?;
    let mut names: &'static [&'static str] = &[];
    // It always fails: the names are all that is asked for.
    let _ = T::deserialize(FieldNames(&mut names));
    let sentence = |path: String| {
        let help = did_you_mean(&path, names.iter().copied()).map_or_else(String::new, |help| format!("; {help}"));
        format!("{path} is not a field of this request, and is ignored{help}")
    };
    Ok((read, unread.into_iter().filter(|path| !ignored.contains(&path.as_str())).map(sentence).collect()))
}

/// With the paths of fields that say something and are not read.
fn decode<T: DeserializeOwned>(value: &Json) -> Result<(T, Vec<String>), WrongField> {
    let mut found = Vec::new();
    let mut note = |path: Path<'_>| {
        let mut places = Vec::new();
        collect(&path, &mut places);
        found.push(places);
    };
    let read = reading::decode(serde_ignored::Deserializer::new(CaseInsensitive { value, is_weak: false }, &mut note))?;
    Ok((read, found.iter().filter_map(|places| path_to(value, places)).take(MAX_FIELDS).collect()))
}

enum PathSegment {
    Field(String),
    Item(usize),
}

fn collect(path: &Path<'_>, places: &mut Vec<PathSegment>) {
    match path {
        Path::Root => {}
        Path::Seq { parent, index } => {
            collect(parent, places);
            places.push(PathSegment::Item(*index));
        }
        Path::Map { parent, key } => {
            collect(parent, places);
            places.push(PathSegment::Field(key.clone()));
        }
        Path::Some { parent } | Path::NewtypeStruct { parent } | Path::NewtypeVariant { parent } => collect(parent, places),
    }
}

/// `None` where there is nothing to tell: Nomad's clients write every field that they know, mostly empty.
fn path_to(value: &Json, places: &[PathSegment]) -> Option<String> {
    let mut at = value;
    let mut path = String::new();
    for place in places {
        match place {
            PathSegment::Field(name) => {
                // Known names are given as they are read, which may be in another letter case.
                let members = at.as_object()?;
                at = members.get(name).or_else(|| Some(members.iter().find(|(other, _)| other.eq_ignore_ascii_case(name))?.1))?;
                if !path.is_empty() {
                    path.push('.');
                }
                path.push_str(name);
            }
            PathSegment::Item(index) => {
                at = at.get(index)?;
                path.push_str(&format!("[{index}]"));
            }
        }
    }
    (!is_unset(at)).then_some(path)
}
