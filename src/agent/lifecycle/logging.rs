//! Writes log lines to standard error, and to the clients of `/v1/agent/monitor`.

use std::collections::VecDeque;
use std::fmt::Write as _;
use std::io;
use std::sync::{Arc, Mutex};

use serde_json::{Map, Value};
use tokio::sync::broadcast;
use tracing::field::{Field, Visit};
use tracing::{Event, Level, Subscriber, span};
use tracing_subscriber::filter::LevelFilter;
use tracing_subscriber::layer::{Context, SubscriberExt as _};
use tracing_subscriber::registry::{LookupSpan, Scope};
use tracing_subscriber::util::SubscriberInitExt as _;
use tracing_subscriber::{EnvFilter, Layer, Registry, reload};

use crate::configuration::config::AgentConfig;
use pannier_api::handles::{LogLevel, LogLine};
use pannier_util::clock::Timestamp;
use pannier_util::log_file::LogWriter;
use pannier_util::sync::lock;

/// How many lines a slow client may lag behind before it misses some.
const MONITOR_CAPACITY: usize = 512;

/// Number of earlier lines that a new client gets.
const RECENT_LINES: usize = 300;

/// Lets clients subscribe to the log.
#[derive(Clone)]
pub struct LogLines {
    live: broadcast::Sender<LogLine>,
    recent: Arc<Mutex<VecDeque<LogLine>>>,
    filter: Arc<MonitorFilter>,
}

type FilterHandle = reload::Handle<EnvFilter, Registry>;

/// The filter for subscribers. It has the agent's own level, or a more detailed one if a subscriber asked for it.
struct MonitorFilter {
    handle: FilterHandle,
    wanted: Mutex<RequestedLevels>,
}

struct RequestedLevels {
    /// The agent's own level.
    own: String,
    watchers: Vec<LogLevel>,
}

impl MonitorFilter {
    fn change(&self, change: impl FnOnce(&mut RequestedLevels)) {
        let mut wanted = lock(&self.wanted);
        change(&mut wanted);
        let level = monitor_level(&wanted.own, wanted.watchers.iter().min().copied());
        // The level was already checked when the agent got it. Without the process's logger there is nothing to filter.
        if let Ok(filter) = filter(level) {
            let _ = self.handle.reload(filter);
        }
    }
}

/// The more detailed one of the agent's own level and the one that subscribers ask for. A filter with modules counts as `INFO`.
fn monitor_level(own: &str, asked: Option<LogLevel>) -> &str {
    let own_level = LogLevel::parse(own).unwrap_or(LogLevel::Info);
    match asked.filter(|asked| *asked < own_level) {
        Some(LogLevel::Trace) => "TRACE",
        Some(LogLevel::Debug) => "DEBUG",
        Some(LogLevel::Info) => "INFO",
        Some(LogLevel::Warn) => "WARN",
        Some(LogLevel::Error) | None => own,
    }
}

/// Keeps the log lines of a level enabled until it is dropped.
pub struct Watch {
    filter: Arc<MonitorFilter>,
    level: LogLevel,
}

impl Drop for Watch {
    fn drop(&mut self) {
        self.filter.change(|wanted| {
            if let Some(at) = wanted.watchers.iter().position(|level| *level == self.level) {
                wanted.watchers.swap_remove(at);
            }
        });
    }
}

impl LogLines {
    fn new(handle: FilterHandle, own: &str) -> Self {
        let filter = MonitorFilter { handle, wanted: Mutex::new(RequestedLevels { own: own.to_owned(), watchers: Vec::new() }) };
        Self { live: broadcast::channel(MONITOR_CAPACITY).0, recent: Arc::default(), filter: Arc::new(filter) }
    }

    /// Enables the log lines of this level, even if the agent itself writes fewer, until the returned value is dropped.
    pub fn watch(&self, level: LogLevel) -> Watch {
        self.filter.change(|wanted| wanted.watchers.push(level));
        Watch { filter: Arc::clone(&self.filter), level }
    }

    /// Returns the newest lines, and a channel for later ones.
    pub fn subscribe(&self) -> (Vec<LogLine>, broadcast::Receiver<LogLine>) {
        let recent = lock(&self.recent);
        (recent.iter().cloned().collect(), self.live.subscribe())
    }

    fn push(&self, line: LogLine) {
        let mut recent = lock(&self.recent);
        if recent.len() == RECENT_LINES {
            recent.pop_front();
        }
        recent.push_back(line.clone());
        // An error means that there are no subscribers.
        let _ = self.live.send(line);
    }
}

