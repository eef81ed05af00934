//! New inputs, made of kept ones by small changes.

/// Makes inputs. The same inputs and the same seed lead to the same sequence.
#[derive(Debug)]
pub struct Mutator {
    kept: Vec<Vec<u8>>,
    random: Random,
}

/// Most bytes of an input. Short inputs are quick, and reach nearly everything that long ones do.
const BYTES_MAX: usize = 1024;

/// Most changes of one input.
const CHANGES_MAX: usize = 6;

impl Mutator {
    #[must_use]
    pub fn new(mut kept: Vec<Vec<u8>>, seed: u64) -> Self {
        // An empty input always exists.
        kept.push(Vec::new());
        Self {
            kept,
            random: Random(seed),
        }
    }

    /// Replaces `input` by the next one.
    pub fn next(&mut self, input: &mut Vec<u8>) {
        input.clear();
        input.extend_from_slice(&self.kept[self.random.below(self.kept.len())]);
        for _ in 0..=self.random.below(CHANGES_MAX) {
            self.change(input);
        }
        input.truncate(BYTES_MAX);
    }

    fn change(&mut self, input: &mut Vec<u8>) {
        let at = self.random.below(input.len() + 1);
        let len = 1 << self.random.below(6);
        match (self.random.below(8), input.get_mut(at)) {
            (0, Some(byte)) => *byte ^= 1 << self.random.below(8),
            (1, Some(byte)) => *byte = self.random.byte(),
            (2, Some(byte)) => *byte = EDGES[self.random.below(EDGES.len())],
            (3, Some(byte)) => *byte = byte.wrapping_add(self.random.byte() % 33).wrapping_sub(16),
            (4, Some(_)) => drop(input.drain(at..(at + len).min(input.len()))),
            (5, _) => {
                let byte = if len > 8 { 0 } else { self.random.byte() };
                drop(input.splice(at..at, std::iter::repeat_n(byte, len)));
            }
            (6, _) => {
                // It goes on as another input does.
                let other = &self.kept[self.random.below(self.kept.len())];
                let from = self.random.below(other.len() + 1);
                input.truncate(at);
                input.extend_from_slice(&other[from..]);
            }
            _ => {
                // A part of another input, over or between its bytes.
                let other = &self.kept[self.random.below(self.kept.len())];
                let from = self.random.below(other.len() + 1);
                let part = &other[from..(from + len).min(other.len())];
                let replaced = if self.random.below(2) == 0 {
                    part.len()
                } else {
                    0
                };
                let end = (at + replaced).min(input.len());
                drop(input.splice(at..end, part.iter().copied()));
            }
        }
    }
}

/// Bytes at which counts and signs change.
const EDGES: [u8; 6] = [0, 1, 0x7f, 0x80, 0xfe, 0xff];

/// SplitMix64 (Steele, Lea and Flood 2014).
#[derive(Clone, Copy, Debug)]
struct Random(u64);

impl Random {
    fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ self.0 >> 30).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ mixed >> 27).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ mixed >> 31
    }

    /// A number below `end`, which is not zero. Small deviations from equal chances do not matter
    /// here.
    fn below(&mut self, end: usize) -> usize {
        ((u128::from(self.next()) * end as u128) >> 64) as usize
    }

    fn byte(&mut self) -> u8 {
        self.next().to_le_bytes()[7]
    }
}
