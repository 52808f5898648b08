//! `x-pannier.site_env`: variables of the environment whose values differ by site.

use pannier_model::{Task, TaskGroup, site};
use pannier_template::site_env::{self, DESTINATION};

use super::Group;
use crate::field::Fields;
use crate::hcl::{Block, Expression, is_identifier};

/// The names in `site_env` of a converted service.
pub fn site_env_names(group: &TaskGroup) -> Vec<&str> {
    let mut templates = group.tasks.iter().flat_map(|task| &task.templates);
    let Some(template) = templates.find(|template| *template.destination == *DESTINATION) else { return Vec::new() };
    site_env::names(&template.data).collect()
}

/// Those of [`site_env_names`] for which the service's own environment has no value.
pub fn required_site_env_names(group: &TaskGroup) -> Vec<&str> {
    let mut names = Vec::new();
    for task in &group.tasks {
        for template in task.templates.iter().filter(|template| *template.destination == *DESTINATION) {
            names.extend(site_env::required_names(&template.data, |name| task.env.contains_key(name)));
        }
    }
    names
}

/// Whether a change of its site's variable restarts the task, as with `site_env`.
pub fn restarts_for_site_variable(task: &Task) -> bool {
    let mut restarting =
        task.templates.iter().filter(|template| !template.once && !matches!(&*template.change_mode, "noop" | "signal" | "script"));
    restarting.any(|template| template.data.contains(site::OWN_VARIABLE))
}

/// Adds a template, so that a changed value restarts the service. Its values win over those of `environment`, the defaults.
pub fn convert(extension: &Fields<'_>, group: &mut Group<'_>) {
    let mut names = Vec::new();
    for field in extension.items("site_env") {
        let Some(name) = field.text() else { continue };
        if is_identifier(name) {
            names.push(name);
        } else {
            // The text may contain a secret, so the error does not quote it.
            field
                .error("`site_env` lists only names", "store the values with `pannier var put -merge nomad/sites/SITE/PROJECT NAME=VALUE`");
        }
    }
    if names.is_empty() {
        return;
    }
    let data = site_env::text(site::OWN_VARIABLE, names.into_iter());
    let mut template = Block::new("template").at(group.place);
    template.set("destination", DESTINATION);
    template.set("env", true);
    template.set("error_on_missing_key", true);
    template.set("data", Expression::document(&data));
    group.templates.insert(DESTINATION.to_owned(), template);
}
