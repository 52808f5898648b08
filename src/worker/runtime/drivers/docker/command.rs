//! Combines the commands of image and task to the container's command line, like `docker run`.

use std::collections::BTreeMap;

use pannier_images::ImageConfig;

/// Docker's default, for images without a `PATH`.
const DEFAULT_PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

/// The parts of the command line that a task sets.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TaskCommand {
    pub entrypoint: Vec<String>,
    pub command: Option<String>,
    pub args: Vec<String>,
}

impl TaskCommand {
    /// The complete command line. Empty if neither the image nor the task sets one.
    ///
    /// `command` and `args` replace the image's command. An entrypoint in the task replaces the image's entrypoint and command.
    /// The entrypoint `[""]` means none.
    pub fn with_image(&self, image: &ImageConfig) -> Vec<String> {
        let own: Vec<String> = self.command.iter().chain(&self.args).cloned().collect();
        let entrypoint = if self.entrypoint.is_empty() { &image.entrypoint } else { &self.entrypoint };
        let entrypoint = if *entrypoint == [""] { &[][..] } else { entrypoint };
        let command = if own.is_empty() && (self.entrypoint.is_empty() || entrypoint.is_empty()) { &image.command } else { &own };
        entrypoint.iter().chain(command).cloned().collect()
    }
}

/// The image's environment, overridden by that of the task.
pub fn environment(image: &ImageConfig, task: &BTreeMap<String, String>, hostname: Option<&str>) -> BTreeMap<String, String> {
    let mut env = BTreeMap::from([("PATH".to_owned(), DEFAULT_PATH.to_owned())]);
    env.extend(hostname.map(|name| ("HOSTNAME".to_owned(), name.to_owned())));
    let pairs = image.env.iter().filter_map(|pair| pair.split_once('='));
    env.extend(pairs.map(|(name, value)| (name.to_owned(), value.to_owned())));
    env.extend(task.iter().map(|(name, value)| (name.clone(), value.clone())));
    env
}

#[cfg(test)]
mod tests {
    use super::*;

    fn words(text: &str) -> Vec<String> {
        text.split_whitespace().map(|word| word.replace("''", "")).collect()
    }

    #[test]
    fn the_tasks_words_go_before_the_images() {
        // The task's entrypoint, command and args; the image's entrypoint and command; the expected command line.
        for (entrypoint, command, args, image_entrypoint, image_command, expected) in [
            ("", "", "", "/init", "serve -p", "/init serve -p"),
            ("", "", "", "", "sh", "sh"),
            ("", "", "", "/init", "", "/init"),
            ("", "", "-v", "/init", "serve", "/init -v"),
            ("", "", "-v", "", "serve", "-v"),
            ("", "sh", "-c x", "/init", "serve", "/init sh -c x"),
            ("", "sh", "", "", "serve", "sh"),
            ("/bin/echo a", "", "", "/init", "serve", "/bin/echo a"),
            ("/bin/echo", "", "b", "/init", "serve", "/bin/echo b"),
            ("/bin/echo", "a", "b", "", "serve", "/bin/echo a b"),
            ("''", "sh", "-c x", "/init", "serve", "sh -c x"),
            ("''", "", "", "/init", "serve", "serve"),
            ("", "", "", "''", "serve", "serve"),
            ("", "", "", "", "", ""),
        ] {
            let command = Some(command.to_owned()).filter(|command| !command.is_empty());
            let task = TaskCommand { entrypoint: words(entrypoint), command, args: words(args) };
            let image = ImageConfig { entrypoint: words(image_entrypoint), command: words(image_command), ..ImageConfig::default() };
            assert_eq!(task.with_image(&image), words(expected), "{task:?} with {image:?}");
        }
    }

    #[test]
    fn the_tasks_variables_go_over_the_images() {
        let image = ImageConfig { env: vec!["A=image".into(), "B=image=1".into(), "odd".into()], ..ImageConfig::default() };
        let env = environment(&image, &[("A".to_owned(), "task".to_owned())].into(), Some("web"));
        let expected = [("A", "task"), ("B", "image=1"), ("HOSTNAME", "web"), ("PATH", DEFAULT_PATH)];
        assert_eq!(env, expected.map(|(name, value)| (name.to_owned(), value.to_owned())).into());
    }
}
