//! The output of a command: text in zkCli's format, and the same as JSON.
//!
//! Invariants:
//! * lines keep their order, even if they go to different streams;
//! * in JSON, zxids and session ids are hexadecimal strings, since they may exceed 2^53.
//!
//! See also: formatting (`zkcli_format`), writing to the streams (`screen`).

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use serde_json::{Map, Value, json};
use zookeeper_client::{Acl, Stat};

use super::zkcli_format;
use crate::terminal::output::{Interrupted, StdoutError, printable};
use quorate_core::proto::ErrorCode;
use quorate_tools::subtree::NodeError;

/// The stream of a line.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stream {
    /// Standard output: requested data.
    Out,
    /// Standard error: confirmations.
    Err,
}

/// The output of a command.
#[derive(Debug, Default, PartialEq)]
pub struct CommandOutput {
    /// Texts, each of one or more lines, without the last line break.
    pub parts: Vec<(Stream, String)>,
    /// The fields of the JSON output.
    pub json: Map<String, Value>,
    /// The error that stopped the command before its result was complete; `None` if there was none.
    pub ended: Option<CommandError>,
}

/// Why a command failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CommandError {
    /// zkCli's message, which may have several lines.
    pub message: String,
    /// `None` for a failure that is only shown.
    pub code: Option<FailureCode>,
}

/// The kind of a [`CommandError`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FailureCode {
    /// An error of ZooKeeper's protocol.
    Server(ErrorCode),
    ConnectionLoss,
    /// Ctrl-C has ended the command.
    Interrupted,
    /// The ACL in the command cannot be parsed.
    AclSyntax,
}

impl CommandOutput {
    /// Creates an output without text.
    pub fn none() -> CommandOutput {
        CommandOutput::default()
    }

    /// Creates an output with a text for standard output.
    pub fn out(text: impl Into<String>) -> CommandOutput {
        CommandOutput::none().and_out(text)
    }

    /// Creates an output with a text for standard error.
    pub fn err(text: impl Into<String>) -> CommandOutput {
        CommandOutput::none().and_err(text)
    }

    /// Appends a text for standard output.
    pub fn and_out(mut self, text: impl Into<String>) -> CommandOutput {
        self.parts.push((Stream::Out, text.into()));
        self
    }

    /// Appends a text for standard error.
    pub fn and_err(mut self, text: impl Into<String>) -> CommandOutput {
        self.parts.push((Stream::Err, text.into()));
        self
    }

    /// Sets a field of the JSON object.
    pub fn field(mut self, name: &str, value: impl Into<Value>) -> CommandOutput {
        self.json.insert(name.to_owned(), value.into());
        self
    }

    /// Appends the stat as text and as JSON.
    pub fn and_stat(self, stat: &Stat) -> CommandOutput {
        let text = zkcli_format::stat(stat);
        self.and_out(text).stat_field(stat)
    }

    /// Adds the stat to the JSON output only.
    pub fn stat_field(self, stat: &Stat) -> CommandOutput {
        self.field("stat", stat_json(stat))
    }

    /// Returns the complete text for one stream.
    #[cfg(test)]
    pub fn text(&self, stream: Stream) -> String {
        let parts = self.parts.iter().filter(|(to, _)| *to == stream);
        parts.map(|(_, text)| text.as_str()).collect::<Vec<_>>().join("\n")
    }
}

impl CommandError {
    pub fn is_interrupted(&self) -> bool {
        self.code == Some(FailureCode::Interrupted)
    }

    /// Returns the error as a JSON object.
    pub fn json(&self) -> Value {
        let code = match self.code {
            Some(FailureCode::Server(code)) => format!("{code:?}"),
            Some(FailureCode::ConnectionLoss) => "ConnectionLoss".to_owned(),
            Some(FailureCode::Interrupted) => "Interrupted".to_owned(),
            Some(FailureCode::AclSyntax) | None => return json!({"error": self.message}),
        };
        json!({"error": self.message, "code": code})
    }
}

impl From<String> for CommandError {
    fn from(message: String) -> CommandError {
        CommandError { message, code: None }
    }
}

