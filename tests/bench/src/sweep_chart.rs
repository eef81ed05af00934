//! The chart of `docs/reference/measurements.md`: what a fault costs, by its kind and length.

use std::{
    collections::{BTreeMap, BTreeSet},
    error::Error,
    fs,
    path::PathBuf,
    time::Duration,
};

use plotters::{
    coord::Shift,
    prelude::*,
    style::text_anchor::{HPos, Pos, VPos},
};

#[derive(Debug, clap::Args)]
pub(crate) struct SweepChart {
    /// The file sweep.log.
    results: PathBuf,
    /// The SVG file to write.
    chart: PathBuf,
}

/// For each kind and length of fault on one set-up, the index of its highest cost in [`COSTS`].
type Panel<'a> = BTreeMap<(&'a str, Duration), usize>;
type Area<'a> = DrawingArea<SVGBackend<'a>, Shift>;
type Drawn = Result<(), Box<dyn Error>>;

pub(crate) fn run(options: &SweepChart) {
    let results = fs::read_to_string(&options.results).expect("read the results");
    let area = SVGBackend::new(&options.chart, (1140, 680)).into_drawing_area();
    draw(&area, &results).expect("write the chart");
}

fn draw(area: &Area<'_>, results: &str) -> Drawn {
    area.fill(&WHITE)?;
    let (legend, rest) = area.split_vertically(44);
    for (cost, x) in (0..COSTS.len()).zip((14..).step_by(160)) {
        draw_cell(&legend, (x, 12), cost)?;
        legend.draw_text(COSTS[cost].label, &font(15, HPos::Left), (x + 30, 23))?;
    }
    let areas = rest.split_evenly((FENCINGS.len(), 3));
    for ((fencing, name), row) in FENCINGS.into_iter().zip(areas.chunks(3)) {
        let columns = [
            (format!("{fencing} three"), "new cluster"),
            (format!("migrated {fencing} three"), "migrated cluster"),
            (format!("corosync migrated {fencing} three"), "corosync"),
        ];
        for ((setup, title), area) in columns.iter().zip(row) {
            draw_panel(area, &format!("{name}: {title}"), &panel(results, setup))?;
        }
    }
    Ok(area.present()?)
}

fn panel<'a>(results: &'a str, setup: &str) -> Panel<'a> {
    let mut panel = Panel::new();
    for line in results.lines() {
        if let [of, kind, seconds, cost] = Vec::from_iter(line.split('\t'))[..]
            && of == setup
        {
            let length = Duration::from_secs_f64(seconds.parse().expect("a number"));
            let cost = COSTS.iter().position(|known| known.name == cost);
            let highest = panel.entry((kind, length)).or_default();
            *highest = cost.expect("a cost").max(*highest);
        }
    }
    panel
}

fn draw_panel(area: &Area<'_>, title: &str, panel: &Panel<'_>) -> Drawn {
    area.draw_text(title, &font(18, HPos::Left), (60, 16))?;
    area.draw_text("seconds", &font(13, HPos::Right), (56, 188))?;
    let rows = || KINDS.into_iter().zip((34..).step_by(24));
    for (kind, y) in rows() {
        area.draw_text(kind, &font(15, HPos::Right), (54, y + 11))?;
    }
    let lengths: BTreeSet<Duration> = panel.keys().map(|(_, length)| *length).collect();
    for (length, x) in lengths.into_iter().zip((60..).step_by(26)) {
        let seconds = length.as_secs_f64().to_string();
        area.draw_text(&seconds, &font(13, HPos::Center), (x + 12, 188))?;
        for (kind, y) in rows() {
            if let Some(&cost) = panel.get(&(kind, length)) {
                draw_cell(area, (x, y), cost)?;
            }
        }
    }
    Ok(())
}

fn draw_cell(area: &Area<'_>, (x, y): (i32, i32), cost: usize) -> Drawn {
    let CostStyle { colour, letter, .. } = COSTS[cost];
    area.draw(&Rectangle::new([(x, y), (x + 24, y + 22)], colour.filled()))?;
    if !letter.is_empty() {
        area.draw_text(letter, &font(15, HPos::Center), (x + 12, y + 12))?;
    }
    Ok(())
}

fn font(size: u32, side: HPos) -> TextStyle<'static> {
    TextStyle::from(("sans-serif", size)).pos(Pos::new(side, VPos::Center))
}

struct CostStyle {
    /// As in the results.
    name: &'static str,
    label: &'static str,
    /// For readers who cannot tell the colours apart.
    letter: &'static str,
    colour: RGBColor,
}

/// In ascending order of harm.
const COSTS: [CostStyle; 7] = [
    CostStyle {
        name: "Nothing",
        label: "nothing",
        letter: "",
        colour: RGBColor(190, 228, 190),
    },
    CostStyle {
        name: "Membership",
        label: "a new ring or view",
        letter: "m",
        colour: RGBColor(226, 240, 200),
    },
    CostStyle {
        name: "Resource",
        label: "a resource stops",
        letter: "r",
        colour: RGBColor(255, 240, 160),
    },
    CostStyle {
        name: "ThatNode",
        label: "that node is fenced",
        letter: "F",
        colour: RGBColor(190, 212, 240),
    },
    CostStyle {
        name: "HealthyNode",
        label: "another node is",
        letter: "H",
        colour: RGBColor(253, 174, 97),
    },
    CostStyle {
        name: "NoRecovery",
        label: "no recovery",
        letter: "X",
        colour: RGBColor(205, 150, 215),
    },
    CostStyle {
        name: "TwoWriters",
        label: "two writers",
        letter: "2",
        colour: RGBColor(245, 85, 75),
    },
];

const KINDS: [&str; 6] = ["stall", "freeze", "cut", "switch", "flap", "crash"];

/// The names in the results, and in the chart.
const FENCINGS: [(&str, &str); 3] = [
    ("sbd", "Diskless sbd"),
    ("sbd-disk", "sbd with a disk"),
    ("power", "Power fencing"),
];
