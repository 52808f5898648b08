//! Matches paths with templates, and finds the route of a request.
//!
//! | variable | matches |
//! |---|---|
//! | `{name}` | one segment |
//! | `{*name}` | text that may contain slashes, such as a job's id |
//! | `{..}` | any text, or none |

use std::cmp::Reverse;
use std::sync::LazyLock;

use super::routes::{self, Route, Verb};

/// The routes of one template.
struct Template {
    text: &'static str,
    routes: Vec<&'static Route>,
}

/// The most specific templates first: those without variables, then the longest ones.
static TEMPLATES: LazyLock<Vec<Template>> = LazyLock::new(|| {
    let mut templates: Vec<Template> = Vec::new();
    for route in routes::all() {
        match templates.iter_mut().find(|template| template.text == route.template) {
            Some(template) => template.routes.push(route),
            None => templates.push(Template { text: route.template, routes: vec![route] }),
        }
    }
    templates.sort_by_key(|template| (template.text.contains('{'), Reverse(template.text.len())));
    templates
});

/// The routes of a path.
pub(crate) struct MatchedRoutes<'a> {
    pub routes: &'static [&'static Route],
    /// The values of the template's variables, not yet decoded.
    pub variables: Vec<&'a str>,
}

impl MatchedRoutes<'_> {
    pub fn route(&self, verb: Verb) -> Option<&'static Route> {
        self.routes.iter().copied().find(|route| route.verb == verb)
    }

    /// The methods for the header `Allow`.
    pub fn methods(&self) -> String {
        let names = [(Verb::Get, "GET, HEAD"), (Verb::Put, "PUT, POST"), (Verb::Delete, "DELETE")];
        names.iter().filter(|(verb, _)| self.route(*verb).is_some()).map(|(_, name)| *name).collect::<Vec<_>>().join(", ")
    }
}

/// `None` if there is no route with this path, for any method. A slash at the end is ignored.
pub(crate) fn find(path: &str) -> Option<MatchedRoutes<'_>> {
    let path = path.strip_suffix('/').unwrap_or(path);
    TEMPLATES.iter().find_map(|template| Some(MatchedRoutes { routes: &template.routes, variables: variables(template.text, path)? }))
}

/// Whether a path has the form of a template.
pub fn matches(template: &str, path: &str) -> bool {
    variables(template, path).is_some()
}

/// The values of the template's variables. They are taken from the right, so a variable gets the longest value that the later ones leave.
fn variables<'a>(template: &str, path: &'a str) -> Option<Vec<&'a str>> {
    let Some((prefix, rest)) = template.split_once('{') else { return (template == path).then(Vec::new) };
    let path = path.strip_prefix(prefix)?;
    let (mut names, suffix) = rest.rsplit_once('}')?;
    let mut path = path.strip_suffix(suffix)?;
    let mut values = Vec::new();
    while let Some((before, name)) = names.rsplit_once('{') {
        let (earlier_names, separator) = before.rsplit_once('}')?;
        let (earlier_values, value) = path.rsplit_once(separator)?;
        values.push(checked(name, value)?);
        (names, path) = (earlier_names, earlier_values);
    }
    values.push(checked(names, path)?);
    values.reverse();
    Some(values)
}

fn checked<'a>(name: &str, value: &'a str) -> Option<&'a str> {
    let fits = name == ".." || (!value.is_empty() && (name.starts_with('*') || !value.contains('/')));
    fits.then_some(value)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn found(path: &str) -> Option<(&'static str, Vec<&str>)> {
        let found = find(path)?;
        Some((found.routes[0].template, found.variables))
    }

    #[test]
    fn the_most_specific_template_wins() {
        assert_eq!(found("/v1/node/pools"), Some(("/v1/node/pools", vec![])));
        assert_eq!(found("/v1/node/n1"), Some(("/v1/node/{id}", vec!["n1"])));
        assert_eq!(found("/v1/deployment/fail/d1"), Some(("/v1/deployment/fail/{id}", vec!["d1"])));
        assert_eq!(found("/v1/job/a/b"), Some(("/v1/job/{*id}", vec!["a/b"])));
        assert_eq!(found("/v1/job/a/b/periodic/force"), Some(("/v1/job/{*id}/periodic/force", vec!["a/b"])));
        assert_eq!(found("/v1/job/plan"), Some(("/v1/job/{*id}", vec!["plan"])));
        assert_eq!(found("/v1/job/a/dispatch/payload"), Some(("/v1/job/{*id}/dispatch/payload", vec!["a"])));
        assert_eq!(found("/v1/job/a/b/versions/v1.2/tag"), Some(("/v1/job/{*id}/versions/{*name}/tag", vec!["a/b", "v1.2"])));
        assert_eq!(found("/v1/job/a/versions/versions/tag"), Some(("/v1/job/{*id}/versions/{*name}/tag", vec!["a", "versions"])));
        assert_eq!(found("/v1/node/pool/drain"), Some(("/v1/node/pool/{name}", vec!["drain"])));
        assert_eq!(found("/v1/service/a/b"), Some(("/v1/service/{name}/{id}", vec!["a", "b"])));
        assert_eq!(found("/v1/service/a/b/c"), None);
        assert_eq!(found("/v1/node/"), None);
        assert_eq!(found("/v1/node/n1/x"), None);
    }
}
