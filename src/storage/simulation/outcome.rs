//! Decides whether a recovered log is in a state that its model allowed before the crash.

use super::checks::ensure;
use super::model::{Fault, Model, StoredBatch};
use super::script::CrashKind;

/// Checks that the recovered batches and offsets are a possible outcome, and adopts them.
pub(super) fn reconcile(
    model: &mut Model,
    found: Vec<StoredBatch>,
    (start, end): (i64, i64),
    how: CrashKind,
) -> Result<(), Fault> {
    let known = |offset: i64| {
        model
            .batches
            .iter()
            .chain(&model.maybe)
            .find(|kept| kept.base() == offset)
    };
    let mut settled = Vec::new();
    for batch in &found {
        let Some(kept) = known(batch.base()) else {
            return Err(format!("{:?} was never appended", batch.header));
        };
        ensure!(
            kept.bytes == batch.bytes,
            "{:?} became {:?}",
            kept.header,
            batch.header
        );
        settled.push(kept.clone());
    }
    ensure!(
        start >= model.floor,
        "the start {start} is below the checkpoint's {}",
        model.floor
    );
    let nothing_kept = how == CrashKind::PowerLoss && model.flushed <= model.start;
    let start_max = model.start_max.max(model.start);
    ensure!(
        start <= start_max || nothing_kept,
        "the start {start} is beyond {start_max}"
    );
    let mut want = match how {
        CrashKind::PowerLoss => model.flushed,
        CrashKind::Kill if model.visible().next().is_none() => model.floor,
        CrashKind::Kill => model.end,
    };
    if let Some(cut) = model.cut {
        want = want.min(model.boundary(cut));
    }
    ensure!(end >= want, "it ends at {end}, but must reach {want}");
    let mut expected = None;
    for kept in &settled {
        let gap = expected.is_some_and(|expected| expected != kept.base());
        ensure!(!gap, "a hole before {} of {start} to {end}", kept.base());
        expected = Some(kept.next());
    }
    let last = settled.last().map_or(start, StoredBatch::next);
    ensure!(last == end, "it ends at {end}, its batches at {last}");
    model.batches.retain(|kept| kept.next() <= start);
    for kept in settled {
        model.note_written(&kept)?;
        model.batches.push(kept);
    }
    model.maybe.clear();
    model.cut = None;
    (model.start, model.end) = (start, end);
    model.start_max = start;
    model.flushed = model.flushed.min(end);
    model.high_watermark = model.high_watermark.clamp(start, end);
    Ok(())
}
