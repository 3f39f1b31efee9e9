//! A password prompt on the terminal.
//!
//! In: a prompt. Out: the line that was typed.
//!
//! Invariants:
//! * the password is not shown, and the terminal's settings are restored, also after Ctrl-C.
//!
//! See also: passwords in files (`transport`).

use std::io;

use nix::sys::termios::{LocalFlags, SetArg, SpecialCharacterIndices, tcgetattr, tcsetattr};

/// The byte that a terminal sends for Ctrl-C.
const INTERRUPT: u8 = 3;

/// Reads a line from the terminal without echo.
pub fn prompt_password(prompt: &str) -> io::Result<String> {
    let input = io::stdin();
    let shown = tcgetattr(&input)?;
    let mut unseen = shown.clone();
    // Ctrl-C ends the line instead of the process, which would leave the terminal without echo.
    unseen.local_flags.remove(LocalFlags::ECHO | LocalFlags::ISIG);
    unseen.control_chars[SpecialCharacterIndices::VEOL as usize] = INTERRUPT;
    tcsetattr(&input, SetArg::TCSAFLUSH, &unseen)?;
    eprint!("{prompt}");
    let line = read_line();
    tcsetattr(&input, SetArg::TCSADRAIN, &shown)?;
    line
}

fn read_line() -> io::Result<String> {
    let mut bytes = Vec::new();
    let mut byte = [0];
    while io::Read::read(&mut io::stdin().lock(), &mut byte)? == 1 && byte[0] != b'\n' {
        if byte[0] == INTERRUPT {
            return Err(io::ErrorKind::Interrupted.into());
        }
        bytes.push(byte[0]);
    }
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}