impl From<anyhow::Error> for CommandError {
    /// Describes a server's refusal in zkCli's words, after the contexts of the error.
    fn from(error: anyhow::Error) -> CommandError {
        // The reader has closed the pipe, as `head` does, and needs no message.
        if error.downcast_ref().is_some_and(StdoutError::is_broken_pipe) {
            return String::new().into();
        }
        if error.is::<Interrupted>() {
            let lines: Vec<String> = error.chain().rev().map(ToString::to_string).collect();
            return CommandError { message: lines.join(": "), code: Some(FailureCode::Interrupted) };
        }

        let refusal = error.downcast_ref::<NodeError>();
        let Some((code, path)) =
            refusal.and_then(|refusal| Some((ErrorCode::from_wire(refusal.code)?, &refusal.path)))
        else {
            return format!("{error:#}").into();
        };
        let failure = zkcli_format::failure(code, &printable(path));
        let mut lines: Vec<String> = error.chain().map(ToString::to_string).collect();
        lines.pop();
        lines.push(failure.message);
        CommandError { message: lines.join("\n"), ..failure }
    }
}

impl From<&str> for CommandError {
    fn from(message: &str) -> CommandError {
        CommandError::from(message.to_owned())
    }
}

/// Formats a stat with the field names of ZooKeeper's records, and ids in hexadecimal.
fn stat_json(stat: &Stat) -> Value {
    json!({
        "czxid": hex(stat.czxid),
        "ctime": stat.ctime,
        "mzxid": hex(stat.mzxid),
        "mtime": stat.mtime,
        "pzxid": hex(stat.pzxid),
        "cversion": stat.cversion,
        "version": stat.version,
        "aversion": stat.aversion,
        "ephemeralOwner": hex(stat.ephemeral_owner),
        "dataLength": stat.data_length,
        "numChildren": stat.num_children,
    })
}

/// Formats an id in hexadecimal.
pub fn hex(id: i64) -> String {
    format!("0x{id:x}")
}

/// Returns the entries of an ACL as JSON.
pub fn acl_json(acl: &[Acl]) -> Value {
    let entry = |acl: &Acl| json!({"scheme": acl.scheme(), "id": acl.id(), "permissions": zkcli_format::letters(acl.permission())});
    acl.iter().map(entry).collect()
}

/// Returns the JSON field name and value of data: `data` for text, `base64` for binary data or on request.
pub fn data_json(data: Option<&[u8]>, base64_wanted: Base64) -> (&'static str, Value) {
    let Some(data) = data else { return ("data", Value::Null) };
    match (base64_wanted, std::str::from_utf8(data)) {
        (Base64::IfNeeded, Ok(text)) => ("data", text.into()),
        _ => ("base64", BASE64.encode(data).into()),
    }
}

/// When to print data in base64.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Base64 {
    /// If it is not valid UTF-8.
    IfNeeded,
    /// Always.
    Always,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn data_is_printed_as_text_if_possible() {
        assert_eq!(data_json(Some(b"h\xc3\xa9"), Base64::IfNeeded), ("data", "hé".into()));
        assert_eq!(data_json(Some(b""), Base64::IfNeeded), ("data", "".into()));
        assert_eq!(data_json(Some(b"\xff"), Base64::IfNeeded), ("base64", "/w==".into()));
        assert_eq!(data_json(Some(b"a"), Base64::Always), ("base64", "YQ==".into()));
        assert_eq!(data_json(None, Base64::Always), ("data", Value::Null));
    }

    #[test]
    fn failure_includes_the_server_error_code() {
        assert_eq!(CommandError::from("no").json(), json!({"error": "no"}));
        let failure = CommandError {
            message: "Node does not exist: /a".to_owned(),
            code: Some(FailureCode::Server(ErrorCode::NoNode)),
        };
        assert_eq!(failure.json(), json!({"error": "Node does not exist: /a", "code": "NoNode"}));
    }

    #[test]
    fn ids_beyond_the_javascript_integer_range_stay_exact() {
        assert_eq!(hex(0x1000_4a2b_3c4d_0007), "0x10004a2b3c4d0007");
        assert_eq!(hex(-1), "0xffffffffffffffff");
    }
}
