//! The membership: `config` and `reconfig`.
//!
//! Invariants:
//! * a command that combines a complete membership with changes is refused before anything is sent.
//!
//! See also: parsing a membership (`base::ensemble`).

use serde_json::{Map, Value};
use zookeeper_client::EnsembleUpdate;

use super::command::ParseError;
use super::execute::CommandRunner;
use super::output::{CommandError, CommandOutput};
use super::watches::{WatchKind, Watcher};
use super::zkcli_format::{self, error_on};
use quorate_base::properties;

/// The node of the membership.
const NODE: &str = "/zookeeper/config";

impl CommandRunner<'_> {
    pub(super) async fn config(&self) -> Result<CommandOutput, CommandError> {
        // A server may hide the members from a read that sets a watch, so the text needs a read of its own.
        if self.command.has("w") {
            let (_, _, watcher) = self.client.get_and_watch_config().await.map_err(error_on(NODE))?;
            self.watch(WatchKind::Data, NODE, Watcher::once(watcher));
        }
        let (data, stat) = self.client.get_config().await.map_err(error_on(NODE))?;
        let text = String::from_utf8_lossy(&data).into_owned();
        let json = config_json(&text);
        let shown = if self.command.has("c") { zkcli_format::client_config(&text) } else { text };
        let answer = CommandOutput::out(shown).field("config", json);
        Ok(self.with_stat(answer, &stat))
    }

    pub(super) async fn reconfigure(&self) -> Result<CommandOutput, CommandError> {
        let (add, remove) = (self.command.value("add"), self.command.value("remove"));
        let (file, members) = (self.command.value("file"), self.command.value("members"));
        let has_complete = file.is_some() || members.is_some();

        // These checks come before any request, and have zkCli's texts.
        if !has_complete && add.is_none() && remove.is_none() {
            return Err(ParseError::Usage(self.command.form).to_string().into());
        }

        // The version of a membership is a zxid, which `config` prints in hexadecimal without a prefix.
        let version = self.command.value("v").map(|text| i64::from_str_radix(text, 16));
        let version =
            version.transpose().map_err(|_| "-v must be followed by a long (configuration version)")?;
        if has_complete && (add.is_some() || remove.is_some()) {
            let why = "Can't use -file or -members together with -add or -remove (mixing incremental and \
                       non-incremental modes is not allowed)";
            return Err(why.into());
        }
        if file.is_some() && members.is_some() {
            return Err("Can't use -file and -members together (conflicting non-incremental modes)".into());
        }

        let read = file.map(members_of_file).transpose()?;
        let update = match read.as_deref().or(members) {
            Some(whole) => EnsembleUpdate::New { ensemble: Some(whole).into_iter() },
            None => EnsembleUpdate::Incremental { joinings: add.into_iter(), leavings: remove.into_iter() },
        };

        let (config, stat) = self.client.update_ensemble(update, version).await.map_err(error_on(""))?;
        let config = String::from_utf8_lossy(&config);
        let answer = CommandOutput::out(format!("Committed new configuration:\n{config}"));
        let answer = answer.field("config", config_json(&config));
        Ok(self.with_stat(answer, &stat))
    }
}

/// Returns a membership as a JSON object.
fn config_json(text: &str) -> Value {
    let fields = text.lines().filter_map(|line| line.split_once('='));
    Value::Object(fields.map(|(name, value)| (name.to_owned(), value.into())).collect::<Map<_, _>>())
}

/// Returns the server lines of a dynamic configuration file, as `reconfig -members` takes them.
fn members_of_file(path: &str) -> Result<String, String> {
    let text = std::fs::File::open(path)
        .and_then(quorate_base::text::read)
        .and_then(properties::decode)
        .map_err(|error| format!("Error processing {path}: {error}"))?;
    let settings = properties::parse(&text).map_err(|error| format!("Error processing {path}: {error}"))?;
    let servers = settings.iter().filter(|setting| setting.key.starts_with("server."));
    let servers = servers.map(|server| format!("{}={}", server.key, server.value));
    Ok(servers.collect::<Vec<_>>().join(","))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn membership_json_has_the_server_lines() {
        let text = "server.1=a:1:2:participant;0.0.0.0:3\nversion=100000000";
        let expected = json!({"server.1": "a:1:2:participant;0.0.0.0:3", "version": "100000000"});
        assert_eq!(config_json(text), expected);
        assert_eq!(config_json(""), json!({}));
    }
}
