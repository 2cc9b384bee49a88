//! Iterates over consecutive batches, as in a segment or a fetch response.
//!
//! Called by `storage` (recovery, follower appends) and by `api`. Every yielded batch is complete,
//! but neither its checksum nor its records are verified.

use super::batch_header::{BatchError, BatchHeader};

/// Iterates over the whole batches at the start of `bytes`.
pub fn batches(bytes: &[u8]) -> Batches<'_> {
    Batches {
        bytes,
        position: 0,
        failed: false,
    }
}

/// An iterator over complete batches. It ends at a partial batch, and after the first error.
#[derive(Debug, Clone)]
pub struct Batches<'a> {
    bytes: &'a [u8],
    position: usize,
    failed: bool,
}

impl<'a> Batches<'a> {
    /// Returns the total size of the batches yielded so far, which is where a torn tail is
    /// truncated.
    pub fn whole_bytes(&self) -> usize {
        self.position
    }

    /// Returns the unconsumed bytes. After the last batch, these are the torn tail.
    pub fn rest(&self) -> &'a [u8] {
        &self.bytes[self.position..]
    }
}

impl<'a> Iterator for Batches<'a> {
    type Item = Result<(BatchHeader, &'a [u8]), BatchError>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.failed || self.position == self.bytes.len() {
            return None;
        }
        let rest = self.rest();
        let header = match BatchHeader::parse(rest) {
            Ok(header) => header,
            Err(BatchError::Partial { .. }) => return None,
            Err(error) => {
                self.failed = true;
                return Some(Err(error));
            }
        };
        let batch = rest.get(..header.size())?;
        self.position += batch.len();
        Some(Ok((header, batch)))
    }
}

#[cfg(test)]
mod tests {
    use crate::model::Timestamp;

    use super::super::BatchBuilder;
    use super::*;

    fn batch(values: &[&str]) -> Vec<u8> {
        let mut builder = BatchBuilder::new();
        for value in values {
            builder.append(Timestamp(1), None, Some(value.as_bytes()), &[]);
        }
        builder.build().unwrap().to_vec()
    }

    #[test]
    fn iteration_stops_at_a_torn_tail() {
        let first = batch(&["a"]);
        let second = batch(&["b", "c"]);
        let bytes = [first.as_slice(), &second, &first].concat();
        for torn in [1, 11, 12, 17, 60, 61, first.len() - 1] {
            let whole = first.len() + second.len();
            let mut walk = batches(&bytes[..whole + torn]);
            assert_eq!(walk.next().unwrap().unwrap().1, first);
            let (header, found) = walk.next().unwrap().unwrap();
            assert_eq!((header.records_count, found), (2, second.as_slice()));
            assert!(walk.next().is_none());
            assert_eq!(walk.whole_bytes(), whole);
            assert_eq!(walk.rest().len(), torn);
        }
    }

    #[test]
    fn invalid_length_ends_iteration_with_an_error() {
        let mut bytes = batch(&["a"]);
        let whole = bytes.len();
        bytes.extend_from_slice(&[0; 100]);
        bytes[whole + 16] = 2;
        let mut walk = batches(&bytes);
        assert!(walk.next().unwrap().is_ok());
        assert_eq!(walk.next(), Some(Err(BatchError::Length(0))));
        assert_eq!(walk.next(), None);
        assert_eq!(walk.whole_bytes(), whole);
    }

    #[test]
    fn length_beyond_the_input_is_a_torn_tail() {
        let mut bytes = batch(&["a"]);
        bytes[8..12].copy_from_slice(&i32::MAX.to_be_bytes());
        assert!(batches(&bytes).next().is_none());
    }
}
