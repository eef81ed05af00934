//! An index of things that have a start and an end.
//!
//! The rules compare what was there at the same time. A crash loop leaves thousands of symptoms, so
//! they must not look at all of them for each one.

use crate::time::{End, Time};

/// An interval tree in an array: each slice is sorted by start, and has its root in the middle.
pub(crate) struct Periods<T>(Vec<Entry<T>>);

struct Entry<T> {
    start: Time,
    end: End,
    /// The latest end in the slice of which this is the root.
    end_max: End,
    /// Its place in the original order.
    position: usize,
    item: T,
}

impl<T: Copy> Periods<T> {
    /// `period` gives the start and the end of an item.
    pub(crate) fn new(
        items: impl IntoIterator<Item = T>,
        period: impl Fn(T) -> (Time, End),
    ) -> Self {
        let entry = |(position, item)| {
            let (start, end) = period(item);
            Entry {
                start,
                end,
                end_max: end,
                position,
                item,
            }
        };
        let mut entries = Vec::from_iter(items.into_iter().enumerate().map(entry));
        entries.sort_by_key(|entry| entry.start);
        set_end_max(&mut entries);
        Self(entries)
    }

    /// The items that have not ended before `from`, and do not start after `to`, in their original
    /// order.
    pub(crate) fn during(&self, from: Time, to: End) -> Vec<T> {
        let mut found = Vec::new();
        search(&self.0, from, to, &mut found);
        found.sort_by_key(|entry| entry.position);
        found.iter().map(|entry| entry.item).collect()
    }
}

fn set_end_max<T>(entries: &mut [Entry<T>]) -> Option<End> {
    let (earlier, rest) = entries.split_at_mut(entries.len() / 2);
    let (root, later) = rest.split_first_mut()?;
    root.end_max = set_end_max(earlier)
        .max(set_end_max(later))
        .map_or(root.end, |end| end.max(root.end));
    Some(root.end_max)
}

fn search<'a, T>(entries: &'a [Entry<T>], from: Time, to: End, found: &mut Vec<&'a Entry<T>>) {
    let (earlier, rest) = entries.split_at(entries.len() / 2);
    let Some((root, later)) = rest.split_first() else {
        return;
    };
    if root.end_max < End::At(from) {
        return;
    }
    search(earlier, from, to, found);
    if End::At(root.start) <= to {
        found.extend((End::At(from) <= root.end).then_some(root));
        search(later, from, to, found);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_index_finds_what_a_search_of_all_items_finds() {
        let period = |item: i64| {
            let start = item * 37 % 50;
            let end = match item % 11 {
                0 => End::Open,
                length => End::At(Time(start + length - 1)),
            };
            (Time(start), end)
        };
        for count in [0, 1, 2, 60] {
            let index = Periods::new(0..count, period);
            for from in (-1..65).map(Time) {
                for to in [End::At(from), End::At(Time(from.0 + 7)), End::Open] {
                    let touches = |item: &i64| {
                        let (start, end) = period(*item);
                        End::At(start) <= to && End::At(from) <= end
                    };
                    let expected = Vec::from_iter((0..count).filter(touches));
                    assert_eq!(index.during(from, to), expected);
                }
            }
        }
    }
}
