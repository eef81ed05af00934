//! The fuzzer's input as a sequence of choices. After its end, all choices are 0.

/// Reads choices from the front of the input.
#[derive(Clone, Copy, Debug)]
pub struct Input<'a>(pub &'a [u8]);

impl<'a> Input<'a> {
    /// Whether the input is used up.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The next bytes, at most `len`.
    pub fn take(&mut self, len: usize) -> &'a [u8] {
        let (taken, rest) = self.0.split_at(len.min(self.0.len()));
        self.0 = rest;
        taken
    }

    pub fn u8(&mut self) -> u8 {
        self.take(1).first().copied().unwrap_or(0)
    }

    pub fn u16(&mut self) -> u16 {
        u16::from(self.u8()) << 8 | u16::from(self.u8())
    }

    pub fn u32(&mut self) -> u32 {
        u32::from(self.u16()) << 16 | u32::from(self.u16())
    }

    pub fn u64(&mut self) -> u64 {
        u64::from(self.u32()) << 32 | u64::from(self.u32())
    }

    /// A number that is small, near a power of two, near the end of its range, or arbitrary.
    pub fn number(&mut self) -> u64 {
        let (kind, small) = (self.u8(), u64::from(self.u8()));
        match kind % 6 {
            0 | 1 => small,
            2 => u64::MAX - small,
            3 => (1_u64 << (kind / 6 % 64))
                .wrapping_add(small)
                .wrapping_sub(128),
            4 => u64::from(u32::MAX).wrapping_sub(small),
            _ => self.u64(),
        }
    }

    /// Bytes that are preceded by their length in one byte.
    pub fn chunk(&mut self) -> &'a [u8] {
        let len = usize::from(self.u8());
        self.take(len)
    }
}
