//! Tests of the clients with the real IPC server and a service of one node. Tests of the blocking
//! client are in the `ipc` package, except for those with several threads.

#[expect(dead_code, reason = "the tests of the blocking clients use more of it")]
#[path = "../../../../ipc/tests/it/daemon.rs"]
mod daemon;
#[path = "../../../../ipc/tests/it/pretend.rs"]
mod pretend;

mod tasks;
mod threads;
