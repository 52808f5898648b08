//! Finds the route of a request.
//!
//! A variable matches one segment of the path; `{path}` matches all remaining ones. Job ids can contain slashes. So in the routes of a job,
//! the id is everything between `/v1/job/` and the rest of the template, and the longest template wins.

use std::cmp::Reverse;
use std::sync::LazyLock;

use super::routes::{self, Route, Verb};

const JOB_TEMPLATE: &str = "/v1/job/{id}";

/// The routes of one template.
struct Template {
    text: &'static str,
    routes: Vec<&'static Route>,
}

/// The most specific templates first.
static TEMPLATES: LazyLock<Vec<Template>> = LazyLock::new(|| {
    let mut templates: Vec<Template> = Vec::new();
    for route in routes::all() {
        match templates.iter_mut().find(|template| template.text == route.template) {
            Some(template) => template.routes.push(route),
            None => templates.push(Template { text: route.template, routes: vec![route] }),
        }
    }
    templates.sort_by_key(|template| {
        // A job's id can contain any text, so only the length of the template counts.
        let is_of_job = template.text.starts_with(JOB_TEMPLATE);
        let variables = if is_of_job { 1 } else { template.text.matches('{').count() };
        (variables, Reverse(template.text.len()))
    });
    templates
});

/// The routes of a path.
pub struct MatchedRoutes<'a> {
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
pub fn find(path: &str) -> Option<MatchedRoutes<'_>> {
    let path = path.strip_suffix('/').unwrap_or(path);
    TEMPLATES.iter().find_map(|template| {
        let variables = match template.text.strip_prefix(JOB_TEMPLATE) {
            Some(suffix) => of_job(suffix, path.strip_prefix("/v1/job/")?)?,
            None => variables(template.text, path)?,
        };
        Some(MatchedRoutes { routes: &template.routes, variables })
    })
}

/// The job's id, and the value of the variable in the rest of the template, if it has one.
fn of_job<'a>(suffix: &str, path: &'a str) -> Option<Vec<&'a str>> {
    let found = match suffix.split_once("{name}") {
        None => vec![path.strip_suffix(suffix)?],
        Some((before, after)) => {
            let (id, name) = path.strip_suffix(after)?.rsplit_once(before)?;
            vec![id, name]
        }
    };
    found.iter().all(|part| !part.is_empty()).then_some(found)
}

fn variables<'a>(template: &str, path: &'a str) -> Option<Vec<&'a str>> {
    if let Some(before) = template.strip_suffix("{path}") {
        return path.strip_prefix(before).filter(|rest| !rest.is_empty()).map(|rest| vec![rest]);
    }
    let mut found = Vec::new();
    let mut segments = path.split('/');
    for expected in template.split('/') {
        let segment = segments.next()?;
        if expected.starts_with('{') {
            found.push(Some(segment).filter(|segment| !segment.is_empty())?);
        } else if segment != expected {
            return None;
        }
    }
    segments.next().is_none().then_some(found)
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
        assert_eq!(found("/v1/job/a/b"), Some(("/v1/job/{id}", vec!["a/b"])));
        assert_eq!(found("/v1/job/a/b/periodic/force"), Some(("/v1/job/{id}/periodic/force", vec!["a/b"])));
        assert_eq!(found("/v1/job/plan"), Some(("/v1/job/{id}", vec!["plan"])));
        assert_eq!(found("/v1/job/a/dispatch/payload"), Some(("/v1/job/{id}/dispatch/payload", vec!["a"])));
        assert_eq!(found("/v1/job/a/b/versions/v1.2/tag"), Some(("/v1/job/{id}/versions/{name}/tag", vec!["a/b", "v1.2"])));
        assert_eq!(found("/v1/node/"), None);
        assert_eq!(found("/v1/node/n1/x"), None);
    }
}
