//! The content of clients' messages. It contains the sender and the message's number, as far as the
//! length permits.

use std::sync::OnceLock;

use bytes::Bytes;
use ipc::message::ClientId;

use crate::rng::Rng;

/// Messages of at least this length contain the whole identification; shorter ones contain its
/// beginning.
const NAMED_BYTES_MIN: usize = 16;

/// The largest payload that this module creates.
pub const BYTES_MAX: usize = 4 << 20;

/// The payload of message `number` of `client`.
pub fn payload(client: ClientId, number: u64, len: usize) -> Bytes {
    assert!(
        len <= BYTES_MAX,
        "a payload of {len} bytes is above the simulator's limit"
    );
    let mut bytes = Vec::with_capacity(len.max(NAMED_BYTES_MIN));
    bytes.extend_from_slice(&number.to_le_bytes());
    bytes.extend_from_slice(&client.0.to_le_bytes());
    if let Some(rest) = len.checked_sub(NAMED_BYTES_MIN) {
        let start = pool_start(client, number);
        bytes.extend_from_slice(
            pool()
                .get(start..start + rest)
                .expect("the pool is large enough"),
        );
    }
    bytes.truncate(len);
    Bytes::from(bytes)
}

/// Whether these bytes are the payload of that message.
pub fn is_payload(client: ClientId, number: u64, bytes: &[u8]) -> bool {
    let head = bytes.split_at_checked(NAMED_BYTES_MIN);
    match head {
        Some((head, rest)) => {
            let start = pool_start(client, number);
            let named = head[..8] == number.to_le_bytes() && head[8..] == client.0.to_le_bytes();
            named && pool().get(start..start + rest.len()) == Some(rest)
        }
        None => payload(client, number, bytes.len()) == bytes,
    }
}

/// A byte sequence that is in every payload of [`MARKED_BYTES`] or more, and in some shorter ones.
pub fn marker() -> &'static [u8] {
    &pool()[1 << 16..][..6]
}

/// See [`marker`].
pub const MARKED_BYTES: usize = (1 << 16) + 100;

/// The part of the pool that a message uses. It differs between messages, so that wrongly assembled
/// fragments are detected.
fn pool_start(client: ClientId, number: u64) -> usize {
    let start = (number.wrapping_mul(4099) ^ client.0.wrapping_mul(131)) & 0xffff;
    usize::try_from(start).expect("16 bits")
}

/// The numbers below `end` that a message with this payload can have. Short payloads contain only a
/// part of the number.
pub fn numbers(payload: &[u8], end: usize) -> impl Iterator<Item = usize> {
    let bytes = payload.get(..size_of::<usize>()).unwrap_or(payload);
    let known = bytes
        .iter()
        .rev()
        .fold(0, |number, byte| number << 8 | usize::from(*byte));
    let step = bytes
        .iter()
        .try_fold(1_usize, |step, _| step.checked_mul(256));
    (known..end).step_by(step.unwrap_or(usize::MAX))
}

/// Random bytes, created once.
fn pool() -> &'static [u8] {
    static POOL: OnceLock<Vec<u8>> = OnceLock::new();
    POOL.get_or_init(|| {
        let mut rng = Rng::new(0x706f_6f6c);
        (0..(BYTES_MAX + 0x1_0000) / 8)
            .flat_map(|_| rng.next().to_le_bytes())
            .collect()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn payloads_differ_and_carry_their_number_as_far_as_they_go() {
        let numbers = |payload: &[u8], end| numbers(payload, end).collect::<Vec<_>>();
        let one = payload(ClientId(3), 77, 5000);
        let two = payload(ClientId(3), 78, 5000);
        assert_eq!(
            (numbers(&one, 100), numbers(&two, 100)),
            (vec![77], vec![78])
        );
        assert_eq!(numbers(&one, 77), [0; 0]);
        assert_ne!(one.slice(16..), two.slice(16..));
        assert_eq!(payload(ClientId(3), 0x0201, 2).as_ref(), [1, 2]);
        assert_eq!(numbers(&[2], 600), [2, 258, 514]);
        assert_eq!(numbers(&[2, 1], 600), [258]);
        assert_eq!(numbers(&[], 3), [0, 1, 2]);
        for len in [1, 8, 15, 16, 17, 5000] {
            let mut bytes = payload(ClientId(3), 77, len).to_vec();
            assert!(is_payload(ClientId(3), 77, &bytes));
            bytes[len - 1] ^= 1;
            assert!(!is_payload(ClientId(3), 77, &bytes));
        }
    }
}