/// Installs the logger of the process. The level is one of Nomad's (`TRACE` ... `ERROR`) or a filter for `tracing`.
pub fn install(config: &AgentConfig) -> Result<(LogLines, LogLevelHandle), String> {
    let json = config.log_json;
    let new_filter = || Ok::<_, String>(reload::Layer::new(filter(&config.log_level)?));
    let (monitor_filter, handle) = new_filter()?;
    let lines = LogLines::new(handle, &config.log_level);
    let mut handles = Vec::new();
    let mut layers: Vec<Box<dyn Layer<Registry> + Send + Sync>> =
        vec![Monitor { lines: lines.clone() }.with_filter(monitor_filter).boxed()];
    let plain = tracing_subscriber::fmt::layer().with_writer(io::stderr).with_target(false);
    let to_stderr: Box<dyn Layer<Registry> + Send + Sync> =
        if json { plain.json().boxed() } else { plain.with_ansi(pannier_cli::Stream::Error.has_colour()).boxed() };
    let to_file = config.log_file().map(|settings| {
        let writer = LogWriter::open(&settings).map_err(|error| format!("log_file: {}: {error}", settings.path.display()))?;
        let plain = tracing_subscriber::fmt::layer().with_writer(Mutex::new(writer)).with_target(false).with_ansi(false);
        Ok::<Box<dyn Layer<Registry> + Send + Sync>, String>(if json { plain.json().boxed() } else { plain.boxed() })
    });
    for output in std::iter::once(to_stderr).chain(to_file.transpose()?) {
        let (filter, handle) = new_filter()?;
        layers.push(output.with_filter(filter).boxed());
        handles.push(handle);
    }
    tracing_subscriber::registry().with(layers).try_init().map_err(|error| format!("logging is already set up: {error}"))?;
    let monitor = Arc::clone(&lines.filter);
    Ok((lines, LogLevelHandle { outputs: handles, monitor }))
}

fn filter(level: &str) -> Result<EnvFilter, String> {
    // `EnvFilter` would take an unknown word for the name of the only module to log.
    if !level.contains('=') && level.parse::<LevelFilter>().is_err() {
        return Err(format!("invalid log level {level:?}: it is one of TRACE, DEBUG, INFO, WARN and ERROR"));
    }
    // `pannier::raft` is another spelling of the target `pannier_raft`.
    let own = level.to_ascii_lowercase().replace("pannier::", "pannier_");
    // Only errors and warnings of these libraries are useful.
    let directives = format!("{own},openraft=error,hyper=warn,h2=warn,tower_http=warn");
    EnvFilter::try_new(directives).map_err(|error| format!("invalid log level {level:?}: {error}"))
}

/// Changes the log level while the agent runs.
pub struct LogLevelHandle {
    outputs: Vec<FilterHandle>,
    monitor: Arc<MonitorFilter>,
}

impl LogLevelHandle {
    pub fn set(&self, level: &str) -> Result<(), String> {
        for output in &self.outputs {
            output.reload(filter(level)?).map_err(|error| error.to_string())?;
        }
        self.monitor.change(|wanted| level.clone_into(&mut wanted.own));
        Ok(())
    }
}

/// Formats log events for subscribers.
struct Monitor {
    lines: LogLines,
}

impl<S: Subscriber + for<'a> LookupSpan<'a>> Layer<S> for Monitor {
    fn on_new_span(&self, attributes: &span::Attributes<'_>, id: &span::Id, context: Context<'_, S>) {
        let mut fields = Fields::default();
        attributes.record(&mut fields);
        if let Some(span) = context.span(id) {
            span.extensions_mut().insert(fields);
        }
    }

    fn on_event(&self, event: &Event<'_>, context: Context<'_, S>) {
        let level = level_of(*event.metadata().level());
        let mut fields = Fields::default();
        for span in context.event_scope(event).into_iter().flat_map(Scope::from_root) {
            fields.others.extend(span.extensions().get::<Fields>().into_iter().flat_map(|own| own.others.clone()));
        }
        event.record(&mut fields);
        let time = Timestamp::now().rfc3339();
        let name = event.metadata().level().as_str();
        let mut text = format!("{time} [{name}] {}", fields.message);
        for (key, value) in &fields.others {
            let _ = write!(text, " {key}={value}");
        }
        let mut object = fields.others;
        object.insert("@level".to_owned(), name.to_ascii_lowercase().into());
        object.insert("@message".to_owned(), fields.message.into());
        object.insert("@module".to_owned(), event.metadata().target().into());
        object.insert("@timestamp".to_owned(), time.into());
        self.lines.push(LogLine { level, text, json: Value::Object(object).to_string() });
    }
}

#[derive(Default)]
struct Fields {
    message: String,
    others: Map<String, Value>,
}

impl Visit for Fields {
    fn record_debug(&mut self, field: &Field, value: &dyn std::fmt::Debug) {
        let text = format!("{value:?}");
        if field.name() == "message" {
            self.message = text;
        } else {
            self.others.insert(field.name().to_owned(), text.into());
        }
    }

    fn record_str(&mut self, field: &Field, value: &str) {
        self.others.insert(field.name().to_owned(), value.into());
    }
}

fn level_of(level: Level) -> LogLevel {
    match level {
        Level::TRACE => LogLevel::Trace,
        Level::DEBUG => LogLevel::Debug,
        Level::INFO => LogLevel::Info,
        Level::WARN => LogLevel::Warn,
        Level::ERROR => LogLevel::Error,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_crate_can_be_named_as_a_module_of_the_program() {
        assert!(filter("info,pannier::raft=debug").unwrap().to_string().contains("pannier_raft=debug"));
    }

    #[test]
    fn a_subscriber_gets_the_level_that_it_asks_for() {
        for (own, asked, expected) in [
            ("WARN", None, "WARN"),
            ("WARN", Some(LogLevel::Info), "INFO"),
            ("WARN", Some(LogLevel::Error), "WARN"),
            ("debug", Some(LogLevel::Info), "debug"),
            ("info,pannier::raft=debug", Some(LogLevel::Info), "info,pannier::raft=debug"),
            ("info,pannier::raft=debug", Some(LogLevel::Trace), "TRACE"),
        ] {
            assert_eq!(monitor_level(own, asked), expected, "{own} {asked:?}");
        }
    }
}
