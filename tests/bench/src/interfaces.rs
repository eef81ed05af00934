//! `bench interfaces`: the time of each interface beside its peer, on a small and a large input,
//! as root and as an ordinary user.
//!
//! [`table`] lists what is timed. Each row names two programs, the *probes*, which run on node 1
//! and time themselves.

mod cases;
mod history;
mod report;
mod rows;
mod sampling;
mod site;
mod table;

use clap::Args;

use self::{
    cases::Case,
    report::Report,
    sampling::attempt,
    site::{Running, Site},
};

#[derive(Args, Debug)]
pub(crate) struct Interfaces {
    /// Measure only the rows whose first three cells have all these whole words, such as
    /// "libevs root". Can be repeated.
    #[arg(long, value_name = "WORDS")]
    only: Vec<String>,
    /// Print the rows without measuring them.
    #[arg(long)]
    pub(crate) list: bool,
    /// How often a row alternates between this daemon and its peer.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u8).range(1..))]
    rounds: u8,
}

/// Returns whether all chosen rows were measured.
pub(crate) fn run(options: &Interfaces) -> bool {
    let cases = cases::chosen(&options.only);
    let is_unknown = |words: &&String| cases::chosen(std::slice::from_ref(*words)).is_empty();
    if let Some(words) = options.only.iter().find(is_unknown) {
        eprintln!("bench: no row has the words {words:?}; --list prints all rows");
        return false;
    }
    if options.list {
        cases.iter().for_each(|case| println!("| {case} |"));
        return true;
    }
    let mut site = Site::start(&cases);
    let mut report = Report::begin();
    for cases in cases.chunk_by(Case::shares_load) {
        let blame_load = |reason| format!("the background load: {reason}");
        let load = attempt(|| site.start_load(cases))
            .flatten()
            .map_err(blame_load);
        for case in cases {
            let figures = match &load {
                Ok(_) => attempt(|| site.measure(case, options.rounds)).flatten(),
                Err(reason) => Err(reason.clone()),
            };
            report.add(*case, figures);
        }
        if let Ok(Err(reason)) = load.map(Running::end) {
            report.fail_last(cases.len(), &blame_load(reason));
        }
    }
    report.finish()
}
