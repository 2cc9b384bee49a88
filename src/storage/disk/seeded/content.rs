//! The content of a simulated file: the visible bytes, the durable bytes and the unflushed changes.
//!
//! Applying the pending changes to the durable bytes yields the visible bytes, unless a flush
//! failed or was skipped.

use milena_random::SplitMix64;

/// The size of a sector, which a device writes atomically.
const SECTOR: usize = 512;

/// An unflushed change.
#[derive(Debug, Clone)]
enum Change {
    Write { position: usize, bytes: Vec<u8> },
    Resize(usize),
}

/// The probabilities with which unflushed changes survive a power loss.
#[derive(Debug, Clone, Copy)]
pub(super) struct SurvivalOdds {
    /// The chance in percent that a change survives completely.
    pub(super) whole: u64,
    /// Otherwise, the chance in percent that a write survives in part.
    pub(super) part: u64,
    /// The chance in percent that the file grows without its data, leaving zeroes.
    pub(super) length: u64,
}

impl SurvivalOdds {
    /// Draws random probabilities, ranging from losing everything to losing almost nothing.
    pub(super) fn draw(random: &mut SplitMix64) -> SurvivalOdds {
        SurvivalOdds {
            whole: random.pick(&[0, 20, 50, 80, 95]),
            part: random.pick(&[0, 30, 70]),
            length: random.pick(&[0, 10, 50]),
        }
    }
}

#[derive(Debug, Clone, Default)]
pub(super) struct Content {
    pub(super) visible: Vec<u8>,
    durable: Vec<u8>,
    pending: Vec<Change>,
    /// A new attribute survives a power loss independently of the bytes.
    pub(super) attribute: Option<u64>,
    durable_attribute: Option<u64>,
}

fn write(image: &mut Vec<u8>, position: usize, bytes: &[u8]) {
    if bytes.is_empty() {
        return;
    }
    let end = position + bytes.len();
    if image.len() < end {
        image.resize(end, 0);
    }
    image[position..end].copy_from_slice(bytes);
}

impl Content {
    /// Creates content that is fully durable.
    pub(super) fn settled(bytes: Vec<u8>) -> Content {
        Content {
            durable: bytes.clone(),
            visible: bytes,
            ..Content::default()
        }
    }

    pub(super) fn write(&mut self, position: usize, bytes: &[u8]) {
        write(&mut self.visible, position, bytes);
        if !bytes.is_empty() {
            self.pending.push(Change::Write {
                position,
                bytes: bytes.to_vec(),
            });
        }
    }

    pub(super) fn resize(&mut self, length: usize) {
        if length != self.visible.len() {
            self.visible.resize(length, 0);
            self.pending.push(Change::Resize(length));
        }
    }

    /// Makes all pending changes durable.
    pub(super) fn flush(&mut self) {
        for change in std::mem::take(&mut self.pending) {
            self.apply(&change);
        }
    }

    pub(super) fn flush_attribute(&mut self) {
        self.durable_attribute = self.attribute;
    }

    fn apply(&mut self, change: &Change) {
        match change {
            Change::Write { position, bytes } => write(&mut self.durable, *position, bytes),
            Change::Resize(length) => self.durable.resize(*length, 0),
        }
    }

    /// Simulates a failed flush: some changes become durable, and the rest are marked clean and
    /// lost.
    pub(super) fn fail_flush(&mut self, random: &mut SplitMix64) {
        let odds = SurvivalOdds::draw(random);
        self.settle(odds, random);
    }

    /// Simulates a power loss. Each unflushed change independently survives in full, in part or not
    /// at all.
    pub(super) fn lose_power(&mut self, odds: SurvivalOdds, random: &mut SplitMix64) {
        let length = self.visible.len();
        self.settle(odds, random);
        if self.durable.len() < length && random.percent(odds.length) {
            let length = self.durable.len() + 1 + random.index(length - self.durable.len());
            self.durable.resize(length, 0);
        }
        self.visible = self.durable.clone();
        if self.attribute != self.durable_attribute && random.percent(50) {
            self.flush_attribute();
        }
        self.attribute = self.durable_attribute;
    }

    fn settle(&mut self, odds: SurvivalOdds, random: &mut SplitMix64) {
        for change in std::mem::take(&mut self.pending) {
            if random.percent(odds.whole) {
                self.apply(&change);
            } else if let Change::Write { position, bytes } = &change
                && random.percent(odds.part)
            {
                self.tear(*position, bytes, random);
            }
        }
    }

    /// Persists part of a write: either a prefix or a random subset of its sectors.
    fn tear(&mut self, position: usize, bytes: &[u8], random: &mut SplitMix64) {
        if random.percent(50) {
            let kept = random.index(bytes.len() + 1);
            return write(&mut self.durable, position, &bytes[..kept]);
        }
        let mut from = 0;
        while from < bytes.len() {
            let sector_end = (position + from) / SECTOR * SECTOR + SECTOR;
            let until = (sector_end - position).min(bytes.len());
            if random.percent(50) {
                write(&mut self.durable, position + from, &bytes[from..until]);
            }
            from = until;
        }
    }

    /// Flips a bit in both the visible and the durable bytes, like media corruption.
    pub(super) fn flip_bit(&mut self, position: usize, bit: u8) {
        for image in [&mut self.visible, &mut self.durable] {
            if let Some(byte) = image.get_mut(position) {
                *byte ^= 1 << (bit & 7);
            }
        }
    }
}
