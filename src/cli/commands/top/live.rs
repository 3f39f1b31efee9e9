//! The live table of `quorate top` on a terminal.
//!
//! Invariants:
//! * the terminal gets its settings and its screen back, also after an error or a signal.

use std::io::{self, Read as _};
use std::time::Duration;

use anyhow::Context as _;
use nix::sys::termios::{LocalFlags, SetArg, Termios, tcgetattr, tcsetattr};
use quorate_tools::inspection::{Traffic, TrafficMeter};
use rustyline::DefaultEditor;
use tokio::sync::mpsc;

use super::frame;
use super::navigation::{Key, Navigation, Page, keys};
use crate::stop_signals::StopSignals;
use crate::terminal::output;

/// The terminal while it shows the table.
struct FullScreen {
    settings: Termios,
    /// Only asked for the size of the terminal.
    editor: DefaultEditor,
}

impl FullScreen {
    fn enter() -> anyhow::Result<FullScreen> {
        let screen = FullScreen { settings: tcgetattr(io::stdin())?, editor: DefaultEditor::new()? };
        let mut raw = screen.settings.clone();
        raw.local_flags.remove(LocalFlags::ECHO | LocalFlags::ICANON | LocalFlags::ISIG);
        tcsetattr(io::stdin(), SetArg::TCSANOW, &raw)?;

        // The alternate screen, without a cursor and without wrapping.
        output::print(b"\x1b[?1049h\x1b[?25l\x1b[?7l")?;
        Ok(screen)
    }

    fn draw(&mut self, traffic: &Traffic, page: &Page) -> anyhow::Result<()> {
        let (width, height) = self.editor.dimensions().unwrap_or((80, 24));
        Ok(output::print(frame::screen(traffic, page, (width.into(), height.into())).as_bytes())?)
    }
}

impl Drop for FullScreen {
    fn drop(&mut self) {
        // Both fail only if the terminal is gone.
        drop(output::print(b"\x1b[?7h\x1b[?25h\x1b[?1049l"));
        let _ = tcsetattr(io::stdin(), SetArg::TCSANOW, &self.settings);
    }
}

/// Shows the table until the user quits.
pub(super) async fn run(mut meter: TrafficMeter, interval: Duration, page: Page) -> anyhow::Result<()> {
    // A refusal is printed as an ordinary error, before the screen changes.
    let mut traffic = meter.sample(&page.below, interval).await?;
    let mut signals = StopSignals::listen()?;
    let mut screen = FullScreen::enter().context("cannot set up the terminal")?;
    let (mut navigation, mut pressed) = (Navigation::new(page), read_keys());

    loop {
        let below = navigation.page.below.clone();
        let mut sample = std::pin::pin!(next_sample(&mut meter, &below, interval));
        traffic = loop {
            screen.draw(&traffic, &navigation.page)?;
            let key = tokio::select! {
                sample = &mut sample => break sample,
                _ = signals.next() => Key::Quit,
                key = pressed.recv() => key.unwrap_or(Key::Quit),
            };
            if key == Key::Quit {
                return Ok(());
            }

            // Another node needs another sample. Every other page is made from the same one.
            navigation.on_key(key, &traffic.rows(&navigation.page.view));
            if navigation.page.below != below {
                break Traffic::default();
            }
        };
    }
}

/// Takes a sample. If no member replies, which happens in each election, it has only the reason.
async fn next_sample(meter: &mut TrafficMeter, below: &str, interval: Duration) -> Traffic {
    // The sleep keeps the interval even if the sample fails at once.
    let (sample, ()) = tokio::join!(meter.sample(below, interval), tokio::time::sleep(interval));
    sample.unwrap_or_else(|error| Traffic {
        silent: format!("{error:#}").lines().map(str::to_owned).collect(),
        ..Traffic::default()
    })
}

/// Reads keys on a thread that ends with the process.
fn read_keys() -> mpsc::Receiver<Key> {
    let (sender, receiver) = mpsc::channel(16);
    std::thread::spawn(move || {
        let mut bytes = [0; 64];
        while let Ok(count @ 1..) = io::stdin().read(&mut bytes) {
            if keys(&bytes[..count]).into_iter().any(|key| sender.blocking_send(key).is_err()) {
                return;
            }
        }
    });
    receiver
}
