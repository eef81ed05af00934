//! Charts that compare this daemon with corosync, as SVG.
//!
//! The values of one chart span orders of magnitude. So each pair of bars has its own linear scale
//! from zero, and each bar is labelled with its value.

use std::error::Error;

use plotters::{
    coord::Shift,
    prelude::*,
    style::text_anchor::{HPos, Pos, VPos},
};

pub(super) struct BarChart {
    pub(super) title: &'static str,
    pub(super) subtitle: &'static str,
    /// The label of each pair, and the values of this daemon and of corosync.
    pub(super) pairs: Vec<(&'static str, [f64; 2])>,
    /// Formats a value with its unit.
    pub(super) format: fn(f64) -> String,
}

type Area<'a> = DrawingArea<SVGBackend<'a>, Shift>;

impl BarChart {
    pub(super) fn svg(&self) -> String {
        let mut svg = String::new();
        let height = HEADER + PAIR * self.pairs.len() as u32 + 8;
        self.draw(&SVGBackend::with_string(&mut svg, (WIDTH, height)).into_drawing_area())
            .expect("drawing into a string does not fail");
        svg.replacen(
            '\n',
            &format!("\n<title>{}</title>\n{DARK_THEME}\n", self.title),
            1,
        )
    }

    fn draw(&self, area: &Area) -> Result<(), Box<dyn Error>> {
        area.fill(&WHITE)?;
        area.draw_text(self.title, &text(22, &TEXT, HPos::Left), (20, 26))?;
        area.draw_text(self.subtitle, &text(16, &MUTED, HPos::Left), (20, 50))?;
        for ((name, colour), x) in DAEMONS.into_iter().zip([490, 620]) {
            area.draw(&Rectangle::new([(x, 19), (x + 14, 33)], colour.filled()))?;
            area.draw_text(name, &text(17, &TEXT, HPos::Left), (x + 20, 26))?;
        }
        let panels = area
            .margin(HEADER, 8, 0, 0)
            .split_evenly((self.pairs.len(), 1));
        for (panel, (label, values)) in panels.iter().zip(&self.pairs) {
            let (left, right) = panel.split_horizontally(LABEL);
            left.draw_text(
                label,
                &text(17, &TEXT, HPos::Right),
                (LABEL as i32 - 12, PAIR as i32 / 2),
            )?;
            // The rest of the scale is room for the label of the longer bar.
            let end = values[0].max(values[1]) * 1.3;
            let mut chart = ChartBuilder::on(&right)
                .margin(6)
                .build_cartesian_2d(0.0..end, 0.0..2.0)?;
            for ((&value, (_, colour)), y) in values.iter().zip(DAEMONS).zip([1.5, 0.5]) {
                chart.draw_series([Rectangle::new(
                    [(0.0, y + 0.45), (value, y - 0.45)],
                    colour.filled(),
                )])?;
                let position = (value + end / 80.0, y);
                chart.draw_series([Text::new(
                    (self.format)(value),
                    position,
                    text(16, &TEXT, HPos::Left),
                )])?;
            }
        }
        Ok(area.present()?)
    }
}

fn text(size: u32, colour: &'static RGBColor, anchor: HPos) -> TextStyle<'static> {
    TextStyle::from(("sans-serif", size).into_font())
        .color(colour)
        .pos(Pos::new(anchor, VPos::Center))
}

/// Sizes in pixels.
const WIDTH: u32 = 720;
const HEADER: u32 = 68;
const PAIR: u32 = 56;
const LABEL: u32 = 120;

const DAEMONS: [(&str, RGBColor); 2] = [
    ("this daemon", RGBColor(0x2F, 0x81, 0xF7)),
    ("corosync", RGBColor(0x91, 0x98, 0xA1)),
];
const TEXT: RGBColor = RGBColor(0x1F, 0x23, 0x28);
const MUTED: RGBColor = RGBColor(0x59, 0x63, 0x6E);
/// Replaces the background, [`TEXT`] and [`MUTED`]. The background is opaque, so the chart is also
/// readable if the page's theme differs from the system's.
const DARK_THEME: &str = r##"<style>@media (prefers-color-scheme: dark) {
[fill="#FFFFFF"] { fill: #0D1117 } [fill="#1F2328"] { fill: #F0F6FC } [fill="#59636E"] { fill: #9198A1 }
}</style>"##;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_chart_has_its_labels_and_the_colours_that_the_dark_theme_replaces() {
        let format = |value| format!("{value} msg/s");
        let svg = BarChart {
            title: "Rate",
            subtitle: "",
            pairs: vec![("64 B", [90.0, 15.0])],
            format,
        }
        .svg();
        for text in [
            "<title>Rate</title>",
            "64 B",
            "90 msg/s",
            "15 msg/s",
            "corosync",
        ] {
            assert!(svg.contains(text), "{text}: {svg}");
        }
        for colour in ["#FFFFFF", "#1F2328", "#59636E"] {
            assert!(
                svg.contains(&format!(" fill=\"{colour}\"")),
                "{colour}: {svg}"
            );
        }
    }
}
