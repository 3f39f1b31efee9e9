//! The last words of a server that cannot start, on which the operator acts. It has only the pod's log to go by.
//!
//! Invariants:
//! * these texts are part of the protocol: the operator and its servers may be of different releases.

/// Precedes the backup and the cause, if the restore at a start has failed.
pub const RESTORE_FAILED: &str = "cannot restore ";
/// Precedes the quoted id of the ensemble, if the disk is that of another one.
pub const FOREIGN_DISK: &str = "this disk belongs to the ensemble ";

/// Returns the error of a restore from a folder in which a successful listing has shown nothing.
pub fn empty_folder(folder: impl std::fmt::Display) -> String {
    format!("no backup in {folder}: nothing is stored there")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exit_messages_are_those_of_released_servers() {
        let line = format!("{RESTORE_FAILED}s3://a/b: {}", empty_folder("s3://a/b"));
        assert_eq!(line, "cannot restore s3://a/b: no backup in s3://a/b: nothing is stored there");
        assert_eq!(FOREIGN_DISK, "this disk belongs to the ensemble ");
    }
}
