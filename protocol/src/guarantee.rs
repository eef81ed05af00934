//! When a message may be delivered.

/// The delivery guarantee that the sender of a message requests.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum Guarantee {
    /// A member delivers the message after everything before it in the total order.
    Agreed,
    /// As [`Agreed`](Self::Agreed), and every member of the configuration holds the message.
    Safe,
}

/// What a message waits for before it is delivered.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Assurance {
    /// At every member.
    pub guarantee: Guarantee,
    /// At its sender, it also waits until all other members have delivered it, or the ring has ended.
    /// Only the sender knows that.
    pub needs_receipt: bool,
}

impl Assurance {
    /// This one, with at least that guarantee.
    #[must_use]
    pub fn at_least(self, guarantee: Guarantee) -> Self {
        Self {
            guarantee: self.guarantee.max(guarantee),
            ..self
        }
    }
}

impl From<Guarantee> for Assurance {
    fn from(guarantee: Guarantee) -> Self {
        Self {
            guarantee,
            needs_receipt: false,
        }
    }
}
