//! A second notation for the blocks and attributes that Nomad's clients drop: HCL in one key of the nearest `meta`.
//!
//! It exists only in the API's JSON. [`expand`] turns it into fields before the model is built, so it is never stored, and no task sees it.
//! [`add`] writes it for clients, beside the fields.
//!
//! A client that keeps unknown fields sends both back, and may have removed a field on purpose. It also sends back `BlocksDigest`, which
//! marks the notation as a mere copy. A client that drops the fields drops that mark, too, and then the notation counts.

mod read;
#[cfg(test)]
mod tests;
mod write;

use serde_json::{Map, Value as Json};
use sha2::{Digest as _, Sha256};

pub use self::read::expand;
pub use self::write::add;
use super::schema::{Child, Shape};

/// The key in `meta`.
pub const KEY: &str = "pannier_blocks";

const DIGEST_FIELD: &str = "BlocksDigest";

type Object = Map<String, Json>;

fn digest(notation: &str) -> String {
    hex::encode(&Sha256::digest(notation)[..8])
}

/// Like Go's decoder, this accepts a name in any letter case. Null counts as missing.
fn field<'a>(object: &'a mut Object, name: &str) -> Option<&'a mut Json> {
    object.iter_mut().find(|(key, value)| key.eq_ignore_ascii_case(name) && !value.is_null()).map(|(_, value)| value)
}

fn set_field(object: &mut Object, name: &str, value: Json) {
    object.retain(|key, _| key == name || !key.eq_ignore_ascii_case(name));
    object.insert(name.to_owned(), value);
}

/// The blocks of one kind, each with the label that selects it in the notation. An empty label is not written.
fn blocks<'a>(parent: &'a mut Object, child: &Child) -> Vec<(String, &'a mut Object)> {
    // Nomad's clients send the default identity of a task apart from the others.
    let is_named =
        |name: &str| name.eq_ignore_ascii_case(child.field) || (child.name == "identity" && name.eq_ignore_ascii_case("Identity"));
    let labelled = |block: &'a mut Json| block.as_object_mut().map(|block| (label_of(child, block), block));
    let mut found = Vec::new();
    for (_, value) in parent.iter_mut().filter(|(name, _)| is_named(name)) {
        match (child.shape, value) {
            (Shape::Keyed, Json::Object(map)) => {
                found.extend(map.iter_mut().filter_map(|(label, block)| Some((label.clone(), block.as_object_mut()?))));
            }
            (_, Json::Array(list)) => found.extend(list.iter_mut().filter_map(labelled)),
            (_, block) => found.extend(labelled(block)),
        }
    }
    found
}

/// Some blocks have no label in a job file. Their position would select another block after a client has inserted one.
fn label_of(child: &Child, block: &mut Object) -> String {
    let name = match (child.shape, child.name) {
        (Shape::Labelled(name), _) => name,
        (Shape::Many, "service" | "identity") => "Name",
        (Shape::Many, "template") => "DestPath",
        _ => return String::new(),
    };
    match field(block, name).and_then(|label| label.as_str()).unwrap_or_default() {
        "default" if child.name == "identity" => String::new(),
        label => label.to_owned(),
    }
}

/// Such as `volume "data"`.
fn heading(child: &Child, label: &str) -> String {
    if label.is_empty() { child.name.to_owned() } else { format!("{} {}", child.name, to_hcl(&label.into())) }
}

/// JSON is also HCL, except for two escapes and the markers of templates.
fn to_hcl(value: &Json) -> String {
    let parts: Vec<String> = value.to_string().split(r"\\").map(|part| part.replace(r"\b", r"\u0008").replace(r"\f", r"\u000c")).collect();
    parts.join(r"\\").replace("${", "$${").replace("%{", "%%{")
}
