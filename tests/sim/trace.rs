//! The trace of a run: a running hash, and lines of text on request.
//!
//! In: numbers and bytes of all events. Out: a hash that two runs of one seed must share.
//!
//! Invariants:
//! * the hash depends on every number given and on their order;
//! * text is created only on request, so that other runs do not pay for it.
//!
//! See also: the traced events (`world`).

use std::collections::VecDeque;

use quorate_core::replica::Effect;

/// Maximum number of lines that are kept.
const LINES_MAX: usize = 400;

/// Whether a run keeps lines of text.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Detail {
    /// Only the hash.
    Hash,
    /// The hash and the last lines.
    Lines,
    /// The hash, and every line printed at once.
    Print,
}

/// The trace of one run.
pub struct Trace {
    hash: u64,
    detail: Detail,
    lines: VecDeque<String>,
}

impl Trace {
    /// Creates an empty trace.
    pub fn new(detail: Detail) -> Trace {
        Trace { hash: 0xcbf2_9ce4_8422_2325, detail, lines: VecDeque::new() }
    }

    /// Mixes a number in.
    pub fn number(&mut self, number: u64) {
        self.hash = mix(self.hash, number);
    }

    /// Mixes bytes in.
    pub fn bytes(&mut self, bytes: &[u8]) {
        self.hash = hash_bytes(self.hash, bytes);
    }

    /// Adds a line, which is created only if lines are kept.
    pub fn line(&mut self, line: impl FnOnce() -> String) {
        match self.detail {
            Detail::Hash => {}
            Detail::Lines => {
                if self.lines.len() == LINES_MAX {
                    self.lines.pop_front();
                }
                self.lines.push_back(line());
            }
            Detail::Print => println!("{}", line()),
        }
    }

    pub fn hash(&self) -> u64 {
        self.hash
    }

    /// Returns the last lines.
    pub fn lines(&self) -> impl Iterator<Item = &String> {
        self.lines.iter()
    }
}

impl Drop for Trace {
    /// Prints the hash on request, so that the runs of two commits can be compared.
    fn drop(&mut self) {
        if std::env::var_os("QUORATE_SIM_HASHES").is_some() {
            println!("trace {:016x}", self.hash);
        }
    }
}

/// Returns one round of a multiply-and-rotate hash.
pub fn mix(hash: u64, number: u64) -> u64 {
    (hash.rotate_left(5) ^ number).wrapping_mul(0x517c_c1b7_2722_0a95)
}

/// Mixes bytes into a hash, eight at a time.
pub fn hash_bytes(mut hash: u64, bytes: &[u8]) -> u64 {
    let (chunks, rest) = bytes.as_chunks();
    for chunk in chunks {
        hash = mix(hash, u64::from_le_bytes(*chunk));
    }
    let mut last = [0; 8];
    last[..rest.len()].copy_from_slice(rest);
    mix(mix(hash, u64::from_le_bytes(last)), bytes.len() as u64)
}

/// Returns an effect in one line, without the content of snapshots.
pub fn brief(effect: &Effect) -> String {
    let mut text = match effect {
        Effect::TakeSnapshot(_) => "TakeSnapshot".to_owned(),
        Effect::SendSnapshot(link, _) => format!("SendSnapshot({link})"),
        effect => format!("{effect:?}"),
    };
    if text.len() > 600 {
        let end = (0..=600).rev().find(|end| text.is_char_boundary(*end)).unwrap_or(0);
        text.truncate(end);
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hash_depends_on_content_and_order() {
        let of = |parts: &[&[u8]]| {
            let mut trace = Trace::new(Detail::Hash);
            parts.iter().for_each(|part| trace.bytes(part));
            trace.hash()
        };
        assert_eq!(of(&[b"a", b"bc"]), of(&[b"a", b"bc"]));
        assert_ne!(of(&[b"a", b"bc"]), of(&[b"ab", b"c"]));
        assert_ne!(of(&[b"a", b"b"]), of(&[b"b", b"a"]));
        assert_ne!(of(&[b"0123456789"]), of(&[b"0123456780"]));
    }
}
