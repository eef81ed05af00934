//! `corosync demo`: a temporary cluster on this machine.
//!
//! It starts real daemons from this binary on loopback addresses, with a fresh key. The clients run in this process. All
//! files are in a temporary directory. At the end, even after an error or a signal, the daemons are stopped and the files
//! removed.

#![allow(clippy::disallowed_methods, clippy::disallowed_types, reason = "a command of its own")]

mod member;
mod steps;
mod timeline;

use std::{
    io,
    sync::{Arc, Mutex, PoisonError},
    thread,
    time::Duration,
};

use tokio::{
    signal::unix::{SignalKind, signal},
    sync::oneshot,
};

use self::{steps::Demo, timeline::Timeline};
use crate::{cli::Exit, local_cluster::Daemons};

/// Time limit for the whole demo.
const TIME_MAX: Duration = Duration::from_secs(60);

/// Why the demo failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum DemoError {
    #[error("cannot set up the cluster: {0}")]
    Setup(String),
    #[error("node {node}: {error}")]
    Client { node: u32, error: corosync_client::Error },
    #[error("timed out after {limit:?} waiting for {what}")]
    Timeout { what: String, limit: Duration },
    #[error("{0}")]
    Wrong(String),
    #[error("the demo took longer than {TIME_MAX:?}")]
    TimeLimit,
    #[error("interrupted")]
    Interrupted,
}

/// Runs the demo with this many nodes.
pub(crate) fn run(nodes: u8) -> Exit {
    let timeline = Timeline::start();
    let cluster = match Daemons::prepare(nodes) {
        Ok(cluster) => Arc::new(Mutex::new(cluster)),
        Err(failed) => {
            timeline.failed(&failed.to_string());
            return Exit::Failed;
        }
    };
    let outcome = play(&cluster, &timeline);
    let mut cluster = cluster.lock().unwrap_or_else(PoisonError::into_inner);
    if let Err(failed) = &outcome {
        timeline.failed(&failed.to_string());
        if !matches!(failed, DemoError::Interrupted) {
            cluster.logs().iter().for_each(|(node, lines)| timeline.log(*node, lines));
        }
    }
    cluster.close();
    match outcome {
        Ok(()) => {
            timeline.end();
            Exit::Done
        }
        Err(_) => Exit::Failed,
    }
}

/// Runs the demo in a separate thread, so that a signal or the time limit can interrupt it.
fn play(cluster: &Arc<Mutex<Daemons>>, timeline: &Timeline) -> Result<(), DemoError> {
    let setup = |error: io::Error| DemoError::Setup(error.to_string());
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(setup)?;
    runtime.block_on(async {
        let mut interrupt = signal(SignalKind::interrupt()).map_err(setup)?;
        let mut terminate = signal(SignalKind::terminate()).map_err(setup)?;
        let (tell, told) = oneshot::channel();
        let mut demo = Demo::new(Arc::clone(cluster), timeline.clone());
        let actor = move || {
            let _ = tell.send(demo.play());
        };
        thread::Builder::new().name("demo".to_owned()).spawn(actor).map_err(setup)?;
        tokio::select! {
            outcome = told => outcome.unwrap_or_else(|_| Err(DemoError::Wrong("the demo thread panicked".to_owned()))),
            _ = interrupt.recv() => Err(DemoError::Interrupted),
            _ = terminate.recv() => Err(DemoError::Interrupted),
            () = tokio::time::sleep(TIME_MAX) => Err(DemoError::TimeLimit),
        }
    })
}
