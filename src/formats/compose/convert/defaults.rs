//! `defaults` in the top-level `x-pannier`: whether the project behaves as in Docker, or as it did before pannier 0.17.

use super::Context;
use crate::field::Fields;
use crate::sources::Place;
use crate::{Defaults, Target};

/// The file wins over the cluster.
pub fn choose(extension: &Fields<'_>, target: &Target) -> Defaults {
    let implied = target.defaults.unwrap_or(Defaults::Docker);
    let Some(field) = extension.get("defaults") else { return implied };
    let written = field.choice(&[Defaults::Docker.name(), Defaults::Legacy.name()]).and_then(Defaults::from_name);
    written.unwrap_or(implied)
}

/// Names the setting in one warning, unless the file has it or it would change nothing.
pub fn warn_of_legacy(context: &Context<'_>, extension: &Fields<'_>) {
    if extension.get("defaults").is_some() || context.options.one_off.is_some() {
        return;
    }
    let differences: Vec<&str> = context.legacy_differences.borrow().iter().copied().collect();
    if differences.is_empty() {
        return;
    }
    let knows_cluster = context.options.target.is_of_cluster || context.options.confinement.is_some();
    let subject = if knows_cluster { "the project has" } else { "this command asks no cluster, so its output (not `compose up`) assumes" };
    let message = format!("{subject} the defaults of pannier before 0.17: {}", differences.join("; "));
    let help = "`defaults: docker` in the top-level `x-pannier` gives it Docker's behaviour; `defaults: legacy` ends this warning";
    context.sources.warn(Place { line: 0, column: 0, ..extension.parent.place }, message, help);
}

impl Context<'_> {
    /// Notes how the legacy defaults make the project differ from Docker. `difference` is a short clause.
    pub(super) fn note_legacy(&self, difference: &'static str) {
        if !self.defaults.is_docker() {
            self.legacy_differences.borrow_mut().insert(difference);
        }
    }
}
