//! Writes the notation for the fields of a job.

use serde_json::{Value as Json, json};

use super::{DIGEST_FIELD, KEY, Object, blocks, digest, field, heading, set_field, to_hcl};
use crate::decode::JOB;
use crate::decode::schema::{Kind, Stanza};
use pannier_util::go_duration;

/// Adds the notation to a job in the API's JSON. Returns whether the job needs one; if not, it is unchanged.
pub fn add(job: &mut Json) -> bool {
    let mut writer = Writer::default();
    if let Json::Object(job) = job {
        writer.body(&JOB, job, false);
    }
    writer.has_written
}

#[derive(Default)]
struct Writer {
    has_written: bool,
}

impl Writer {
    /// The lines that the enclosing block has to carry: none if this one has a `meta`. `is_own`: clients know nothing of this block.
    fn body(&mut self, stanza: &Stanza, object: &mut Object, is_own: bool) -> Vec<String> {
        let mut lines = Vec::new();
        for attribute in stanza.attributes.iter().filter(|attribute| is_own || stanza.own.contains(&attribute.name)) {
            // Only attributes inside of own blocks have `true` as their default.
            let value = field(object, &attribute.field()).filter(|value| is_own || value.as_bool() != Some(false));
            lines.extend(value.and_then(|value| literal(attribute.kind, value)).map(|text| format!("{} = {text}", attribute.name)));
        }
        for child in stanza.children {
            let is_own = is_own || stanza.own.contains(&child.name);
            // Blocks with the same label are selected in their order, so an empty one is written if another follows.
            let mut skipped = Vec::new();
            for (label, block) in blocks(object, child) {
                let inner = self.body(child.stanza, block, is_own);
                if inner.is_empty() && !is_own {
                    skipped.push(label);
                    continue;
                }
                let heading = heading(child, &label);
                lines.extend(skipped.extract_if(.., |other| *other == label).map(|_| format!("{heading} {{}}")));
                lines.push(format!("{heading} {{"));
                lines.extend(inner.iter().map(|line| format!("  {line}")));
                lines.push("}".to_owned());
            }
        }
        if lines.is_empty() || stanza.attribute("meta").is_none() {
            return lines;
        }
        let notation = lines.join("\n");
        set_field(object, DIGEST_FIELD, digest(&notation).into());
        match field(object, "Meta") {
            Some(Json::Object(meta)) => drop(meta.insert(KEY.to_owned(), notation.into())),
            _ => set_field(object, "Meta", json!({ KEY: notation })),
        }
        self.has_written = true;
        Vec::new()
    }
}

fn literal(kind: Kind, value: &Json) -> Option<String> {
    match (kind, value.as_u64()) {
        (Kind::OneOf(_), _) if value == "" => None,
        (Kind::Duration, Some(nanos)) => Some(format!("\"{}\"", go_duration::format(std::time::Duration::from_nanos(nanos)))),
        _ => Some(to_hcl(value)),
    }
}
