//! Terminal handling for `top`.

use std::time::{Duration, Instant};

use ratatui::{
    Frame,
    crossterm::event::{self, Event, KeyCode, KeyModifiers},
    layout::{Constraint, Layout},
    style::Stylize as _,
    text::Line,
    widgets::{Paragraph, Row, Table},
};

use super::view::{self, View};
use crate::Failure;

/// Shows the next view after each interval, until the user quits. A failure, such as a daemon that restarts, is shown and
/// the next view is tried again.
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
    let view = match shown {
        Ok(view) => view,
        Err(failure) => {
            let text = format!("{}\n\nRetrying. Press q to quit.", failure.message);
            return frame.render_widget(Paragraph::new(text), frame.area());
        }
    };
    let (nodes, clients) = (view.nodes(), view.clients());
    let rows =
        |table: &view::Table| Constraint::Length(u16::try_from(table.rows.len() + 2).unwrap_or(u16::MAX));
    let head = Constraint::Length(u16::try_from(view.summary.len() + 1).unwrap_or(u16::MAX));
    let heights = [head, rows(&nodes), Constraint::Min(0), Constraint::Length(1)];
    let [head, middle, rest, foot] = Layout::vertical(heights).areas(frame.area());
    let summary: Vec<Line<'_>> = view.summary.iter().map(|line| Line::from(line.as_str())).collect();
    frame.render_widget(Paragraph::new(summary), head);
    frame.render_widget(widget(&nodes), middle);
    frame.render_widget(widget(&clients), rest);
    frame.render_widget(Line::from("q: quit").dim(), foot);
}

fn widget(table: &view::Table) -> Table<'_> {
    let widths =
        table.widths().into_iter().map(|width| Constraint::Length(u16::try_from(width).unwrap_or(u16::MAX)));
    let rows = table.rows.iter().map(|row| Row::new(row.iter().map(String::as_str)));
    let heading = Row::new(table.heading.iter().copied()).bold();
    Table::new(rows, widths).header(heading).column_spacing(2)
}
