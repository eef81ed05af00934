//! Common code for both syntaxes of the configuration file.

use std::{path::Path, time::Duration};

use config::{Config, Diagnostics, edit::ConfigText};
use rustix::time::{ClockId, clock_gettime};

/// Limit on the CPU time for one input. Valid code needs much less. Time used by other processes
/// does not count.
const TIME_MAX: Duration = Duration::from_secs(1);

/// One syntax of the file.
#[derive(Clone, Copy, Debug)]
pub struct Syntax {
    /// The name of such a file.
    pub file: &'static str,
    /// A valid list of nodes, which is also this node's own file.
    pub nodes: &'static str,
    /// The parser.
    pub parse: fn(&str) -> Result<Config, Diagnostics>,
}

/// Passes on the text alone, and again after a valid list of nodes. Both also arrive from another
/// node.
pub fn run(bytes: &[u8], syntax: Syntax, survives: impl Fn(&str)) {
    let Ok(text) = std::str::from_utf8(bytes) else {
        return;
    };
    let start = cpu_time();
    for text in [text, &[syntax.nodes, text].concat()] {
        survives(text);
        receive(text, syntax);
    }
    assert!(cpu_time() - start < TIME_MAX, "too slow");
}

/// What the daemon does with a text from another node. No setting that only root may change comes
/// from that text.
fn receive(text: &str, Syntax { file, nodes, parse }: Syntax) {
    let Ok(mut text) = ConfigText::new(text, Path::new(file)) else {
        return;
    };
    let own = ConfigText::new(nodes, Path::new(file)).expect("a valid file");
    let is_kept = text.keep_local(Some(&own)).is_ok();
    std::hint::black_box((text.version(), text.nodes(), text.shared_settings()));
    let Some(config) = parse(text.as_str()).ok().filter(|_| is_kept) else {
        return;
    };
    let local = |Config {
                     key_file,
                     system,
                     logging,
                     ipc,
                     ..
                 }| {
        (
            key_file,
            system.state_dir,
            logging.logfile,
            ipc.instance,
            ipc.uids,
            ipc.gids,
        )
    };
    assert_eq!(
        local(config),
        local(parse(nodes).expect("a valid file")),
        "another node sets a local setting"
    );
}

/// The CPU time that this thread has used.
fn cpu_time() -> Duration {
    clock_gettime(ClockId::ThreadCPUTime)
        .try_into()
        .expect("not negative")
}
