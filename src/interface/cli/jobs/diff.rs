//! Renders a job diff as an indented tree of added, removed and edited fields. Fields have their jobspec names.

use crate::style::{Paint, Style, printable};
pub use pannier_wire::types::diff::JobDiff;
use pannier_wire::types::diff::{FieldDiff, ObjectDiff, jobspec_name, readable};
use pannier_wire::types::status::DiffType;

/// Blocks whose keys are chosen by the job's author. These keys are shown unchanged.
const NAMED_BY_AUTHOR: [&str; 6] = ["Config", "Env", "GetterHeaders", "GetterOptions", "Header", "Volumes"];
const PORTS: [&str; 2] = ["Dynamic Port", "Static Port"];
const TASKS: &str = "Tasks";

/// Lines of the tree; `verbose` shows unchanged parts too.
pub fn render(diff: &JobDiff, style: Style, verbose: bool) -> String {
    render_below(&format!("Job: {:?}", diff.id), diff, style, verbose)
}

/// The same with another first line.
pub fn render_below(heading: &str, diff: &JobDiff, style: Style, verbose: bool) -> String {
    let mut tree = Tree { style, verbose, lines: Vec::new() };
    tree.line(0, &diff.r#type, heading);
    tree.fields(1, "", diff.fields.as_deref());
    tree.objects(1, "", diff.objects.as_deref());
    for group in diff.task_groups.iter().flatten() {
        if !tree.shows(&group.r#type) && group.updates.is_none() {
            continue;
        }
        let updates: Vec<String> = group.updates.iter().flatten().map(|(kind, count)| format!("{count} {kind}")).collect();
        let suffix = if updates.is_empty() { String::new() } else { format!(" ({})", updates.join(", ")) };
        tree.line(0, &group.r#type, &format!("Task Group: {:?}{suffix}", group.name));
        tree.fields(1, "", group.fields.as_deref());
        tree.objects(1, "", group.objects.as_deref());
        tree.objects(1, TASKS, group.tasks.as_deref());
    }
    tree.lines.join("\n")
}

fn format_value(name: &str, value: &str) -> String {
    format!("{:?}", readable(name, value))
}

struct Tree {
    style: Style,
    verbose: bool,
    lines: Vec<String>,
}

impl Tree {
    fn shows(&self, change: &DiffType) -> bool {
        self.verbose || *change != DiffType::None
    }

    fn line(&mut self, depth: usize, change: &DiffType, text: &str) {
        let (mark, paint) = match change {
            DiffType::Added => ("+  ", Paint::Good),
            DiffType::Deleted => ("-  ", Paint::Bad),
            DiffType::Edited => ("+/-", Paint::Waiting),
            _ => ("   ", Paint::Plain),
        };
        self.lines.push(format!("{} {}{}", self.style.paint(paint, mark), "  ".repeat(depth), printable(text)).trim_end().to_owned());
    }

    /// `block` is the API name of the block that contains the fields.
    fn fields(&mut self, depth: usize, block: &str, fields: Option<&[FieldDiff]>) {
        for field in fields.into_iter().flatten() {
            let is_label = PORTS.contains(&block) && field.name == "Label";
            if !self.shows(&field.r#type) || is_label {
                continue;
            }
            let values = match field.r#type {
                DiffType::Deleted => format_value(&field.name, &field.old),
                DiffType::Edited => format!("{} => {}", format_value(&field.name, &field.old), format_value(&field.name, &field.new)),
                _ => format_value(&field.name, &field.new),
            };
            let name = if PORTS.contains(&block) && field.name == "Value" { "static".to_owned() } else { name_in(block, &field.name) };
            self.line(depth, &field.r#type, &format!("{name}: {values}{}", notes(field.annotations.as_deref())));
        }
    }

    fn objects(&mut self, depth: usize, block: &str, objects: Option<&[ObjectDiff]>) {
        for object in objects.into_iter().flatten() {
            let annotated = object.annotations.as_ref().is_some_and(|notes| !notes.is_empty());
            if !self.shows(&object.r#type) && !annotated {
                continue;
            }
            let is_task = block == TASKS;
            let heading =
                if is_task { format!("Task: {:?}", object.name) } else { format!("{}{} {{", name_in(block, &object.name), label(object)) };
            self.line(depth, &object.r#type, &format!("{heading}{}", notes(object.annotations.as_deref())));
            let inner = if is_task { "" } else { object.name.as_str() };
            self.fields(depth + 1, inner, object.fields.as_deref());
            self.objects(depth + 1, inner, object.objects.as_deref());
            if !is_task {
                self.line(depth, &DiffType::None, "}");
            }
        }
    }
}

fn name_in(block: &str, name: &str) -> String {
    if NAMED_BY_AUTHOR.contains(&block) { name.to_owned() } else { jobspec_name(name) }
}

/// The quoted label of a port block, such as `"http"` in `port "http"`. Empty for other blocks.
fn label(object: &ObjectDiff) -> String {
    let label = object.fields.iter().flatten().find(|field| PORTS.contains(&object.name.as_str()) && field.name == "Label");
    label.map(|field| format!(" {:?}", if field.new.is_empty() { &field.old } else { &field.new })).unwrap_or_default()
}

fn notes(annotations: Option<&[String]>) -> String {
    match annotations {
        Some(notes) if !notes.is_empty() => format!(" ({})", notes.join(", ")),
        _ => String::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_tree_shows_changes_and_their_effects() {
        let diff: JobDiff = serde_json::from_value(serde_json::json!({
            "Type": "Edited", "ID": "web", "Objects": null,
            "Fields": [{"Type": "Edited", "Name": "Priority", "Old": "50", "New": "60"}, {"Type": "None", "Name": "Region", "New": "global"}],
            "TaskGroups": [{
                "Type": "Edited", "Name": "front", "Updates": {"create": 1, "in-place update": 2},
                "Fields": [{"Type": "Edited", "Name": "Count", "Old": "2", "New": "3", "Annotations": ["forces create"]}],
                "Tasks": [{"Type": "Edited", "Name": "server", "Annotations": ["forces in-place update"],
                           "Objects": [{"Type": "Added", "Name": "Env", "Fields": [{"Type": "Added", "Name": "A", "New": "1"}]}]}],
            }],
        }))
        .unwrap();
        let expected = "\
+/- Job: \"web\"
+/-   priority: \"50\" => \"60\"
+/- Task Group: \"front\" (1 create, 2 in-place update)
+/-   count: \"2\" => \"3\" (forces create)
+/-   Task: \"server\" (forces in-place update)
+       env {
+         A: \"1\"
        }";
        assert_eq!(render(&diff, Style::PLAIN, false), expected);
        assert!(render(&diff, Style::PLAIN, true).contains("region: \"global\""));
    }

    #[test]
    fn names_are_those_of_the_jobspec() {
        let names = [
            ("MemoryMaxMB", "memory_max"),
            ("CPU", "cpu"),
            ("TLSSkipVerify", "tls_skip_verify"),
            ("KillTimeout", "kill_timeout"),
            ("RestartPolicy", "restart"),
            ("Meta[MyKey]", "meta[MyKey]"),
        ];
        for (name, expected) in names {
            assert_eq!(jobspec_name(name), expected);
        }
        let diff: JobDiff = serde_json::from_value(serde_json::json!({"Type": "Added", "ID": "web", "Objects": [
            {"Type": "Added", "Name": "Network", "Objects": [{"Type": "Added", "Name": "Static Port", "Fields": [
                {"Type": "Added", "Name": "Label", "New": "http"}, {"Type": "Added", "Name": "Value", "New": "80"}]}]},
            {"Type": "Added", "Name": "Config", "Fields": [{"Type": "Added", "Name": "labels.MyLabel", "New": "1"}]},
        ]}))
        .unwrap();
        let text = render(&diff, Style::PLAIN, false);
        for part in ["network {", "port \"http\" {", "static: \"80\"", "config {", "labels.MyLabel: \"1\""] {
            assert!(text.contains(part), "{part:?} in\n{text}");
        }
        assert!(!text.contains("label: "), "{text}");
    }
}
