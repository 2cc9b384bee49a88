//! Finds the delimiter and the header of CSV, and reads its rows with their line numbers.

use csv::StringRecord;

/// The delimiters that are recognized. If several fit equally well, the last one is taken.
const DELIMITERS: [u8; 4] = *b"|,;\t";
/// The number of rows that decide on the delimiter, and among which the header must be.
const SAMPLE_ROWS: usize = 100;

/// A row that has at least one filled cell.
pub(super) struct RawRow<'a> {
    pub(super) line: u64,
    pub(super) cells: StringRecord,
    /// The row as it is in the file.
    pub(super) text: &'a str,
    follows_blank_line: bool,
}

impl RawRow<'_> {
    fn filled(&self) -> usize {
        self.cells
            .iter()
            .filter(|cell| !cell.trim().is_empty())
            .count()
    }
}

/// Returns the rows that are not blank.
pub(super) fn rows(text: &str, delimiter: u8) -> impl Iterator<Item = RawRow<'_>> {
    let mut reader = csv::ReaderBuilder::new()
        .delimiter(delimiter)
        .has_headers(false)
        .flexible(true)
        .from_reader(text.as_bytes());
    // The reader's own positions include the blank lines before a row, and ignore lone CRs.
    let mut end = 0;
    let mut line = 1;
    let mut counted = 0;
    let all = std::iter::from_fn(move || {
        let mut cells = StringRecord::new();
        let read = reader.read_record(&mut cells);
        read.expect("the text is UTF-8, in memory, and may have any number of cells")
            .then_some(())?;
        let previous_end = std::mem::replace(&mut end, reader.position().byte() as usize);
        let row = text[previous_end..end].trim_start_matches(['\r', '\n']);
        let start = end - row.len();
        let row = row.trim_end_matches(['\r', '\n']);
        let breaks_before = line_breaks(&text[counted..start]);
        line += breaks_before;
        counted = start + row.len();
        let first_line = line;
        line += line_breaks(row);
        Some(RawRow {
            line: first_line,
            cells,
            text: row,
            follows_blank_line: breaks_before > 1,
        })
    });
    all.filter(|row| row.filled() > 0)
}

pub(super) fn line_breaks(text: &str) -> u64 {
    (text.matches(['\n', '\r']).count() - text.matches("\r\n").count()) as u64
}

/// Where the table of a file is.
#[derive(Clone, Copy)]
pub(super) struct Layout {
    pub(super) delimiter: u8,
    /// The number of rows above the header, which are a title.
    pub(super) title_rows: usize,
}

impl Layout {
    /// Chooses the delimiter with which the most rows have as many cells as their header.
    pub(super) fn detect(text: &str, given: Option<u8>) -> Layout {
        // Excel reads the delimiter from such a first line.
        let declared = match text
            .lines()
            .next()
            .unwrap_or_default()
            .trim_matches('"')
            .as_bytes()
        {
            [b's', b'e', b'p', b'=', delimiter] => Some(*delimiter),
            _ => None,
        };
        let known = given.or(declared);
        let fit = |delimiter: u8| {
            let skipped = usize::from(declared.is_some());
            let sample = Vec::from_iter(rows(text, delimiter).skip(skipped).take(SAMPLE_ROWS));
            let titles = title_rows(&sample);
            let width = sample.get(titles).map_or(0, |header| header.cells.len());
            let fitting = sample[titles..]
                .iter()
                .filter(|row| width > 1 && row.cells.len() == width);
            let layout = Layout {
                delimiter,
                title_rows: skipped + titles,
            };
            (
                (fitting.count(), width, delimiter == b',' && width < 2),
                layout,
            )
        };
        let candidates = known.as_ref().map_or(&DELIMITERS[..], std::slice::from_ref);
        let best = candidates
            .iter()
            .copied()
            .map(fit)
            .max_by_key(|(score, _)| *score);
        best.expect("there is a delimiter").1
    }
}

/// Rows with one filled cell are a title if a spreadsheet has padded them, or if a blank line
/// follows. Otherwise the first of them may be the header of a single column.
fn title_rows(sample: &[RawRow<'_>]) -> usize {
    let is_header = |at: &usize| {
        let is_padded = sample[..*at]
            .last()
            .is_some_and(|title| title.cells.len() > 1);
        // A space after a comma suggests a sentence or an address.
        let is_wide =
            sample[*at].filled() > 2 && !sample[*at].cells.iter().any(|cell| cell.starts_with(' '));
        is_padded || is_wide || sample[*at].follows_blank_line
    };
    sample
        .iter()
        .position(|row| row.filled() > 1)
        .filter(is_header)
        .unwrap_or(0)
}
