//! Reads whole pages of a file into reusable buffers that are aligned for direct I/O.

use bytes::Bytes;
use hadal_env::ALIGN;
use parking_lot::Mutex;
use rustix::io::Errno;
use std::sync::Arc;

/// The size of a pooled buffer. It is large enough for one group of a replica file, including the
/// group's header.
const POOLED_BYTES: usize = 1 << 20;
/// Reads smaller than this get their own allocation, so that they do not tie up a whole pooled
/// buffer.
const SMALL_BYTES: usize = 64 << 10;
/// The maximum number of idle buffers in the pool, enough for two streams with full read-ahead.
/// Reusing a buffer is cheaper than allocating one, because the kernel zeroes each new page on
/// first write.
const IDLE_MAX: usize = 16;

/// A buffer pool. Clones share the same pool.
#[derive(Clone, Default)]
pub(crate) struct Buffers(Arc<Mutex<Vec<Vec<u8>>>>);

impl Buffers {
    /// Reads `length` bytes at `offset`, or fewer at the end of the file.
    ///
    /// `read` must behave like `pread`. It is always called with whole pages at offsets that are
    /// multiples of [`ALIGN`], as direct I/O requires.
    ///
    /// # Errors
    /// Returns any error from `read` other than an interruption, which is retried.
    pub(crate) fn fill(
        &self,
        offset: u64,
        length: usize,
        mut read: impl FnMut(&mut [u8], u64) -> Result<usize, Errno>,
    ) -> Result<Bytes, Errno> {
        let skip = (offset % ALIGN as u64) as usize;
        let first = offset - skip as u64;
        let mut pages = self.take((skip + length).next_multiple_of(ALIGN));
        let buffer = pages.as_mut();
        let mut filled = 0;
        while filled < skip + length {
            // Resume at the start of the page, even if part of it was already read. A page is only
            // incomplete at the end of the file.
            let at = filled / ALIGN * ALIGN;
            match read(&mut buffer[at..], first + at as u64) {
                Ok(read) if at + read <= filled => break,
                Ok(read) => filled = at + read,
                Err(Errno::INTR) => {}
                Err(error) => return Err(error),
            }
        }
        let end = filled.min(skip + length);
        Ok(Bytes::from_owner(pages).slice(skip.min(end)..end))
    }

    /// Returns a buffer of `length` bytes that is aligned to [`ALIGN`]. Its contents are
    /// unspecified.
    fn take(&self, length: usize) -> Pages {
        let pooled = (SMALL_BYTES..=POOLED_BYTES).contains(&length);
        let size = ALIGN + if pooled { POOLED_BYTES } else { length };
        let idle = if pooled { self.0.lock().pop() } else { None };
        let memory = idle.unwrap_or_else(|| vec![0; size]);
        let start = memory.as_ptr().align_offset(ALIGN);
        Pages {
            memory,
            start,
            length,
            pool: pooled.then(|| self.clone()),
        }
    }
}

/// An aligned buffer. Pooled memory is returned to its pool on drop.
struct Pages {
    memory: Vec<u8>,
    start: usize,
    length: usize,
    pool: Option<Buffers>,
}

impl AsRef<[u8]> for Pages {
    fn as_ref(&self) -> &[u8] {
        &self.memory[self.start..self.start + self.length]
    }
}

impl AsMut<[u8]> for Pages {
    fn as_mut(&mut self) -> &mut [u8] {
        &mut self.memory[self.start..self.start + self.length]
    }
}

impl Drop for Pages {
    fn drop(&mut self) {
        let Some(pool) = &self.pool else { return };
        let mut idle = pool.0.lock();
        if idle.len() < IDLE_MAX {
            idle.push(std::mem::take(&mut self.memory));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns a fake `pread` that reads at most `step` bytes per call and, like direct I/O,
    /// rejects unaligned arguments.
    fn strict_pread(
        content: &[u8],
        step: usize,
    ) -> impl FnMut(&mut [u8], u64) -> Result<usize, Errno> + '_ {
        move |buffer, at| {
            let aligned = |value: usize| value.is_multiple_of(ALIGN);
            if !aligned(buffer.as_ptr().addr()) || !aligned(buffer.len()) || !aligned(at as usize) {
                return Err(Errno::INVAL);
            }
            let from = content.get(at as usize..).unwrap_or_default();
            let read = from.len().min(buffer.len()).min(step);
            buffer[..read].copy_from_slice(&from[..read]);
            Ok(read)
        }
    }

    fn content(length: usize) -> Vec<u8> {
        let byte = |at: usize| (at.wrapping_mul(0x9e37_79b9) >> 16) as u8;
        (0..length).map(byte).collect()
    }

    #[test]
    fn every_offset_and_length_returns_correct_bytes() {
        let buffers = Buffers::default();
        let near = |at: usize| [at - 1, at, at + 1];
        let edges = [near(1), near(4096), near(8192), near(69_632), near(81_920)].concat();
        for length in [0, 1, 4095, 4096, 4097, 80_000, 81_920] {
            let content = content(length);
            for step in [4096, 12_288, usize::MAX] {
                for &from in &edges {
                    for &read_len in &edges {
                        let actual = buffers
                            .fill(from as u64, read_len, strict_pread(&content, step))
                            .unwrap();
                        let end = (from + read_len).min(length);
                        let expected = content.get(from..end).unwrap_or_default();
                        assert!(
                            actual == expected,
                            "{read_len} bytes at offset {from} of {length}, {step} per call"
                        );
                    }
                }
            }
        }
    }

    #[test]
    fn interruptions_are_retried_and_errors_are_returned() {
        let buffers = Buffers::default();
        let content = content(10_000);
        let mut inner = strict_pread(&content, 4096);
        let mut calls = 0;
        let actual = buffers.fill(100, 9_000, |buffer, at| {
            calls += 1;
            if calls % 2 == 1 {
                Err(Errno::INTR)
            } else {
                inner(buffer, at)
            }
        });
        assert!(actual.unwrap() == content[100..9_100]);
        let failed = buffers.fill(0, 10, |_, _| Err(Errno::IO));
        assert_eq!(failed, Err(Errno::IO));
    }

    #[test]
    fn released_buffers_are_reused_and_pool_is_bounded() {
        let buffers = Buffers::default();
        let content = content(200_000);
        let read = || {
            buffers
                .fill(0, 200_000, strict_pread(&content, usize::MAX))
                .unwrap()
        };
        let idle = || buffers.0.lock().len();
        let all = read();
        let part = all.slice(5..10);
        drop(all);
        assert_eq!(idle(), 0, "a reader still holds part of the buffer");
        drop(part);
        assert_eq!(idle(), 1);
        let reused = read();
        assert_eq!(idle(), 0);
        let batch: Vec<_> = (0..2 * IDLE_MAX).map(|_| read()).collect();
        drop((reused, batch));
        assert_eq!(idle(), IDLE_MAX);
        let small = buffers
            .fill(0, 100, strict_pread(&content, usize::MAX))
            .unwrap();
        assert_eq!(
            idle(),
            IDLE_MAX,
            "a small read should not use a pooled buffer"
        );
        drop(small);
        assert_eq!(idle(), IDLE_MAX);
    }
}
