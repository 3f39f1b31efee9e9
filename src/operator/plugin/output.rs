//! The output of the plugin. With `--json`, standard output has only JSON, and text goes to standard error.

use std::io::Write as _;

use anyhow::Context as _;
use serde_json::Value;

use super::Print;

/// Standard output, and the format that the user has asked for.
#[derive(Clone, Copy)]
pub(super) struct Output<'a> {
    pub(super) stdout: &'a Print,
    pub(super) is_json: bool,
}

impl<'a> Output<'a> {
    /// Returns the printer of text for people.
    pub(super) fn text(self) -> &'a Print {
        if !self.is_json {
            return self.stdout;
        }
        &|text| {
            print_stderr(text);
            Ok(())
        }
    }

    /// Prints a result for programs, if `--json` asks for it.
    pub(super) fn result(self, result: &Value) -> anyhow::Result<()> {
        if self.is_json { (self.stdout)(&format!("{result}\n")) } else { Ok(()) }
    }

    /// Prints one YAML document, or the same as JSON.
    pub(super) fn document(self, yaml: &str) -> anyhow::Result<()> {
        if !self.is_json {
            return (self.stdout)(yaml);
        }
        self.result(&serde_yaml::from_str(yaml).context("cannot convert a document to JSON")?)
    }
}

/// Like `eprint!`, which would panic on a closed pipe.
pub(super) fn print_stderr(text: &str) {
    let _ = std::io::stderr().write_all(text.as_bytes());
}
