//! The table of connections, keyed by an id that is never reused.

use crate::message::ClientId;

/// A table whose slots are reused under new ids. The low bits of an id are the slot; the high bits
/// are a serial number that starts at 1.
#[derive(Debug)]
pub(super) struct Slots<T> {
    slots: Vec<Option<Occupant<T>>>,
    free: Vec<usize>,
    serial: u64,
}

#[derive(Debug)]
struct Occupant<T> {
    id: ClientId,
    value: T,
}

impl<T> Default for Slots<T> {
    fn default() -> Self {
        Self {
            slots: Vec::new(),
            free: Vec::new(),
            serial: 0,
        }
    }
}

impl<T> Slots<T> {
    /// Stores the value that `make` returns for its id. `None` if all 65,536 slots are in use.
    pub(super) fn insert(&mut self, make: impl FnOnce(ClientId) -> T) -> Option<ClientId> {
        let index = match self.free.pop() {
            Some(index) => index,
            None if self.slots.len() < SLOTS => {
                self.slots.push(None);
                self.slots.len() - 1
            }
            None => return None,
        };
        self.serial += 1;
        let id = ClientId(self.serial << SLOT_BITS | index as u64);
        let value = make(id);
        self.slots[index] = Some(Occupant { id, value });
        Some(id)
    }

    pub(super) fn get(&self, id: ClientId) -> Option<&T> {
        let held = self.slots.get(slot_of(id))?.as_ref()?;
        (held.id == id).then_some(&held.value)
    }

    pub(super) fn get_mut(&mut self, id: ClientId) -> Option<&mut T> {
        let held = self.slots.get_mut(slot_of(id))?.as_mut()?;
        (held.id == id).then_some(&mut held.value)
    }

    pub(super) fn remove(&mut self, id: ClientId) -> Option<T> {
        let slot = self.slots.get_mut(slot_of(id))?;
        let held = slot.take_if(|held| held.id == id)?;
        self.free.push(slot_of(id));
        Some(held.value)
    }

    pub(super) fn len(&self) -> usize {
        self.slots.len() - self.free.len()
    }

    pub(super) fn values(&self) -> impl Iterator<Item = &T> {
        self.slots.iter().flatten().map(|held| &held.value)
    }

    pub(super) fn values_mut(&mut self) -> impl Iterator<Item = &mut T> {
        self.slots.iter_mut().flatten().map(|held| &mut held.value)
    }
}

fn slot_of(id: ClientId) -> usize {
    (id.0 as usize) & (SLOTS - 1)
}

const SLOT_BITS: u32 = 16;
/// Maximum number of entries.
pub(super) const SLOTS: usize = 1 << SLOT_BITS;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slot_is_reused_and_an_id_is_not() {
        let mut slots = Slots::default();
        let first = slots.insert(|_| 'a').expect("room");
        assert_eq!(slots.remove(first), Some('a'));
        let second = slots.insert(|_| 'b').expect("room");
        assert_ne!(first, second);
        assert_eq!(slots.get_mut(first), None);
        assert_eq!(slots.remove(first), None);
        assert_eq!(slots.get_mut(second), Some(&mut 'b'));
        assert_eq!(slots.values().count(), 1);
        assert_eq!(slots.get_mut(ClientId(0)), None);
    }
}
