//! `compose run`: the changes that turn a service into a single command.

use crate::sources::Place;
use crate::text::Text;
use crate::yaml::{Entry, Node, Value};
use crate::{merge, text};

/// Settings that replace those of a service.
#[derive(Clone, Default)]
pub struct OneOff {
    /// The id of the batch job that runs it.
    pub job: String,
    pub service: String,
    pub command: Vec<String>,
    pub entrypoint: Option<String>,
    pub user: Option<String>,
    pub work_dir: Option<String>,
    pub environment: Vec<(String, String)>,
    /// In the short forms of the file.
    pub volumes: Vec<String>,
    pub ports: Vec<String>,
    pub keeps_ports: bool,
    /// The container waits for the caller, which starts the command to get its input and output.
    pub is_attached: bool,
}

impl std::fmt::Debug for OneOff {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("OneOff").field("service", &self.service).finish_non_exhaustive()
    }
}

/// The keys that only make sense for the service itself.
const REMOVED: [&str; 10] =
    ["container_name", "healthcheck", "label_file", "labels", "post_start", "pre_stop", "restart", "scale", "tty", "x-pannier"];

impl OneOff {
    /// Changes the service in the merged files.
    pub(crate) fn apply(&self, root: &mut Node) {
        let Some(service) = root.get_mut("services").and_then(|services| services.get_mut(&self.service)) else { return };
        let place = service.place;
        for key in REMOVED.into_iter().chain((!self.keeps_ports).then_some("ports")) {
            service.remove(key);
        }
        if let Some(deploy) = service.get_mut("deploy") {
            for key in ["labels", "mode", "replicas", "restart_policy", "update_config"] {
                deploy.remove(key);
            }
        }
        let plain = |text: &String| Node::new(Value::Text(Text::plain(text)), place);
        let list = |texts: &[String]| (!texts.is_empty()).then(|| Node::new(Value::List(texts.iter().map(plain).collect()), place));
        let variable = |(name, value): &(String, String)| {
            (name.clone(), Node::new(Value::Text(Text::marked(value, name, text::is_secret_name(name))), place))
        };
        // As in Docker, another entrypoint does not get the arguments of the service's own.
        if self.entrypoint.is_some() {
            service.remove("command");
        }
        let settings = [
            ("command", list(&self.command)),
            ("entrypoint", self.entrypoint.as_ref().map(plain)),
            ("user", self.user.as_ref().map(plain)),
            ("working_dir", self.work_dir.as_ref().map(plain)),
            ("environment", Some(map(self.environment.iter().map(variable), place))),
            ("volumes", list(&self.volumes)),
            ("ports", list(&self.ports)),
        ];
        merge::services(service, map(settings.into_iter().filter_map(|(key, node)| Some((key.to_owned(), node?))), place));
    }
}

fn map(entries: impl Iterator<Item = (String, Node)>, place: Place) -> Node {
    Node::new(Value::Map(entries.map(|(key, node)| Entry { key, place, node }).collect()), place)
}
