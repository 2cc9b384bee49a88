//! Follows the record boundaries of an incoming TLS stream.
//!
//! rustls buffers an incomplete record without reporting its size. The stream needs that size to
//! know how many more bytes the socket must deliver.

/// The length of a record header, whose last two bytes are the length of the body.
const HEADER_BYTES: usize = 5;

/// The progress within the current record.
#[derive(Debug, Default)]
pub(super) struct RecordProgress {
    header: [u8; HEADER_BYTES],
    received: usize,
}

impl RecordProgress {
    /// The bytes of the incomplete record that have been received, including its header.
    pub(super) fn received(&self) -> usize {
        self.received
    }

    /// Accounts for the next bytes of the stream.
    pub(super) fn advance(&mut self, mut bytes: &[u8]) {
        while let Some(first) = bytes.first() {
            let taken = match self.header.get_mut(self.received) {
                Some(byte) => {
                    *byte = *first;
                    1
                }
                None => bytes.len().min(self.length() - self.received),
            };
            bytes = &bytes[taken..];
            self.received += taken;
            // While the header is incomplete, the length is stale but exceeds `received`.
            if self.received == self.length() {
                self.received = 0;
            }
        }
    }

    fn length(&self) -> usize {
        let [.., high, low] = self.header;
        HEADER_BYTES + usize::from(u16::from_be_bytes([high, low]))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_incomplete_record_is_measured_however_the_stream_is_split() {
        let mut stream = Vec::new();
        let mut expected = Vec::new();
        for length in [300u16, 0, 1, 16_384, 0, 256] {
            stream.extend([23, 3, 3]);
            stream.extend(length.to_be_bytes());
            stream.extend(vec![9; length.into()]);
            expected.extend(0..HEADER_BYTES + usize::from(length));
        }
        expected.push(0);
        for piece in [1, 2, 7, 304, 4096, stream.len()] {
            let mut progress = RecordProgress::default();
            let mut position = 0;
            for bytes in stream.chunks(piece) {
                progress.advance(bytes);
                position += bytes.len();
                assert_eq!(progress.received(), expected[position], "pieces of {piece}");
            }
        }
    }
}
