//! The options of `milena produce` for files of values, and the choice of a file's format.

use std::fs::File;
use std::io::{BufReader, Read as _};
use std::os::fd::AsFd as _;
use std::path::{Path, PathBuf};

use clap::Args;

use super::InputFormat;
use super::json_splitter::JsonSplitter;
use milena_client::record_json::{JsonRecord, members};
use milena_toolkit::csv::ColumnType;
use milena_toolkit::csv::table::{Options, Table};

/// CSV is read as a whole, because the type of a column depends on all its cells.
const CSV_BYTES_MAX: u64 = 1 << 30;
/// The part of a JSON file in which its first object is expected.
const SNIFFED_BYTES_MAX: u64 = 16 << 20;

#[derive(Debug, Args)]
#[command(next_help_heading = "File options")]
pub(super) struct FileArguments {
    /// Read this file instead of standard input. Without --input, its extension selects the format
    #[arg(long, value_name = "FILE")]
    file: Option<PathBuf>,
    /// Column of CSV or field of the documents that is the key, such as customer.id
    #[arg(
        long,
        alias = "key-column",
        value_name = "FIELD",
        conflicts_with = "key"
    )]
    pub(super) key_field: Option<String>,
    /// Type of a column of CSV: text, number, boolean or any (repeatable) [default: text, unless all
    /// its cells are plain numbers, booleans or JSON]
    #[arg(long, value_name = "NAME=TYPE", value_parser = column)]
    column: Vec<(String, ColumnType)>,
    /// Delimiter of CSV [default: the comma, semicolon, tab or bar that fits]
    #[arg(long, value_name = "CHARACTER", value_parser = delimiter)]
    delimiter: Option<u8>,
    /// Read cells such as 3,20 as numbers
    #[arg(long)]
    decimal_comma: bool,
}

fn column(text: &str) -> Result<(String, ColumnType), &'static str> {
    let typed = text.rsplit_once('=').and_then(|(name, kind)| {
        let (_, kind) = ColumnType::NAMES
            .iter()
            .find(|(known, _)| *known == kind.trim())?;
        Some((name.trim().to_owned(), *kind))
    });
    typed.ok_or("expected NAME=text, NAME=number, NAME=boolean or NAME=any")
}

fn delimiter(text: &str) -> Result<u8, &'static str> {
    match text.as_bytes() {
        br"\t" | b"tab" => Ok(b'\t'),
        [byte] if !b"\"\r\n".contains(byte) => Ok(*byte),
        _ => Err("expected one ASCII character, or tab"),
    }
}

impl FileArguments {
    /// Opens the file, or else standard input.
    pub(super) fn open(&self) -> Result<File, String> {
        match self.path() {
            Some(path) => {
                File::open(path).map_err(|error| format!("cannot read {}: {error}", path.display()))
            }
            None => {
                let input = std::io::stdin().as_fd().try_clone_to_owned();
                input
                    .map(File::from)
                    .map_err(|error| format!("cannot read standard input: {error}"))
            }
        }
    }

    fn path(&self) -> Option<&Path> {
        self.file.as_deref().filter(|path| *path != Path::new("-"))
    }

    /// Returns the format that was given, or else the one that the name of the file suggests.
    pub(super) fn format(&self, given: Option<InputFormat>) -> Result<InputFormat, String> {
        let extension = self.path().and_then(Path::extension).unwrap_or_default();
        let format = match (given, &*extension.to_string_lossy().to_lowercase()) {
            (Some(format), _) => format,
            (None, "csv" | "tsv" | "xls" | "xlsx" | "ods") => InputFormat::Csv,
            (None, "json" | "jsonl" | "ndjson") if is_export(self.open()?) => InputFormat::Json,
            (None, "json" | "jsonl" | "ndjson") => InputFormat::Documents,
            (None, _) => InputFormat::Lines,
        };
        let is_csv = |path: PathBuf| path.extension().is_some_and(|extension| extension == "csv");
        if given.is_none()
            && self.path().is_none()
            && std::fs::read_link("/proc/self/fd/0").is_ok_and(is_csv)
        {
            crate::warn(
                "each line is sent as a record, also the header; for one record per row, pass --input csv",
            );
        }
        let has_csv_options =
            !self.column.is_empty() || self.delimiter.is_some() || self.decimal_comma;
        if has_csv_options && format != InputFormat::Csv {
            return Err(
                "--column, --delimiter and --decimal-comma apply only with --input csv".to_owned(),
            );
        }
        if self.key_field.is_some() && !format.has_plain_values() {
            return Err(
                "--key-field applies only with --input csv or --input documents".to_owned(),
            );
        }
        Ok(format)
    }

    pub(super) fn read_table(&self, input: File) -> Result<Table, String> {
        let size = input
            .metadata()
            .map_or(0, |status| status.len().min(CSV_BYTES_MAX));
        let mut bytes = Vec::with_capacity(size as usize + 1);
        let read = input.take(CSV_BYTES_MAX + 1).read_to_end(&mut bytes);
        if read.map_err(|error| format!("cannot read the input: {error}"))? as u64 > CSV_BYTES_MAX {
            return Err("the CSV is larger than 1 GiB; split it into several files".to_owned());
        }
        let options = Options {
            delimiter: self.delimiter,
            has_decimal_comma: self.decimal_comma,
            types: self.column.clone(),
        };
        Table::parse(bytes, &options).map_err(|error| error.to_string())
    }
}

/// Whether the first object is a record with its position, and not a document that happens to have
/// a `value`.
fn is_export(file: File) -> bool {
    let mut splitter = JsonSplitter::default();
    let mut bytes = BufReader::new(file.take(SNIFFED_BYTES_MAX))
        .bytes()
        .map_while(Result::ok);
    bytes
        .find_map(|byte| splitter.push(byte))
        .is_some_and(|first| {
            let has = |wanted: &str| members(&first.bytes).any(|(name, _)| name == wanted);
            JsonRecord::parse(&first.bytes).is_ok() && has("partition") && has("offset")
        })
}
