//! The handshakes of the links. Two nodes connect and change keys, while an attacker with the
//! cluster key loses, repeats and rewrites their link frames.
//!
//! No input may cause a panic, or the delivery of a frame that no node has sent.

use std::{collections::VecDeque, net::SocketAddr, time::Duration};

use protocol::{
    BootId, Instant, Member, NodeId,
    crypto::{
        Class, ClusterKey, ClusterSecret, Protection, Salt, SealBuffer, Sealed, Sealer, SenderKeys,
    },
    links::{Destination, LinkSettings, Links, PeerSettings, Routing},
};

use crate::input::Input;

const FRAME: &[u8] = b"a frame of the ring";

/// Datagrams on their way; older ones are lost.
const FLYING_MAX: usize = 64;

/// Each byte selects a step.
pub fn run(bytes: &[u8]) {
    let mut input = Input(bytes);
    let mut now = Instant::from_nanos(1_000_000_000);
    let mut nodes = [0, 1].map(|index| start(index, 1, now));
    let mut flying = VecDeque::<(usize, Vec<u8>)>::new();
    for life in 2..200 {
        for (from, links) in nodes.iter_mut().enumerate() {
            links.handle_timeout(now);
            while links.poll_event().is_some() {}
            flying.extend(take(links).into_iter().map(|datagram| (from, datagram)));
        }
        flying.drain(..flying.len().saturating_sub(FLYING_MAX));
        if input.is_empty() {
            return;
        }
        let step = input.u8();
        let (index, key) = (usize::from(step >> 4 & 1), step >> 5 & 1);
        match step & 15 {
            0 => now += Duration::from_millis(u64::from(input.u8()).pow(2) * 10),
            1 => nodes[index] = start(index, life, now),
            2 => nodes[index].accept_key(now, &settings(index, key)),
            3 => nodes[index].propose_key(now, &settings(index, key)),
            4 => nodes[index].reconfigure(now, &settings(index, key)),
            5 => nodes[index].send(now, Destination::All, Routing::Usual, FRAME),
            6 => flying.extend(flying.front().cloned()),
            7 => _ = flying.pop_front(),
            kind => {
                let Some((from, mut datagram)) = flying.pop_front() else {
                    continue;
                };
                if kind < 11 {
                    rewrite(&mut datagram, node(1 - from), &mut input);
                }
                let to = &mut nodes[1 - from];
                if let Ok(Some(opened)) =
                    to.handle_datagram(now, address(from).into(), &mut datagram)
                {
                    assert_eq!(opened.frame, FRAME, "the attacker has no sender key");
                }
            }
        }
    }
}

/// Overwrites or cuts a link frame, and seals it again under its packet number. Leaves other
/// datagrams as they are.
fn rewrite(datagram: &mut Vec<u8>, to: NodeId, input: &mut Input<'_>) {
    let mut copy = datagram.clone();
    let sealed = Sealed::parse(&mut copy).expect("a node has sealed it");
    let header = sealed.header;
    let secrets = [0, 1].map(|key| ClusterSecret::new(&protection(key), "fuzz"));
    let Some(secret) = secrets.iter().find(|secret| secret.id() == header.key) else {
        return;
    };
    let Ok(text) = sealed.open_link(secret, to) else {
        return;
    };
    let (mut text, at, bytes) = (text.to_vec(), usize::from(input.u8()), input.chunk());
    if bytes.is_empty() {
        text.truncate(at);
    }
    text.iter_mut()
        .skip(at)
        .zip(bytes)
        .for_each(|(old, new)| *old = *new);
    let mut sealer = Sealer::new(
        secret,
        Member {
            node: header.sender,
            boot: header.session,
        },
        SenderKeys::cleartext(),
    );
    sealer.skip_to(header.number);
    let mut batch = SealBuffer::default();
    batch.lay_out(Class::Link, Some(to), &text);
    sealer.seal(Salt(1), &mut batch, |_| secret);
    *datagram = batch.bytes().to_vec();
}

fn take(links: &mut Links) -> Vec<Vec<u8>> {
    links.seal(Salt(0));
    let batch = links.transmits();
    let datagrams = batch
        .transmits()
        .iter()
        .map(|sent| batch.bytes()[sent.start..][..sent.len].to_vec());
    let datagrams = datagrams.collect();
    batch.clear();
    datagrams
}

fn start(index: usize, life: u64, now: Instant) -> Links {
    Links::new(
        settings(index, 0),
        BootId(life << 1 | index as u64),
        life,
        Default::default,
        now,
    )
}

fn settings(index: usize, key: u8) -> LinkSettings {
    let peer = PeerSettings {
        node: node(1 - index),
        addresses: address(1 - index).into(),
    };
    LinkSettings::new(node(index), protection(key), "fuzz".to_owned(), vec![peer])
}

fn protection(key: u8) -> Protection {
    Protection::Aes256Gcm(ClusterKey(vec![key; 32].into()))
}

fn node(index: usize) -> NodeId {
    NodeId::new(index as u32 + 1).expect("not zero")
}

fn address(index: usize) -> SocketAddr {
    SocketAddr::from(([10, 0, 0, index as u8 + 1], 5405))
}
