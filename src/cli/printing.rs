//! Writes to standard output and standard error.
//!
//! Invariant: a command whose output could not be written does not exit with status 0.

use std::io::{ErrorKind, IsTerminal as _, Write as _};
use std::process::ExitCode;
use std::sync::atomic::{AtomicBool, Ordering};

use crate::terminal;

static HAS_LOST_OUTPUT: AtomicBool = AtomicBool::new(false);
static HAS_OUTPUT_ENDED: AtomicBool = AtomicBool::new(false);

/// Prints the last output of a command, and returns its exit status.
pub(crate) fn print(text: &str) -> ExitCode {
    print_part(text);
    final_status(ExitCode::SUCCESS)
}

/// Like [`print()`], for text whose control characters are meant for the terminal.
pub(crate) fn print_unescaped(text: &str) -> ExitCode {
    write_output(text);
    final_status(ExitCode::SUCCESS)
}

/// Prints to standard output. On a terminal, control characters are escaped.
pub(crate) fn print_part(text: &str) {
    if std::io::stdout().is_terminal() {
        write_output(&terminal::escape_controls(text));
    } else {
        write_output(text);
    }
}

fn write_output(text: &str) {
    let mut output = std::io::stdout().lock();
    // Flush, because a prompt does not end with a newline.
    let written = output
        .write_all(text.as_bytes())
        .and_then(|()| output.flush());
    check_output(written);
}

/// Reports the first failure to write the output. A closed pipe (`| head`) is not one.
pub(crate) fn check_output(written: std::io::Result<()>) {
    HAS_OUTPUT_ENDED.fetch_or(written.is_err(), Ordering::Relaxed);
    if let Err(error) = written
        && error.kind() != ErrorKind::BrokenPipe
        && !HAS_LOST_OUTPUT.swap(true, Ordering::Relaxed)
    {
        print_error(&format!("cannot write to standard output: {error}"));
    }
}

/// Whether standard output has failed or was closed. Long-running commands then stop.
pub(crate) fn has_output_ended() -> bool {
    HAS_OUTPUT_ENDED.load(Ordering::Relaxed)
}

/// Turns a success into a failure if output was lost.
pub(crate) fn final_status(status: ExitCode) -> ExitCode {
    if status == ExitCode::SUCCESS && HAS_LOST_OUTPUT.load(Ordering::Relaxed) {
        ExitCode::FAILURE
    } else {
        status
    }
}

/// Prints a warning on standard error.
pub(crate) fn warn(message: &str) {
    let message = terminal::escape_controls(message);
    let _ = writeln!(std::io::stderr().lock(), "warning: {message}");
}

/// Prints an error message on standard error.
pub(crate) fn print_error(message: &str) {
    let message = terminal::escape_controls(message);
    let mut errors = std::io::stderr().lock();
    let name = terminal::styled(terminal::ERROR, "milena:", &errors);
    let _ = writeln!(errors, "{name} {message}");
}

/// Prints an error message, and returns exit status 1.
pub(crate) fn fail(message: &str) -> ExitCode {
    print_error(message);
    ExitCode::FAILURE
}
