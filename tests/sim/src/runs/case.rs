//! The parameters of a run besides its seed. They can reduce the schedule, the nodes, the network's
//! faults and the clients.
//!
//! A case has the form of `simulate`'s command line. To keep a failing case as a test, copy that
//! line into the test.

use std::{fmt, str::FromStr, time::Duration};

use clap::{Args, Parser};

use crate::world::Seed;

/// The parameters of a run besides its seed.
#[derive(Args, Clone, Debug, Eq, PartialEq)]
pub struct Case {
    /// Virtual seconds with faults.
    #[arg(long, default_value_t = 60)]
    pub seconds: u64,
    /// Number of nodes; by default the seed determines it.
    #[arg(long)]
    pub nodes: Option<usize>,
    /// Number of links; by default the seed determines it.
    #[arg(long, value_parser = clap::value_parser!(u8).range(1..=8))]
    pub links: Option<u8>,
    /// Carry out only these actions of the schedule, as `3,7-9`, or `none`.
    #[arg(long)]
    pub keep: Option<Kept>,
    /// Create only this many nodes, but keep the schedule for the full number.
    #[arg(long)]
    pub first_nodes: Option<usize>,
    /// Disable the network's random faults; those of the schedule remain.
    #[arg(long)]
    pub smooth: bool,
    /// Keep some directions cut before the end, and require stable rings whose members all reach
    /// each other.
    #[arg(long)]
    pub asymmetry: bool,
    /// Run one client on each node, which sends only on an action of the schedule.
    #[arg(long)]
    pub few_clients: bool,
    /// Let a node or a link be faulty for minutes in some seeds, and check the availability of
    /// quorum in all.
    #[arg(long)]
    pub degraded: bool,
    /// Let an administrator change nodes, settings and keys, with faults aimed at these changes.
    #[arg(long)]
    pub administration: bool,
}

/// A seed and its case, as one command line.
#[derive(Parser)]
#[command(no_binary_name = true)]
struct Line {
    #[arg(long)]
    seed: u64,
    #[command(flatten)]
    case: Case,
}

impl Default for Case {
    fn default() -> Self {
        Self {
            seconds: 60,
            nodes: None,
            links: None,
            keep: None,
            first_nodes: None,
            asymmetry: false,
            smooth: false,
            few_clients: false,
            degraded: false,
            administration: false,
        }
    }
}

impl Case {
    /// Parses a line like `--seed 17 --keep 3,7-9 --smooth`, which `simulate` prints after its
    /// name.
    ///
    /// # Panics
    /// If the line is invalid. That is an error in the test that contains it.
    pub fn of(line: &str) -> (Seed, Self) {
        let Line { seed, case } = Line::try_parse_from(line.split_whitespace()).expect("a case");
        (case.seed(seed), case)
    }

    /// The seed, with the command that repeats this case.
    pub fn seed(&self, value: u64) -> Seed {
        Seed {
            value,
            repeat: format!("cargo run --release -p sim --bin simulate -- --seed {value}{self}"),
        }
    }

    /// The time during which faults start.
    pub fn busy(&self) -> Duration {
        Duration::from_secs(self.seconds)
    }
}

impl fmt::Display for Case {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let usual = Self::default();
        if self.seconds != usual.seconds {
            write!(f, " --seconds {}", self.seconds)?;
        }
        if let Some(nodes) = self.nodes {
            write!(f, " --nodes {nodes}")?;
        }
        if let Some(links) = self.links {
            write!(f, " --links {links}")?;
        }
        if let Some(nodes) = self.first_nodes {
            write!(f, " --first-nodes {nodes}")?;
        }
        if self.asymmetry {
            write!(f, " --asymmetry")?;
        }
        if self.smooth {
            write!(f, " --smooth")?;
        }
        if self.degraded {
            write!(f, " --degraded")?;
        }
        if self.administration {
            write!(f, " --administration")?;
        }
        if self.few_clients {
            write!(f, " --few-clients")?;
        }
        self.keep
            .iter()
            .try_for_each(|keep| write!(f, " --keep {keep}"))
    }
}

/// Indices of actions, ascending.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Kept(pub Vec<usize>);

impl FromStr for Kept {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        if text == "none" {
            return Ok(Self::default());
        }
        let mut numbers = Vec::new();
        for range in text.split(',') {
            let (first, last) = range.split_once('-').unwrap_or((range, range));
            let number = |text: &str| {
                text.parse::<usize>()
                    .map_err(|error| format!("{text:?}: {error}"))
            };
            numbers.extend(number(first)?..=number(last)?);
        }
        numbers.sort_unstable();
        numbers.dedup();
        Ok(Self(numbers))
    }
}

impl fmt::Display for Kept {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.0.is_empty() {
            return write!(f, "none");
        }
        let runs: Vec<String> = self
            .0
            .chunk_by(|a, b| a + 1 == *b)
            .filter_map(|run| match run {
                [] => None,
                [one] => Some(one.to_string()),
                [first, .., last] => Some(format!("{first}-{last}")),
            })
            .collect();
        write!(f, "{}", runs.join(","))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_case_is_what_its_line_says() {
        let case = Case {
            seconds: 7,
            nodes: Some(5),
            links: Some(2),
            keep: Some(Kept(vec![1, 2, 3, 9])),
            first_nodes: Some(3),
            asymmetry: true,
            smooth: true,
            few_clients: true,
            degraded: false,
            administration: false,
        };
        let line = format!("--seed 12{case}");
        assert_eq!(
            line,
            "--seed 12 --seconds 7 --nodes 5 --links 2 --first-nodes 3 --asymmetry --smooth --few-clients --keep 1-3,9"
        );
        let (seed, read) = Case::of(&line);
        assert_eq!((seed.value, read), (12, case));
        assert_eq!(
            Case::of("--seed 3 --keep none").1.keep,
            Some(Kept::default())
        );
        assert_eq!(Case::of("--seed 3").1, Case::default());
    }
}
