//! The set-up of a connection: a client's hello (24 bytes) and a server's answer (12,328 bytes).

use crate::input::Input;

/// Decodes the input as a hello and as a server's answer. Most bytes of the answer are 0.
pub fn run(bytes: &[u8]) {
    let mut hello = [0; 24];
    let len = bytes.len().min(24);
    hello[..len].copy_from_slice(&bytes[..len]);
    ipc::fuzzing::hello(&hello);

    let mut input = Input(bytes);
    let mut welcome = vec![0; ipc::fuzzing::WELCOME_BYTES];
    let head = input.take(40);
    welcome[..head.len()].copy_from_slice(head);
    while !input.is_empty() {
        let at = usize::from(input.u16()) % welcome.len();
        let chunk = input.chunk();
        let len = chunk.len().min(welcome.len() - at);
        welcome[at..at + len].copy_from_slice(&chunk[..len]);
    }
    ipc::fuzzing::welcome(&welcome);
    ipc::fuzzing::welcome(bytes);
}
