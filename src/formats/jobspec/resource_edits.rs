//! Changes numbers in the `resources` blocks of a job file, and shows the result as a unified diff.

use std::fmt::Write as _;
use std::ops::Range;

use hcl_edit::Span as _;
use hcl_edit::structure::{Block, Body};

use crate::syntax;
use pannier_config::diagnostic::Source;

/// Unchanged lines around a change.
const CONTEXT: usize = 3;

/// New values for one task.
#[derive(Clone, Debug)]
pub struct ResourceChange<'a> {
    pub group: &'a str,
    pub task: &'a str,
    /// By the name of the attribute.
    pub values: Vec<(&'static str, u64)>,
}

/// Replaces a part of one line, or inserts whole lines at the start of one.
struct Edit {
    range: Range<usize>,
    text: String,
}

/// Returns the diff, and the positions in `changes` of those that it lacks: a value is an expression, a block is on one line or is
/// generated, or the text is no HCL.
pub fn diff(source: &str, file: &str, changes: &[ResourceChange<'_>]) -> (String, Vec<usize>) {
    let body = syntax::parse(&Source::new(file, source)).unwrap_or_default();
    let (mut edits, mut left_out) = (Vec::new(), Vec::new());
    for (position, change) in changes.iter().enumerate() {
        match edits_of(source, &body, change) {
            Some(found) => edits.extend(found),
            None => left_out.push(position),
        }
    }
    (unified(file, &marked_lines(source, &edits)), left_out)
}

fn edits_of(source: &str, body: &Body, change: &ResourceChange<'_>) -> Option<Vec<Edit>> {
    let job = body.get_blocks("job").next()?;
    // A task outside of any group has a group of its own name.
    let task = labelled(labelled(job, "group", change.group).unwrap_or(job), "task", change.task)?;
    let Some(resources) = task.body.get_blocks("resources").next() else {
        let is_generated = labelled(task, "dynamic", "resources").is_some();
        let (at, indent) = closing_line(source, task).filter(|_| !is_generated)?;
        let lines: String = change.values.iter().map(|(name, value)| format!("{indent}    {name} = {value}\n")).collect();
        return Some(vec![Edit { range: at..at, text: format!("{indent}  resources {{\n{lines}{indent}  }}\n") }]);
    };
    let edit = |(name, value): &(&str, u64)| match resources.body.get_attribute(name) {
        Some(attribute) => Some(Edit { range: attribute.value.span().filter(|_| attribute.value.is_number())?, text: value.to_string() }),
        None => closing_line(source, resources).map(|(at, indent)| Edit { range: at..at, text: format!("{indent}  {name} = {value}\n") }),
    };
    change.values.iter().map(edit).collect()
}

fn labelled<'a>(parent: &'a Block, kind: &str, label: &str) -> Option<&'a Block> {
    parent.body.blocks().find(|block| block.has_ident(kind) && block.labels.first().is_some_and(|first| first.as_str() == label))
}

/// The start and the indentation of the line with a block's closing brace. `None` if something else precedes the brace.
fn closing_line<'a>(source: &'a str, block: &Block) -> Option<(usize, &'a str)> {
    let before = source.get(..block.span()?.end)?.strip_suffix('}')?;
    let start = before.rfind('\n')? + 1;
    before[start..].trim().is_empty().then(|| (start, &before[start..]))
}

/// All lines of both versions, each with ` `, `-` or `+`.
fn marked_lines(source: &str, edits: &[Edit]) -> Vec<(char, String)> {
    let (mut lines, mut start) = (Vec::<(char, String)>::new(), 0);
    for line in source.split_inclusive('\n') {
        for edit in edits.iter().filter(|edit| edit.range == (start..start)) {
            lines.extend(edit.text.split_inclusive('\n').map(|added| ('+', added.to_owned())));
        }
        let (mut changed, mut copied, end) = (String::new(), start, start + line.len());
        let replacing = edits.iter().filter(|edit| !edit.range.is_empty() && edit.range.end <= end);
        while let Some(edit) = replacing.clone().filter(|edit| edit.range.start >= copied).min_by_key(|edit| edit.range.start) {
            changed.extend([source.get(copied..edit.range.start).unwrap_or_default(), edit.text.as_str()]);
            copied = edit.range.end;
        }
        if copied == start {
            lines.push((' ', line.to_owned()));
        } else {
            // In a run of changed lines, the removed ones come first.
            let position = lines.iter().rposition(|(mark, _)| *mark != '+').map_or(0, |before| before + 1);
            lines.insert(position, ('-', line.to_owned()));
            lines.push(('+', changed + source.get(copied..end).unwrap_or_default()));
        }
        start = end;
    }
    lines
}

fn unified(file: &str, lines: &[(char, String)]) -> String {
    let is_shown = |at: usize| lines[at.saturating_sub(CONTEXT)..lines.len().min(at + CONTEXT + 1)].iter().any(|(mark, _)| *mark != ' ');
    let (mut text, mut next) = (String::new(), 0);
    while let Some(start) = (next..lines.len()).find(|at| is_shown(*at)) {
        next = (start..lines.len()).find(|at| !is_shown(*at)).unwrap_or(lines.len());
        let side = |other: char| {
            let count = |part: &[(char, String)]| part.iter().filter(|(mark, _)| *mark != other).count();
            format!("{},{}", count(&lines[..start]) + 1, count(&lines[start..next]))
        };
        let _ = writeln!(text, "@@ -{} +{} @@", side('+'), side('-'));
        for (mark, line) in &lines[start..next] {
            let _ = write!(text, "{mark}{line}{}", if line.ends_with('\n') { "" } else { "\n\\ No newline at end of file\n" });
        }
    }
    if text.is_empty() { text } else { format!("--- {file}\n+++ {file}\n{text}") }
}

#[cfg(test)]
mod tests {
    use super::*;

    const JOB: &str = r#"job "shop" {
  group "web" {
    task "server" {
      resources {
        cpu = 500 # generous
      }
    }
    task "variable" {
      resources {
        cpu = var.cpu
      }
    }
    task "one-line" {
      resources { cpu = 5 }
    }
  }
  task "alone" {
    driver = "exec"
  }
}"#;

    fn change<'a>(group: &'a str, task: &'a str) -> ResourceChange<'a> {
        ResourceChange { group, task, values: vec![("cpu", 120), ("memory", 64)] }
    }

    #[test]
    fn numbers_are_replaced_or_added_and_the_rest_is_reported() {
        let changes = [
            change("web", "server"),
            change("web", "variable"),
            change("web", "one-line"),
            change("alone", "alone"),
            change("web", "gone"),
        ];
        let expected = r#"--- f
+++ f
@@ -2,7 +2,8 @@
   group "web" {
     task "server" {
       resources {
-        cpu = 500 # generous
+        cpu = 120 # generous
+        memory = 64
       }
     }
     task "variable" {
@@ -16,5 +17,9 @@
   }
   task "alone" {
     driver = "exec"
+    resources {
+      cpu = 120
+      memory = 64
+    }
   }
 }
\ No newline at end of file
"#;
        assert_eq!(diff(JOB, "f", &changes), (expected.to_owned(), vec![1, 2, 4]));
        assert_eq!(diff("{\"Job\": {}}", "f", &changes[..1]), (String::new(), vec![0]));
    }
}
