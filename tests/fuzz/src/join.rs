//! Both sides of `corosync join`: against a stranger who changes its bytes, and against a peer that
//! has the invitation.

// The daemon is a program, not a library, so its source file is included here.
#[expect(
    dead_code,
    reason = "the limit on the size is for the code that reads the socket"
)]
#[path = "../../../daemon/src/join/wire.rs"]
mod wire;

use protocol::crypto::noise::{Handshake, Key, MESSAGE_BYTES_MAX, Role};

use self::wire::{Credential, PROLOGUE, REQUEST_BYTES};
use crate::input::Input;

pub fn run(bytes: &[u8]) {
    let mut input = Input(bytes);
    // Handshakes are slow, so most inputs go to the decoder alone.
    match input.u8() {
        0 => stranger(input),
        1 => hostile_machine(input),
        2 => hostile_node(input),
        _ => drop(wire::decode_answer(input.0)),
    }
}

/// Changes one of the four messages. Its receiver must refuse it, and accept all before it.
fn stranger(mut input: Input<'_>) {
    let (which, at, bits) = (input.u8() % 4, usize::from(input.u16()), input.u8().max(1));
    let carry = |number: u8, mut message: Vec<u8>| {
        let at = at % message.len();
        message[at] ^= if number == which { bits } else { 0 };
        message
    };
    let join = || {
        let credential = Credential::new(&[1; 16]);
        let (greeting, hello) = credential.hello(&Key::new([2; 32]));
        let (mut node, reply) = credential
            .reply(&array(&carry(0, hello)), &Key::new([3; 32]))
            .map_err(|_| 0)?;
        let (machine, request) = greeting
            .request(&array(&carry(1, reply)), &[])
            .map_err(|_| 1)?;
        node.read_request(&array(&carry(2, request)))
            .map_err(|_| 2)?;
        let answer = wire::decode_answer(input.0).unwrap_or_else(|| Err(String::new()));
        machine
            .read_answer(&carry(3, node.answer(&answer)))
            .map(drop)
            .map_err(|_| 3)
    };
    assert_eq!(join(), Err(which));
}

/// An authentic request with any content.
fn hostile_machine(input: Input<'_>) {
    let credential = Credential::new(&[1; 16]);
    let mut machine = Handshake::new(
        Role::Initiator,
        &credential.psk,
        PROLOGUE,
        &Key::new([2; 32]),
    );
    let hello = [&credential.id[..], &machine.write(&[]).unwrap()].concat();
    let (mut node, reply) = credential
        .reply(&array(&hello), &Key::new([3; 32]))
        .unwrap();
    machine.read(&reply).unwrap();
    let request = machine
        .into_transport()
        .unwrap()
        .write(&array::<{ REQUEST_BYTES - 16 }>(input.0))
        .unwrap();
    let addresses = node.read_request(&array(&request)).unwrap();
    assert!(
        addresses
            .iter()
            .all(|(link, address)| *link < 8 && !address.is_unspecified())
    );
}

/// An authentic answer with any content.
fn hostile_node(input: Input<'_>) {
    let credential = Credential::new(&[1; 16]);
    let (greeting, hello) = credential.hello(&Key::new([2; 32]));
    let mut node = Handshake::new(
        Role::Responder,
        &credential.psk,
        PROLOGUE,
        &Key::new([3; 32]),
    );
    node.read(&hello[credential.id.len()..]).unwrap();
    let (machine, _) = greeting
        .request(&array(&node.write(&[]).unwrap()), &[])
        .unwrap();
    let mut node = node.into_transport().unwrap();
    let answer: Vec<u8> = input
        .0
        .chunks(MESSAGE_BYTES_MAX - 16)
        .flat_map(|part| node.write(part).unwrap())
        .collect();
    assert_eq!(
        machine.read_answer(&answer).is_ok(),
        wire::decode_answer(input.0).is_some()
    );
}

/// The first bytes, followed by zeros.
fn array<const BYTES: usize>(bytes: &[u8]) -> [u8; BYTES] {
    std::array::from_fn(|index| bytes.get(index).copied().unwrap_or(0))
}
