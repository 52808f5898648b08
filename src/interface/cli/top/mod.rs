//! `top`: a live view of jobs and nodes, those with problems first, with the instances of a job, their output and the newest events.

mod events;
mod fetch;
mod screen;
mod trends;

use std::io::{self, Read as _, Write as _};
use std::time::Duration;

use clap::Args;
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;

use self::events::Events;
use self::fetch::{Data, View, fetch};
use self::screen::{Screen, Size};
use crate::allocations::terminal::{self, RawTerminal};
use crate::connection::{Connection, Session};
use crate::exit::{Exit, Outcome};
use crate::output::{print, print_bytes};
use crate::terminal::Stream;
use pannier_client::Client;
use pannier_util::task::OwnedTask;

/// The time between two updates. It is longer if the requests take long.
const REFRESH_INTERVAL: Duration = Duration::from_secs(1);
const CPU_SHARE_DIVISOR: u32 = 5;

/// Switch to the alternate screen without a cursor, and back.
const ENTER: &[u8] = b"\x1b[?1049h\x1b[?25l";
const LEAVE: &[u8] = b"\x1b[?25h\x1b[?1049l";

/// Show jobs and nodes continuously, those with problems first
#[derive(Args)]
#[command(after_help = "\
Keys: arrows or j and k select a line, Enter opens it: a job with its problems and instances, or the output of an instance.
Esc goes back, g e shows the newest events, g j the jobs, and q quits.
Sparklines show processor and memory during the last five minutes.
Without a terminal, the state is printed once.

Examples:
  pannier top
  pannier top -namespace '*'
  pannier top | head")]
pub struct TopArgs {
    #[command(flatten)]
    connection: Connection,
}

/// The result of fetching the data of a view.
struct Update {
    view: View,
    data: Result<Data, String>,
}

impl TopArgs {
    pub async fn run(self) -> Outcome {
        let Session { client, style } = self.connection.open()?;
        let mut screen = Screen::new(client.address().to_string(), style);
        let first = fetch(&client, &View::Overview, &mut Events::default()).await?;
        screen.show(Update { view: View::Overview, data: Ok(first) });
        if !(Stream::Output.is_terminal() && Stream::Input.is_terminal()) {
            screen.show_trends(trends::fetch(&client, &View::Overview).await);
            print(&screen.render(None).join("\n"))?;
            return Ok(Exit::Ok);
        }
        let _terminal = FullScreen::enter()?;
        let mut keys = read_keys();
        let (sender, mut updates) = mpsc::channel(1);
        let (view, views) = watch::channel(View::Overview);
        let (trend_sender, mut new_trends) = mpsc::channel(1);
        let _following_trends = OwnedTask::spawn(trends::follow(client.clone(), views.clone(), trend_sender));
        let _watching = OwnedTask::spawn(follow(client, views, sender));
        loop {
            let size = terminal::size()
                .map_or(Size { rows: 24, columns: 80 }, |(rows, columns)| Size { rows: rows.into(), columns: columns.into() });
            print_bytes(&frame(&screen.render(Some(size))))?;
            tokio::select! {
                Some(update) = updates.recv() => screen.show(update),
                Some(trends) = new_trends.recv() => screen.show_trends(trends),
                key = keys.recv() => match key.as_deref() {
                    None | Some(b"q" | b"Q" | b"\x03" | b"\x04") => break,
                    Some(pressed) => {
                        screen.press(pressed);
                        if *view.borrow() != *screen.view() {
                            view.send_replace(screen.view().clone());
                        }
                    }
                },
                // The size of the window may have changed.
                () = tokio::time::sleep(REFRESH_INTERVAL) => {}
            }
        }
        Ok(Exit::Ok)
    }
}

/// Overwrites the lines in place, which avoids flicker.
fn frame(lines: &[String]) -> Vec<u8> {
    let lines: Vec<String> = lines.iter().map(|line| format!("{line}\x1b[K")).collect();
    format!("\x1b[H{}\x1b[J", lines.join("\r\n")).into_bytes()
}

/// Requests the data of the current view again and again, and at once when the view changes.
async fn follow(client: Client, mut views: watch::Receiver<View>, sender: mpsc::Sender<Update>) {
    let mut events = Events::default();
    loop {
        let begun = Instant::now();
        let view = views.borrow_and_update().clone();
        if view != View::Events {
            // Reset the event index. Otherwise, reopening the view would fetch all events since it was closed.
            events = Events::default();
        }
        let data = tokio::select! {
            data = fetch(&client, &view, &mut events) => data.map_err(|error| error.to_string()),
            Ok(()) = views.changed() => continue,
        };
        if sender.send(Update { view, data }).await.is_err() {
            return;
        }
        let pause = REFRESH_INTERVAL.max(begun.elapsed() * CPU_SHARE_DIVISOR);
        // The next request follows after the pause, or as soon as the view changes.
        let _ = tokio::time::timeout(pause, views.changed()).await;
    }
}

/// Reads in a separate thread, because a read of standard input cannot be cancelled.
#[expect(clippy::disallowed_methods, reason = "it starts a thread for that")]
fn read_keys() -> mpsc::Receiver<Vec<u8>> {
    let (sender, keys) = mpsc::channel(16);
    std::thread::spawn(move || {
        let mut buffer = [0; 16];
        while let Ok(count) = io::stdin().read(&mut buffer) {
            if count == 0 || sender.blocking_send(buffer[..count].to_vec()).is_err() {
                return;
            }
        }
    });
    keys
}

/// Uses the whole terminal, and restores it when dropped.
struct FullScreen {
    _raw: RawTerminal,
}

impl FullScreen {
    fn enter() -> io::Result<Self> {
        let raw = RawTerminal::enter()?;
        print_bytes(ENTER)?;
        Ok(Self { _raw: raw })
    }
}

impl Drop for FullScreen {
    fn drop(&mut self) {
        // An error means that the terminal is gone.
        let _ = io::stdout().write_all(LEAVE).and_then(|()| io::stdout().flush());
    }
}
