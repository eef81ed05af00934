//! A ring in shared memory. One end must read what the other end has written. A hostile peer can
//! only break the ring.

use std::{cell::RefCell, collections::VecDeque};

use ipc::fuzzing::Ring;

use crate::input::Input;

thread_local! {
    /// One ring for each common page size. They are reused, because mapping files takes more time
    /// than everything else.
    static RINGS: RefCell<[Ring; 3]> = RefCell::new([4096, 16_384, 65_536].map(Ring::new));
}

/// Runs steps of the two ends, and of a hostile peer that writes at arbitrary offsets.
pub fn run(bytes: &[u8]) {
    RINGS.with_borrow_mut(|rings| steps(&mut rings[bytes.len() % 3], &mut Input(bytes)));
}

fn steps(ring: &mut Ring, input: &mut Input<'_>) {
    ring.restart();
    ring.start_at(input.u32());
    // The content of the ring. `None` after the hostile peer has modified it.
    let mut honest = Some(VecDeque::new());
    while !input.is_empty() {
        match input.u8() % 8 {
            0..=2 => {
                let byte = input.u8();
                let message = vec![
                    byte;
                    usize::from(byte)
                        << [0, 0, 0, 0, 1, 2, 4, 12][usize::from(input.u8() % 8)]
                ];
                match (ring.write(&message), &mut honest) {
                    (Ok(true), Some(queue)) => queue.push_back(message),
                    (Ok(false), Some(queue)) => {
                        assert!(!queue.is_empty(), "an empty ring has room")
                    }
                    (Err(error), Some(_)) => panic!("{error}"),
                    (Ok(_), None) => {}
                    // A broken ring is no longer used.
                    (Err(_), None) => return,
                }
            }
            3..=5 => match (ring.read(), &mut honest) {
                (Ok(chunk), Some(queue)) => {
                    assert_eq!(chunk.as_deref(), queue.pop_front().as_deref())
                }
                (Err(error), Some(_)) => panic!("{error}"),
                (Ok(_), None) => {}
                (Err(_), None) => return,
            },
            6 => {
                honest = None;
                ring.spoil_header(input.u8(), input.number() as u32);
            }
            _ => {
                honest = None;
                let (word, magic) = (input.number() as u32, input.u8());
                let value = if magic == 0 {
                    0xA1A1_A1A1
                } else {
                    input.number() as u32
                };
                ring.spoil_data(word, value);
            }
        }
    }
}
