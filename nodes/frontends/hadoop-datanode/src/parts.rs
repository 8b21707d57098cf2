//! A list of byte buffers that can be written with as few system calls as possible.

use bytes::{Buf, Bytes};
use std::collections::VecDeque;
use std::io::IoSlice;

/// An ordered list of buffers that acts as a single `Buf`.
#[derive(Default)]
pub(crate) struct Parts {
    parts: VecDeque<Bytes>,
    length: usize,
}

impl Parts {
    pub(crate) fn push(&mut self, part: Bytes) {
        if !part.is_empty() {
            self.length += part.len();
            self.parts.push_back(part);
        }
    }
}

impl Buf for Parts {
    fn remaining(&self) -> usize {
        self.length
    }

    fn chunk(&self) -> &[u8] {
        self.parts.front().map_or(&[], |part| part)
    }

    fn chunks_vectored<'a>(&'a self, slices: &mut [IoSlice<'a>]) -> usize {
        let pairs = slices.iter_mut().zip(&self.parts);
        pairs
            .map(|(slice, part)| *slice = IoSlice::new(part))
            .count()
    }

    fn advance(&mut self, mut count: usize) {
        self.length -= count;
        while let Some(first) = self.parts.pop_front_if(|first| first.len() <= count) {
            count -= first.len();
        }
        if let Some(first) = self.parts.front_mut() {
            first.advance(count);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_partial_write_can_end_anywhere() {
        for written in 0..=6 {
            let mut parts = Parts::default();
            for part in ["ab", "", "c", "def"] {
                parts.push(part.into());
            }
            parts.advance(written);
            assert_eq!(parts.copy_to_bytes(6 - written), "abcdef"[written..]);
            assert!(!parts.has_remaining());
        }
    }
}
