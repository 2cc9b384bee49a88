//! The content of a [`super::MemoryDisk`] file, stored as a sequence of immutable pieces.
//!
//! An append adds a piece and an overwrite replaces pieces, so readers and clones share bytes
//! without copying. Small neighbours are merged, and each byte is copied only a few times. The
//! pieces are contiguous and non-empty, and their sizes add up to `length`.

use std::io::IoSlice;

use bytes::Bytes;

/// The maximum size of a merged piece. It is large enough to make the overhead per piece
/// negligible, and small enough that a typical batch is never copied.
const MERGED_BYTES_MAX: usize = 16 << 10;

#[derive(Debug, Clone)]
struct Piece {
    start: usize,
    bytes: Bytes,
}

/// The bytes of one file. Clones share them.
#[derive(Debug, Clone, Default)]
pub(super) struct Content {
    pieces: Vec<Piece>,
    length: usize,
}

impl Content {
    pub(super) fn length(&self) -> usize {
        self.length
    }

    /// Writes the slices consecutively at `position`, filling any gap before it with zeroes.
    pub(super) fn write(&mut self, slices: &[IoSlice<'_>], position: usize) {
        let mut bytes = Vec::with_capacity(slices.iter().map(|slice| slice.len()).sum());
        for slice in slices {
            bytes.extend_from_slice(slice);
        }
        self.put(bytes.into(), position);
    }

    /// Truncates the content, or extends it with zeroes.
    pub(super) fn resize(&mut self, length: usize) {
        if length > self.length {
            self.push(vec![0; length - self.length].into());
            return;
        }
        while let Some(last) = self.pieces.last_mut() {
            if last.start >= length {
                self.pieces.pop();
                continue;
            }
            last.bytes.truncate(length - last.start);
            break;
        }
        self.length = length;
    }

    /// Returns up to `length` bytes at `position` without copying, stopping at the end of the
    /// piece. The result is empty at the end of the content.
    pub(super) fn piece_at(&self, position: usize, length: usize) -> Bytes {
        let tail = self.pieces.partition_point(|piece| piece.start <= position);
        let Some(piece) = tail.checked_sub(1).and_then(|at| self.pieces.get(at)) else {
            return Bytes::new();
        };
        let from = (position - piece.start).min(piece.bytes.len());
        let until = from.saturating_add(length).min(piece.bytes.len());
        piece.bytes.slice(from..until)
    }

    /// Appends up to `length` bytes of `other`, starting at `position`.
    pub(super) fn append_from(&mut self, other: &Content, mut position: usize, length: usize) {
        let end = position.saturating_add(length).min(other.length);
        while position < end {
            let piece = other.piece_at(position, end - position);
            position += piece.len();
            self.push(piece);
        }
    }

    fn put(&mut self, bytes: Bytes, position: usize) {
        if position >= self.length {
            if position > self.length && !bytes.is_empty() {
                self.resize(position);
            }
            return self.push(bytes);
        }
        let mut tail = Content::default();
        let end = position.saturating_add(bytes.len());
        tail.append_from(self, end, self.length.saturating_sub(end));
        self.resize(position);
        self.push(bytes);
        self.append_from(&tail, 0, tail.length);
    }

    /// Appends a piece and merges it with small predecessors. A merge grows a piece by at least
    /// half, which bounds how often a byte is copied.
    fn push(&mut self, bytes: Bytes) {
        if bytes.is_empty() {
            return;
        }
        self.length += bytes.len();
        let mut from = self.pieces.len();
        let mut merged = bytes.len();
        while let Some(before) = from.checked_sub(1).and_then(|at| self.pieces.get(at)) {
            let length = before.bytes.len();
            if merged + length > MERGED_BYTES_MAX || length > merged.saturating_mul(2) {
                break;
            }
            merged += length;
            from -= 1;
        }
        let start = self.length - merged;
        let bytes = if from == self.pieces.len() {
            bytes
        } else {
            let mut together = Vec::with_capacity(merged);
            for piece in self.pieces.drain(from..) {
                together.extend_from_slice(&piece.bytes);
            }
            together.extend_from_slice(&bytes);
            together.into()
        };
        self.pieces.push(Piece { start, bytes });
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn all(content: &Content) -> Vec<u8> {
        let mut bytes = Vec::new();
        let mut position = 0;
        while position < content.length() {
            let piece = content.piece_at(position, usize::MAX);
            assert!(!piece.is_empty());
            position += piece.len();
            bytes.extend_from_slice(&piece);
        }
        bytes
    }

    #[derive(Debug, Clone)]
    enum Step {
        Write(usize, usize, u8),
        Resize(usize),
    }

    fn step() -> impl Strategy<Value = Step> {
        prop_oneof![
            4 => (0usize..60_000, 0usize..9_000, any::<u8>())
                .prop_map(|(position, length, byte)| Step::Write(position, length, byte)),
            1 => (0usize..60_000).prop_map(Step::Resize),
        ]
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]
        #[test]
        fn content_behaves_like_a_vector(steps in proptest::collection::vec(step(), 0..40)) {
            let mut content = Content::default();
            let mut plain = Vec::new();
            for step in steps {
                match step {
                    Step::Write(position, length, byte) => {
                        content.write(&[IoSlice::new(&vec![byte; length])], position);
                        if length > 0 {
                            plain.resize(plain.len().max(position + length), 0);
                            plain[position..position + length].fill(byte);
                        }
                    }
                    Step::Resize(length) => {
                        content.resize(length);
                        plain.resize(length, 0);
                    }
                }
                prop_assert_eq!(content.length(), plain.len());
            }
            prop_assert_eq!(all(&content), plain);
        }
    }

    #[test]
    fn small_writes_are_merged_and_large_ones_are_not_copied() {
        let mut content = Content::default();
        for _ in 0..100_000 {
            content.write(&[IoSlice::new(&[7; 100])], content.length());
        }
        let pieces = content.pieces.len();
        assert!(pieces < 10_000_000 / MERGED_BYTES_MAX * 4, "{pieces}");
        let mut content = Content::default();
        content.write(&[IoSlice::new(&[1; MERGED_BYTES_MAX])], 0);
        let kept = content.piece_at(0, MERGED_BYTES_MAX);
        content.write(&[IoSlice::new(&[2; 10])], MERGED_BYTES_MAX);
        let again = content.piece_at(0, MERGED_BYTES_MAX);
        assert_eq!(kept.as_ptr(), again.as_ptr(), "shared, not copied");
    }
}
