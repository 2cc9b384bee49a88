//! Streaming Zstandard decompression with a reusable context.
//!
//! Invariant: the stream ends only where both a frame and the input end. The library rejects
//! windows larger than 128 MiB.

use zstd::zstd_safe::{self, DCtx, InBuffer, OutBuffer, ResetDirective};

/// Reads one frame or several.
pub(crate) struct ZstdReader<'a> {
    input: &'a [u8],
    context: &'a mut DCtx<'static>,
    /// Whether the last step ended a frame.
    between_frames: bool,
    fresh: bool,
    /// The most memory that the frame's window may fill.
    window_bytes_max: usize,
    produced_bytes: usize,
}

impl<'a> ZstdReader<'a> {
    /// Creates a reader over `input`. The first read resets `context`.
    pub(super) fn new(
        input: &'a [u8],
        context: &'a mut DCtx<'static>,
        window_bytes_max: usize,
    ) -> Self {
        ZstdReader {
            input,
            context,
            between_frames: false,
            fresh: true,
            window_bytes_max,
            produced_bytes: 0,
        }
    }

    /// Decompresses the next bytes; 0 at the end.
    pub(super) fn read(&mut self, out: &mut [u8]) -> Result<usize, String> {
        if std::mem::take(&mut self.fresh) {
            self.context
                .reset(ResetDirective::SessionOnly)
                .map_err(describe)?;
        }
        loop {
            if self.input.is_empty() && self.between_frames {
                return Ok(0);
            }
            let mut input = InBuffer::around(self.input);
            let mut output = OutBuffer::around(&mut *out);
            let hint = self
                .context
                .decompress_stream(&mut output, &mut input)
                .map_err(describe)?;
            let consumed = input.pos();
            let produced = output.pos();
            self.input = &self.input[consumed..];
            self.between_frames = hint == 0;
            self.produced_bytes += produced;
            // The window takes memory only as far as it has been filled.
            let max = self.window_bytes_max;
            if self.produced_bytes > max && self.context.sizeof() > max {
                return Err(format!(
                    "its window needs more than {max} bytes of the broker's memory; lower the compression level or the batch size"
                ));
            }
            if produced > 0 {
                return Ok(produced);
            }
            if consumed == 0 && !(self.between_frames && self.input.is_empty()) {
                return Err("the frame is truncated".to_owned());
            }
        }
    }
}

fn describe(code: zstd_safe::ErrorCode) -> String {
    zstd_safe::get_error_name(code).to_owned()
}
