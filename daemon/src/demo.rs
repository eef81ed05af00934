//! `corosync demo`: a temporary cluster on this machine.
//!
//! The clients run in this process. At the end, even after an error or a signal, the daemons are stopped and the files removed.

#![allow(
    clippy::disallowed_methods,
    clippy::disallowed_types,
    reason = "a command of its own"
)]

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
use crate::{
    dev::cluster::{LocalCluster, Topology},
    exit::Exit,
};

/// Time limit for the whole demo.
const TIME_MAX: Duration = Duration::from_secs(60);

/// Number of log lines shown for each node after a failure.
const LOG_LINES: usize = 25;

/// Why the demo failed.
#[derive(Debug, thiserror::Error)]
enum DemoError {
    #[error("cannot set up the cluster: {0}")]
    Setup(#[from] io::Error),
    #[error("node {node}: {error}")]
    Client {
        node: u32,
        error: corosync_client::Error,
    },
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
    let cluster = match LocalCluster::prepare(
        format!("demo_{}_", std::process::id()),
        nodes,
        Topology::Direct,
    ) {
        Ok(cluster) => Arc::new(Mutex::new(cluster)),
        Err(failed) => {
            timeline.failed(&DemoError::from(failed).to_string());
            return Exit::Failed;
        }
    };
    let outcome = play(&cluster, &timeline);
    let mut cluster = cluster.lock().unwrap_or_else(PoisonError::into_inner);
    if let Err(failed) = &outcome {
        timeline.failed(&failed.to_string());
        if !matches!(failed, DemoError::Interrupted) {
            cluster
                .nodes()
                .into_iter()
                .for_each(|node| timeline.log(node, &cluster.log(node, LOG_LINES)));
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
fn play(cluster: &Arc<Mutex<LocalCluster>>, timeline: &Timeline) -> Result<(), DemoError> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    runtime.block_on(async {
        let mut interrupt = signal(SignalKind::interrupt())?;
        let mut terminate = signal(SignalKind::terminate())?;
        let (tell, told) = oneshot::channel();
        let mut demo = Demo::new(Arc::clone(cluster), timeline.clone());
        let actor = move || {
            let _ = tell.send(demo.play());
        };
        thread::Builder::new().name("demo".to_owned()).spawn(actor)?;
        tokio::select! {
            outcome = told => outcome.unwrap_or_else(|_| Err(DemoError::Wrong("the demo thread panicked".to_owned()))),
            _ = interrupt.recv() => Err(DemoError::Interrupted),
            _ = terminate.recv() => Err(DemoError::Interrupted),
            () = tokio::time::sleep(TIME_MAX) => Err(DemoError::TimeLimit),
        }
    })
}
