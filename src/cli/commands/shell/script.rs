//! The lines of a script on standard input.
//!
//! Invariants:
//! * no command gets bytes that are no text. A file with such bytes runs nothing, and a pipe runs the lines before them.

use std::fs::File;
use std::io::{self, Read as _};
use std::os::fd::AsFd as _;

use quorate_base::text::{self, NotText};

/// Returns the lines. Those of a pipe come one by one, since its writer may wait for each result.
pub(super) fn lines() -> io::Result<Box<dyn Iterator<Item = io::Result<String>>>> {
    let mut input = File::from(io::stdin().as_fd().try_clone_to_owned()?);
    if input.metadata()?.is_file() {
        let mut bytes = Vec::new();
        input.read_to_end(&mut bytes)?;
        let script = text::decode_commented(bytes, is_comment)?;
        return Ok(Box::new(Vec::from_iter(script.lines().map(str::to_owned)).into_iter().map(Ok)));
    }

    Ok(Box::new(text::decode_lines(io::BufReader::new(input)).zip(1..).map(|(line, number)| {
        let line = line?;
        if !text::is_text(&line) && !is_comment(line.trim_start()) {
            return Err(NotText(number).into());
        }
        Ok(text::with_placeholders(line.lines().next().unwrap_or_default()))
    })))
}

/// As in zkCli, such a line is an unknown command, after which the script goes on.
fn is_comment(line: &str) -> bool {
    line.starts_with('#')
}
