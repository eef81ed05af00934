//! Pictures of figures: curves with a logarithmic scale, as SVG.
//!
//! A picture has its own background and colours for light and dark pages. Each daemon has a colour and a shape, so the
//! curves also differ without colours.

use crate::{Flavour, figures::rounded};

/// A picture. All texts are plain: without `&` and `<`.
#[derive(Clone, Debug)]
pub struct Chart {
    /// What the picture shows. Programs that read pages aloud read it, too.
    pub title: &'static str,
    /// What the places from left to right are, with the unit.
    pub across: &'static str,
    /// What the scale is, with the unit.
    pub up: &'static str,
    /// The names of the places.
    pub places: Vec<String>,
    /// The curves; at most four.
    pub curves: Vec<Curve>,
}

/// One daemon's figures in one situation.
#[derive(Clone, Debug)]
pub struct Curve {
    /// The text of the legend.
    pub name: String,
    /// The daemon.
    pub flavour: Flavour,
    /// Tells a daemon's second situation from the first one.
    pub is_dashed: bool,
    /// One value for each place.
    pub values: Vec<f64>,
}

impl Chart {
    /// The content of an SVG file.
    #[must_use]
    pub fn svg(&self) -> String {
        let Self { title, across, up, places, curves } = self;
        let values = || curves.iter().flat_map(|curve| &curve.values).map(|value| value.max(LEAST));
        let marks = marks(values().fold(f64::INFINITY, f64::min), values().fold(LEAST, f64::max));
        let (lowest, highest) = (marks[0], marks[marks.len() - 1]);
        let x = |place: usize| LEFT + (place as f64 + 0.5) * (RIGHT - LEFT) / places.len() as f64;
        let y =
            |value: f64| BOTTOM - (value.max(LEAST) / lowest).ln() / (highest / lowest).ln() * (BOTTOM - TOP);

        let mut svg = format!(
            "<svg xmlns=\"http://www.w3.org/2000/svg\" viewBox=\"0 0 {WIDTH} {HEIGHT}\" role=\"img\" \
             aria-labelledby=\"title\">\n<title id=\"title\">{title}</title>\n<style>\n{STYLE}</style>\n\
             <rect class=\"page\" width=\"{WIDTH}\" height=\"{HEIGHT}\"/>\n"
        );
        svg += &text("title", MARGIN, 28.0, title);
        for (index, curve) in curves.iter().enumerate() {
            let (left, middle) = (MARGIN + 350.0 * (index % 2) as f64, 52.0 + 22.0 * (index / 2) as f64);
            svg += &curve.line(&[(left, middle), (left + 40.0, middle)]);
            svg += &curve.point((left + 20.0, middle));
            svg += &text("name", left + 50.0, middle + 5.0, &curve.name);
        }
        svg += &text("name", MARGIN, TOP - 14.0, up);
        for &mark in &marks {
            let height = y(mark);
            svg += &format!("<path class=\"grid\" d=\"M{LEFT:.1} {height:.1}H{RIGHT:.1}\"/>\n");
            svg += &text("mark", LEFT - 8.0, height + 5.0, &grouped(&mark.to_string()));
        }
        for (place, name) in places.iter().enumerate() {
            svg += &text("place", x(place), BOTTOM + 22.0, name);
        }
        svg += &text("place", (LEFT + RIGHT) / 2.0, BOTTOM + 46.0, across);
        for curve in curves {
            let points = curve.values.iter().enumerate().map(|(place, &value)| (x(place), y(value)));
            let points: Vec<_> = points.collect();
            svg += &curve.line(&points);
            points.into_iter().for_each(|point| svg += &curve.point(point));
        }
        svg + "</svg>\n"
    }
}

impl Curve {
    fn class(&self) -> &'static str {
        match self.flavour {
            Flavour::Ours => "ours",
            Flavour::Debian => "theirs",
        }
    }

    fn line(&self, points: &[(f64, f64)]) -> String {
        let points: Vec<_> = points.iter().map(|(x, y)| format!("{x:.1},{y:.1}")).collect();
        let (class, dashed) = (self.class(), if self.is_dashed { " dashed" } else { "" });
        format!("<polyline class=\"{class}{dashed}\" points=\"{}\"/>\n", points.join(" "))
    }

    fn point(&self, (x, y): (f64, f64)) -> String {
        match self.flavour {
            Flavour::Ours => format!("<circle class=\"ours\" cx=\"{x:.1}\" cy=\"{y:.1}\" r=\"4\"/>\n"),
            Flavour::Debian => {
                let (x, y) = (x - 4.0, y - 4.0);
                format!("<rect class=\"theirs\" x=\"{x:.1}\" y=\"{y:.1}\" width=\"8\" height=\"8\"/>\n")
            }
        }
    }
}

/// A figure for people: three digits at least, and commas between thousands.
#[must_use]
pub fn readable(value: f64) -> String {
    grouped(&rounded(value))
}

