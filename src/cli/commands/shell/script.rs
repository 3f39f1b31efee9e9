//! The lines of a script on standard input.
//!
//! Invariants:
//! * no command gets bytes that are no text. A file with such bytes runs nothing, and a pipe runs the lines before them.

use std::fs::File;
use std::io::{self, Read, Seek as _, SeekFrom};
use std::os::fd::AsFd as _;

use quorate_base::text::{self, NotText};

/// Returns the lines. Those of a pipe come one by one, since its writer may wait for each result.
pub(super) fn lines() -> io::Result<impl Iterator<Item = io::Result<String>>> {
    let mut input = File::from(io::stdin().as_fd().try_clone_to_owned()?);
    if input.metadata()?.is_file() {
        let start = input.stream_position()?;
        decode(&input).try_for_each(|line| line.map(drop))?;
        input.seek(SeekFrom::Start(start))?;
    }
    Ok(decode(input))
}

fn decode(input: impl Read) -> impl Iterator<Item = io::Result<String>> {
    text::decode_lines(io::BufReader::new(input)).zip(1..).map(|(line, number)| {
        let line = line?;
        if !text::is_text(&line) && !is_comment(line.trim_start()) {
            return Err(NotText(number).into());
        }
        Ok(text::with_placeholders(line.lines().next().unwrap_or_default()))
    })
}

/// As in zkCli, such a line is an unknown command, after which the script goes on.
fn is_comment(line: &str) -> bool {
    line.starts_with('#')
}
