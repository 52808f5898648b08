//! Reads the steps of an upgrade from the manual's page `changelog`, which is the only place of their text.
//!
//! A step is an item of a list. It belongs to the last heading `### From 0.N`, and to the last line such as `Before the upgrade:`. A label
//! such as `**Compose:**` limits it to the clusters that use this feature.

use std::collections::BTreeSet;

use serde::Serialize;

use super::features::Feature;
use pannier_util::version::Release;

/// When a step must be taken.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Phase {
    Before,
    During,
    After,
}

impl Phase {
    const ALL: [Self; 3] = [Self::Before, Self::During, Self::After];

    pub fn heading(self) -> &'static str {
        match self {
            Self::Before => "Before the upgrade:",
            Self::During => "During the upgrade:",
            Self::After => "After the upgrade:",
        }
    }
}

#[derive(Debug)]
pub struct Step {
    /// The latest release that needs the step.
    pub release: Release,
    pub phase: Phase,
    /// `None` if the step can concern any cluster.
    pub feature: Option<Feature>,
    /// Plain text in one line.
    pub text: String,
    /// The jobs or other objects of the cluster that it concerns, if they are known.
    pub affected: Vec<String>,
}

impl Step {
    fn new(release: Release, phase: Phase, item: &str) -> Self {
        let labelled = item.strip_prefix("**").and_then(|rest| rest.split_once(":** "));
        let feature = labelled.and_then(|(label, _)| Feature::of_label(label));
        Self { release, phase, feature, text: plain_text(item), affected: Vec::new() }
    }
}

/// The steps for a cluster whose oldest member runs `oldest`, in the order in which they are taken.
pub fn since(oldest: Release) -> Vec<Step> {
    let mut steps = parse(&page());
    steps.retain(|step| step.release >= oldest);
    steps.sort_by_key(|step| (step.phase, step.release));
    steps
}

/// The features on which some of these steps depend.
pub fn features(steps: &[Step]) -> BTreeSet<Feature> {
    steps.iter().filter_map(|step| step.feature).collect()
}

fn page() -> String {
    pannier_manual::find("changelog").map(pannier_manual::Page::text).expect("the manual has the page `changelog`")
}

fn parse(page: &str) -> Vec<Step> {
    let mut steps = Vec::new();
    let mut release = None;
    let mut phase = None;
    // The further lines of an item are indented.
    let unwrapped = page.replace("\n  ", " ");
    for line in unwrapped.lines() {
        if line.starts_with('#') {
            release = line.strip_prefix("### From ").and_then(Release::parse);
            phase = None;
        } else if let Some(named) = Phase::ALL.into_iter().find(|named| named.heading() == line) {
            phase = Some(named);
        } else if let Some(item) = line.strip_prefix("- ")
            && let Some(release) = release
            && let Some(phase) = phase
        {
            steps.push(Step::new(release, phase, item));
        }
    }
    steps
}

/// Removes emphasis and links. The commands that show the linked pages follow the text.
fn plain_text(markdown: &str) -> String {
    let mut text = markdown.replace("**", "");
    while let Some((before, rest)) = text.split_once("](")
        && let Some((start, label)) = before.rsplit_once('[')
        && let Some((target, end)) = rest.split_once(')')
    {
        let page = target.split_once(".md").map_or("changelog", |(page, _)| page);
        text = format!("{start}{label}{end} See `pannier docs {page}`.");
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_item_of_the_page_is_a_step_with_a_known_label() {
        let page = page();
        let (_, lists) = page.split_once("\n## Steps by version\n").unwrap();
        let steps = parse(&page);
        assert_eq!(steps.len(), lists.matches("\n- ").count());
        assert_eq!(steps.iter().filter(|step| step.feature.is_some()).count(), lists.matches("\n- **").count());
        assert!(!lists.contains("\n|"), "the dry run does not print tables");
    }

    #[test]
    fn the_page_has_steps_only_for_released_versions() {
        let releases: BTreeSet<u32> = parse(&page()).iter().map(|step| step.release.0).collect();
        assert_eq!(releases, BTreeSet::from([1, 3, 8, 16, 17, 18]));
    }

    #[test]
    fn a_cluster_needs_the_steps_of_its_release_and_of_later_ones() {
        let releases: BTreeSet<u32> = since(Release(16)).iter().map(|step| step.release.0).collect();
        assert_eq!(releases, BTreeSet::from([16, 17, 18]));
        assert!(since(Release::current()).is_empty());
    }

    #[test]
    fn a_wrapped_item_becomes_one_line_of_plain_text() {
        let steps = parse("### From 0.8\n\nAfter the upgrade:\n\n- **Git:** Set `a: [b]` for\n  [previews](gitops.md#previews) **now**.\n");
        assert_eq!(steps[0].text, "Git: Set `a: [b]` for previews now. See `pannier docs gitops`.");
        assert_eq!(steps[0].feature, Some(Feature::GitSource));
        assert_eq!(steps[0].phase, Phase::After);
    }
}