fn text(class: &str, x: f64, y: f64, text: &str) -> String {
    format!("<text class=\"{class}\" x=\"{x:.1}\" y=\"{y:.1}\">{text}</text>\n")
}

/// The marks of a logarithmic scale, from the last one that is not above `min` to the first one that is not below `max`.
fn marks(min: f64, max: f64) -> Vec<f64> {
    let steps: &[f64] = if max / min > 300.0 { &[1.0] } else { &[1.0, 2.0, 5.0] };
    let decades = min.log10().floor() as i32..=max.log10().ceil() as i32;
    let all: Vec<f64> =
        decades.flat_map(|decade| steps.iter().map(move |step| step * 10_f64.powi(decade))).collect();
    let first = all.iter().rposition(|&mark| mark <= min).unwrap_or(0);
    let last = all.iter().position(|&mark| mark >= max).unwrap_or(all.len() - 1);
    // A scale has two ends, also for one value.
    all[first..=last.max(first + 1)].to_vec()
}

/// Puts commas between the thousands of a number that is not negative.
pub(super) fn grouped(number: &str) -> String {
    let (whole, part) = number.split_at(number.find('.').unwrap_or(number.len()));
    let mut grouped = String::new();
    for (place, digit) in (0..whole.len()).rev().zip(whole.chars()) {
        grouped.push(digit);
        if place > 0 && place % 3 == 0 {
            grouped.push(',');
        }
    }
    grouped + part
}

/// A logarithmic scale has no zero. Smaller values are drawn here.
const LEAST: f64 = 0.01;

const WIDTH: f64 = 720.0;
const HEIGHT: f64 = 430.0;
const MARGIN: f64 = 20.0;
/// The edges of the area with the curves. `LEFT` leaves room for "1,000,000".
const LEFT: f64 = 100.0;
const RIGHT: f64 = 700.0;
const TOP: f64 = 130.0;
const BOTTOM: f64 = 370.0;

const STYLE: &str = "\
text { font: 14px sans-serif; fill: #1f2328 }
.title { font-size: 17px; font-weight: bold }
.mark { text-anchor: end }
.place { text-anchor: middle }
.page { fill: #ffffff }
.grid { stroke: #d1d9e0 }
.ours { fill: #0969da; stroke: #0969da }
.theirs { fill: #bc4c00; stroke: #bc4c00 }
polyline.ours, polyline.theirs { fill: none; stroke-width: 2.5 }
.dashed { stroke-dasharray: 7 5 }
@media (prefers-color-scheme: dark) {
  text { fill: #f0f6fc }
  .page { fill: #0d1117 }
  .grid { stroke: #3d444d }
  .ours { fill: #58a6ff; stroke: #58a6ff }
  .theirs { fill: #ffa657; stroke: #ffa657 }
}
";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_scale_begins_and_ends_around_the_values() {
        assert_eq!(marks(42.0, 58_528.0), [10.0, 100.0, 1_000.0, 10_000.0, 100_000.0]);
        assert_eq!(marks(12.0, 55.0), [10.0, 20.0, 50.0, 100.0]);
        assert_eq!(marks(20.0, 50.0), [20.0, 50.0]);
        assert_eq!(marks(10.0, 10.0), [10.0, 20.0]);
        assert_eq!(marks(LEAST, LEAST), [0.01, 0.02]);
    }

    #[test]
    fn numbers_have_commas_between_thousands() {
        let numbers = [0.256, 7.4, 74.04, 740.4, 7_404.4, 58_528.2, 1_047_552.0].map(readable);
        assert_eq!(numbers, ["0.26", "7.40", "74.0", "740", "7,404", "58,528", "1,047,552"]);
        assert_eq!(grouped("0.1"), "0.1");
    }

    #[test]
    fn a_picture_has_its_curves_their_names_and_a_title() {
        let curve = |flavour, is_dashed, values: [f64; 2]| Curve {
            name: "name".to_owned(),
            flavour,
            is_dashed,
            values: values.to_vec(),
        };
        let chart = Chart {
            title: "What it shows",
            across: "bytes",
            up: "messages a second",
            places: vec!["64".to_owned(), "1,024".to_owned()],
            // A daemon that uses no time at all is at the lower edge.
            curves: vec![
                curve(Flavour::Ours, false, [1.0, 100.0]),
                curve(Flavour::Debian, true, [0.0, 10.0]),
            ],
        };
        let svg = chart.svg();
        assert!(svg.contains("<title id=\"title\">What it shows</title>"), "{svg}");
        assert!(svg.contains("<polyline class=\"ours\" points=\"250.0,250.0 550.0,130.0\"/>"), "{svg}");
        assert!(
            svg.contains("<polyline class=\"theirs dashed\" points=\"250.0,370.0 550.0,190.0\"/>"),
            "{svg}"
        );
        assert_eq!(svg.matches(">name</text>").count(), 2);
        assert_eq!(svg.matches('<').count(), svg.matches('>').count());
    }
}
