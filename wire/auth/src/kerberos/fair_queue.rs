//! A bounded queue in which client addresses take turns.

use std::collections::VecDeque;
use std::net::IpAddr;

pub(super) struct FairQueue<T> {
    /// Each address that has items, in the order in which the addresses will be served.
    lanes: VecDeque<(IpAddr, VecDeque<T>)>,
    room: usize,
}

impl<T> FairQueue<T> {
    pub(super) fn new(capacity: usize) -> Self {
        Self {
            lanes: VecDeque::new(),
            room: capacity,
        }
    }

    /// Adds an item. If the queue is full, the address with the most items loses its oldest.
    pub(super) fn push(&mut self, from: IpAddr, item: T) {
        match self.lanes.iter_mut().find(|(address, _)| *address == from) {
            Some((_, items)) => items.push_back(item),
            None => self.lanes.push_back((from, [item].into())),
        }
        if self.room > 0 {
            self.room -= 1;
        } else if let Some((_, items)) = self.lanes.iter_mut().max_by_key(|(_, items)| items.len())
        {
            items.pop_front();
            self.lanes.retain(|(_, items)| !items.is_empty());
        }
    }

    pub(super) fn pop(&mut self) -> Option<T> {
        let (address, mut items) = self.lanes.pop_front()?;
        let item = items.pop_front().expect("empty lanes are removed");
        if !items.is_empty() {
            self.lanes.push_back((address, items));
        }
        self.room += 1;
        Some(item)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flood_neither_displaces_nor_delays_another_address() {
        let mut queue = FairQueue::new(4);
        for item in 0..100 {
            queue.push([10, 0, 0, u8::from(item == 50)].into(), item);
        }
        let served: Vec<_> = std::iter::from_fn(|| queue.pop()).collect();
        assert_eq!(served, [97, 50, 98, 99]);
    }
}
