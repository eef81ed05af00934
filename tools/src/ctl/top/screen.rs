//! Terminal handling for `top`.

use std::time::{Duration, Instant};

use ratatui::{
    Frame,
    crossterm::event::{self, Event, KeyCode, KeyModifiers},
    layout::{Constraint, Layout},
    style::Stylize as _,
    text::{Line, Span, Text},
};

use super::{
    super::style::{self, Tone},
    view::View,
};
use crate::Failure;

/// Shows the next view after each interval, until the user quits. A failure, such as a daemon that
/// restarts, is shown and the next view is tried again.
pub(super) fn run(
    interval: Duration,
    mut next: impl FnMut() -> Result<View, Failure>,
) -> Result<(), Failure> {
    // A failure on the first sample exits the tool before it takes over the terminal.
    let mut shown = Ok(next()?);
    let mut terminal = ratatui::try_init().inspect_err(|_| ratatui::restore())?;
    let ended = loop {
        if let Err(error) = terminal.draw(|frame| draw(frame, &shown)) {
            break Err(error.into());
        }
        match wait(interval) {
            Ok(Wait::Over) => shown = next(),
            Ok(Wait::Resized) => {}
            Ok(Wait::Ended) => break Ok(()),
            Err(error) => break Err(error.into()),
        }
    };
    ratatui::restore();
    ended
}

/// Why a wait has ended.
enum Wait {
    Over,
    Resized,
    Ended,
}

fn wait(interval: Duration) -> std::io::Result<Wait> {
    let until = Instant::now() + interval;
    while event::poll(until.saturating_duration_since(Instant::now()))? {
        match event::read()? {
            Event::Resize(..) => return Ok(Wait::Resized),
            Event::Key(key) => {
                let is_control = key.modifiers.contains(KeyModifiers::CONTROL);
                if matches!(key.code, KeyCode::Char('q') | KeyCode::Esc)
                    || is_control && key.code == KeyCode::Char('c')
                {
                    return Ok(Wait::Ended);
                }
            }
            _ => {}
        }
    }
    Ok(Wait::Over)
}

fn draw(frame: &mut Frame<'_>, shown: &Result<View, Failure>) {
    let [main, foot] =
        Layout::vertical([Constraint::Min(0), Constraint::Length(1)]).areas(frame.area());
    let width = main.width.into();
    let height = main.height.into();
    let text = match shown {
        Ok(view) => view.text(width, height).clipped(width),
        Err(failure) => style::Text(vec![vec![
            Tone::Bad.of(format_args!("{}; retrying", failure.message)),
        ]])
        .wrapped(width),
    };
    let span = |style::Span { text, tone }| match tone {
        Tone::Plain => Span::raw(text),
        Tone::Strong => text.bold(),
        Tone::Faint => text.dim(),
        Tone::Good => text.green(),
        Tone::Warning => text.yellow(),
        Tone::Bad => text.red().bold(),
    };
    let lines = text
        .0
        .into_iter()
        .map(|line| line.into_iter().map(span).collect::<Line<'_>>());
    frame.render_widget(lines.collect::<Text<'_>>(), main);
    frame.render_widget(Line::from("q: quit").dim(), foot);
}
