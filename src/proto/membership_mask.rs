//! Hides the members in the text of `/zookeeper/config`.
//!
//! See also: who needs that, and why (`core::replica::read::membership_mask`).

/// A filter that turns each line of a text into a comment, by replacing its first byte with `#`.
#[derive(Debug, Default)]
pub struct MembershipMask {
    is_within_line: bool,
}

impl MembershipMask {
    /// Masks the next piece of the text.
    pub fn apply(&mut self, piece: &mut [u8]) {
        for byte in piece {
            if !self.is_within_line && *byte != b'\n' {
                *byte = b'#';
            }
            self.is_within_line = *byte != b'\n';
        }
    }
}
