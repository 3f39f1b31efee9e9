//! Passwords from a file, or from a prompt on the terminal.
//!
//! Invariants:
//! * the password is not shown, and the terminal's settings are restored, also after Ctrl-C.

use std::io::{self, IsTerminal as _};
use std::path::Path;

use anyhow::{Context as _, ensure};
use nix::sys::termios::{LocalFlags, SetArg, SpecialCharacterIndices, tcgetattr, tcsetattr};
use quorate_base::text;
use quorate_security::Secret;
use quorate_tools::admin_port::Credential;

/// The byte that a terminal sends for Ctrl-C.
const INTERRUPT: u8 = 3;

/// Returns the first line of a file with a password.
pub fn first_line(file: &Path) -> anyhow::Result<Secret> {
    let line = std::fs::File::open(file).and_then(text::read).and_then(text::decode_first_line);
    let line = line.with_context(|| format!("cannot read {}", file.display()))?;
    if line.ends_with([' ', '\t']) {
        eprintln!("quorate: the password in {} ends in a blank, which counts as part of it", file.display());
    }
    Ok(Secret::new(line))
}

pub fn prompt_sasl_password(user: &str) -> anyhow::Result<Secret> {
    ensure!(
        io::stdin().is_terminal(),
        "no password for {user}, and no terminal to ask on; pass --sasl-password-file, or set QUORATE_SASL_PASSWORD_FILE"
    );
    let password = prompt_password(&format!("Password for {user}: ")).context("cannot read a password")?;
    eprintln!();
    Ok(Secret::new(password))
}

/// Asks for a credential for the admin port of `host`, after showing that server's advice.
pub fn prompt_credential(host: &str, advice: Option<&str>) -> anyhow::Result<Credential> {
    // The lock keeps any progress out of the prompt.
    let _screen = io::stderr().lock();
    advice.iter().for_each(|advice| eprintln!("{host}: {advice}"));
    let prompt = format!("Token or USER:PASSWORD for {host}, of an administrator: ");
    let line = prompt_password(&prompt).context("cannot read a password")?;
    eprintln!();
    Credential::parse(&line)
}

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
    text::decode_strict(bytes)
        .map_err(|_| io::Error::other("found bytes that are no text; set the terminal to UTF-8"))
}
