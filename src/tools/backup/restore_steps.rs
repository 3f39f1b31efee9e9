//! The steps for restoring an ensemble, as shell commands.
//!
//! Invariants:
//! * every member gets the same epoch, above every earlier one: the backup wins each election against an old tree;
//! * every member ends the backup's sessions: a client that kept its own would not notice which locks it has lost;
//! * no member starts before the holders of those sessions' locks have had the time to give up;
//! * a command contains a data directory only if the member itself reported it.
//!
//! See also: performing the steps (`restore`).

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::path::{Path, PathBuf};

use crate::shell_word::shell_word;
use anyhow::Context as _;
use quorate_base::{Address, EnsembleConfig, Epoch, MemberRole, Millis, Zxid};
use quorate_storage::restore::epoch_after;
use serde_json::Value;

use super::bucket::is_url;
use crate::admin_address::Admin;
use crate::admin_port::AdminPort;
use crate::discovery::survey::survey;
use crate::environment::Console;
use quorate_api::recovery::wait_step;
use quorate_api::server_info::{ServerReply, UnavailableReason};

/// The default of `maxSessionTimeout` with the default tick, for members that do not report theirs.
const SESSION_TIMEOUT_MAX: Millis = Millis(40_000);

/// An ensemble, as reported by some of its members.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RestoreSteps {
    /// The voters by id.
    members: BTreeMap<i64, Member>,
    /// The hosts of the observers by id.
    observers: BTreeMap<i64, String>,
    /// The highest epoch reported by a member.
    epoch: Epoch,
    /// The highest `maxSessionTimeout` reported by a member.
    session_timeout_max: Option<Millis>,
}

/// One voter.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Member {
    host: String,
    /// Its client address; `None` if it is unknown.
    client: Option<String>,
    /// `dataDir` and `dataLogDir`; `None` if this member was not asked.
    directories: Option<[PathBuf; 2]>,
}

impl RestoreSteps {
    /// Asks the servers at these ports, and the other members that they name, for their ensemble; `None` if one of them is standalone.
    pub async fn ask(ports: &[AdminPort], console: &dyn Console) -> anyhow::Result<Option<RestoreSteps>> {
        let (mut ensemble, mut clients, mut admin) = (RestoreSteps::default(), Vec::new(), Vec::new());
        for port in ports {
            let stats = port.ask("stats").await.context(
                "cannot ask the server for its ensemble; if it is stopped, use --config, --data-dir or --container",
            )?;
            if stats["server_stats"]["server_state"] == "standalone" {
                return Ok(None);
            }

            let (view, own) = (port.ask("voting_view").await?, port.ask("configuration").await?);
            ensemble.learn(&stats, &view, &own);

            let address = Address::parse(&port.host).map_err(anyhow::Error::msg)?;
            let client = own["client_port"].as_u64().and_then(|client| u16::try_from(client).ok());
            let client = match client {
                None if port.transport.has_tls() => {
                    port.member().await.and_then(|own| own.secure_client_port)
                }
                plain => plain,
            };
            clients.push(Address { host: address.host.clone(), port: client.unwrap_or(0) });
            admin.push(address);
        }

        // The other members are asked, too: the new epoch must be above theirs, and the steps name their directories.
        let Some(named) = ports.first() else { return Ok(Some(ensemble)) };
        let overview = survey(&clients, &Admin::at(admin, named.scheme), &named.transport).await;
        ensemble.add_observers(&overview.ensemble.unwrap_or_default());
        for (id, reply) in overview.rows.iter().filter_map(|row| Some((row.id?, &row.answer))) {
            match reply.fault.as_ref().filter(|_| !reply.has_replied()) {
                Some(UnavailableReason::PortUnknown) => {
                    console
                        .warn(&format!("cannot find a port of server {id}; if it runs, add it to --admin"));
                }
                Some(fault) => {
                    console.warn(&format!("server {id} at {} does not reply: {fault}", reply.address))
                }
                None => {}
            }
            ensemble.add_member(id.0, reply, named).await;
        }
        Ok(Some(ensemble))
    }

    /// Adds the epoch of a member, and its directories if its admin port has not been named.
    async fn add_member(&mut self, id: i64, reply: &ServerReply, named: &AdminPort) {
        let report = reply.info.report.as_ref();
        let accepted = report.map(|report| Epoch(report.accepted_epoch));
        self.epoch = self.epoch.max(accepted.max(reply.info.epoch).unwrap_or_default());

        let is_unknown = self.members.get(&id).is_some_and(|member| member.directories.is_none());
        if let Some(port) = named.of_peer(reply).filter(|_| is_unknown)
            && let Ok(own) = port.ask("configuration").await
        {
            self.learn(&Value::Null, &Value::Null, &own);
        }
    }

    /// Adds the observers of a membership, which `voting_view` lacks.
    fn add_observers(&mut self, membership: &EnsembleConfig) {
        let observers = membership.members.values().filter(|member| member.role == MemberRole::Observer);
        self.observers.extend(observers.map(|member| (member.id.0, member.hosts()[0].to_owned())));
    }

    /// Adds one member's responses to `stats`, `voting_view` and `configuration`.
    fn learn(&mut self, stats: &Value, view: &Value, own: &Value) {
        let zxid = stats["server_stats"]["last_processed_zxid"].as_i64().map_or(Zxid::ZERO, Zxid);
        self.epoch = self.epoch.max(zxid.epoch());
        self.session_timeout_max =
            self.session_timeout_max.max(own["max_session_timeout"].as_u64().map(Millis));

        for (id, voter) in view["current_config"].as_object().into_iter().flatten() {
            let Ok(id) = id.parse() else { continue };
            let quorum = voter["server_addresses"][0].as_str().unwrap_or_default();
            let host = quorum.rsplit_once(':').map_or(quorum, |(host, _)| host);
            let client = voter["client_address"].as_str().and_then(|address| address.rsplit_once(':'));
            let member = self.members.entry(id).or_default();
            host.clone_into(&mut member.host);
            member.client = client.map(|(_, port)| format!("{host}:{port}"));
        }

        // The server reports its `version-2`. A relative path would mean something else in the administrator's shell.
        let directory = |name: &str| {
            let path = Path::new(own[name].as_str()?);
            path.is_absolute().then(|| path.parent().map(Path::to_owned)).flatten()
        };
        let member = own["server_id"].as_i64().and_then(|id| self.members.get_mut(&id));
        if let (Some(member), Some(data), Some(log)) =
            (member, directory("data_dir"), directory("data_log_dir"))
        {
            member.directories = Some([data, log]);
        }
    }

    /// Returns the steps for restoring a backup whose last txn is in this epoch.
    pub fn steps(&self, file: &Path, epoch: Epoch) -> String {
        let names = self.members.iter().map(|(id, member)| format!("{id} on {}", member.host));
        let observers = self.observers.iter().map(|(id, host)| format!("{id} on {host} (observer)"));
        let names: Vec<String> = names.chain(observers).collect();

        // All members get one epoch, above those of the ensemble and the backup. So the restored data wins every
        // election.
        let epoch = epoch_after(self.epoch.max(epoch));
        let (copying, command) = self.copy_step(file, epoch.unwrap_or_default());
        let epoch = epoch.map_or(String::new(), |epoch| format!(" --epoch {epoch}"));

        let mut text = format!(
            "An ensemble is restored while all of its members are stopped:\n\n\
             1. {copying}\n\
             2. Stop every member, including observers: {}.\n   With Quorate's unit, run on each host:\n\n     \
             sudo systemctl stop quorate\n\n\
             3. Restore each voter on its host, before any member is started again:\n\n",
            names.join(", ")
        );

        for (id, member) in &self.members {
            let place = match &member.directories {
                Some([data, log]) if data == log => format!("--data-dir {}", shell_word(data)),
                Some([data, log]) => {
                    format!("--data-dir {} --data-log-dir {}", shell_word(data), shell_word(log))
                }
                None => "--config zoo.cfg".to_owned(),
            };
            // Writing to a string cannot fail.
            let _ = writeln!(text, "     {command} --end-sessions{epoch} {place}  # {id} on {}", member.host);
        }

        if self.members.values().any(|member| member.directories.is_none()) {
            text += "\n   zoo.cfg: the configuration file of that member. With the admin ports of all members, --admin A:8080,B:8080,…,\n   \
                     this list contains their data directories. In a container, write --container for --config zoo.cfg.\n";
        }
        text += "\n   Every host must print the same line `lineage:`. On a new disk, first create the directories for the\n   \
                 server's user, and write the member's id into the file myid of the data directory.\n";
        if self.members.values().any(|member| member.directories.is_some()) {
            text += "   There, write --config zoo.cfg for the directories: only that file lists the members that must have stopped.\n";
        }
        text += "   All sessions end, so that no client relies on a lock that the backup lacks.\n   \
                 The old data is kept, and `quorate snapshot restore --undo` brings it back.\n";
        text += &format!(
            "\n4. {}\n\n\
             5. Start every member. Observers need no restore: they sync from the leader.\n\n     \
             sudo systemctl start quorate\n",
            wait_step(self.session_timeout_max.unwrap_or(SESSION_TIMEOUT_MAX))
        );

        let clients: Vec<&str> =
            self.members.values().filter_map(|member| member.client.as_deref()).collect();
        let check = match clients.is_empty() {
            true => "status".to_owned(),
            false => format!("shell --server {} ls /", clients.join(",")),
        };
        text + &format!(
            "\n6. Check the result, with your options for TLS and the user, if any:\n\n     quorate {check}\n"
        )
    }

    /// Returns the step that lets each voter read the backup, and the command that restores it there.
    fn copy_step(&self, file: &Path, epoch: Epoch) -> (String, String) {
        let source = shell_word(file);
        if is_url(file) {
            let text = format!(
                "Export the variables of the bucket on each voter's host, and check them:\n\n     \
                 sudo -E quorate snapshot check {source}\n"
            );
            return (text, format!("sudo -E quorate snapshot restore {source}"));
        }

        // The copy keeps its name, which may show its zxid and compression. This machine may be one of the hosts, so
        // the directory must differ from that of the backup.
        let mut dir = format!("restore-{epoch}");
        if file.parent().is_some_and(|parent| parent.ends_with(&dir)) {
            dir += "-copy";
        }
        let mut text = "Copy the backup to your home directory on each voter's host:\n\n".to_owned();
        for Member { host, .. } in self.members.values() {
            let target = shell_word(Path::new(&format!("{host}:{dir}/")));
            let host = shell_word(Path::new(host.trim_matches(['[', ']'])));
            let _ = writeln!(text, "     ssh {host} mkdir -p -m 700 {dir} && scp -r {source} {target}");
        }
        let copy = Path::new(&dir).join(file.file_name().unwrap_or_default());
        (text, format!("sudo quorate snapshot restore {}", shell_word(&copy)))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn restore_steps_use_each_members_directories() {
        let stats =
            json!({"server_stats": {"server_state": "leader", "last_processed_zxid": 0x7_0000_0005_i64}});
        let voter = |host: &str| json!({"server_addresses": [format!("{host}:2888")], "client_address": "0.0.0.0:2181"});
        let view = json!({"current_config": {"1": voter("a"), "2": voter("b"), "3": voter("[::1]")}});
        let mut ensemble = RestoreSteps::default();
        let own =
            |id: i64, data: &str, log: &str| json!({"server_id": id, "data_dir": data, "data_log_dir": log});
        ensemble.learn(&stats, &view, &own(1, "/data/version-2", "/data/version-2"));
        ensemble.learn(&stats, &view, &own(2, "/it's/version-2", "/log/version-2"));
        for timeout_ms in [60_500, 10_000] {
            ensemble.learn(&stats, &view, &json!({"max_session_timeout": timeout_ms}));
        }
        let steps = ensemble.steps(Path::new("/copy"), Epoch(3));
        for part in [
            "Stop every member, including observers: 1 on a, 2 on b, 3 on [::1].\n",
            "\n     sudo quorate snapshot restore restore-1000/copy --end-sessions --epoch 1000 --data-dir /data  # 1 on a\n",
            "\n     sudo quorate snapshot restore restore-1000/copy --end-sessions --epoch 1000 --data-dir \"/it's\" --data-log-dir /log  # 2 on b\n",
            "\n     sudo quorate snapshot restore restore-1000/copy --end-sessions --epoch 1000 --config zoo.cfg  # 3 on [::1]\n",
            "\n     ssh ::1 mkdir -p -m 700 restore-1000 && scp -r /copy '[::1]:restore-1000/'\n",
            "\n   zoo.cfg: the configuration file of that member.",
            " of the data directory.\n   There, write --config zoo.cfg for the directories:",
            "\n     sleep 61\n\n5. Start every member.",
            "\n     quorate shell --server a:2181,b:2181,[::1]:2181 ls /\n",
        ] {
            assert!(steps.contains(part), "{part}: {steps}");
        }
        assert!(
            ensemble.steps(Path::new("/copy"), Epoch(1_000)).contains(" --epoch 2000 "),
            "the copy's own epoch counts"
        );
        let membership = "server.1=a:1:2\nserver.4=d:1:2:observer\nserver.5=e:1:2:observer";
        ensemble.add_observers(&EnsembleConfig::parse(membership).expect("it is a membership"));
        let steps = ensemble.steps(Path::new("/copy"), Epoch(3));
        assert!(steps.contains(" 3 on [::1], 4 on d (observer), 5 on e (observer).\n"), "{steps}");
        assert_eq!(steps.matches(" --epoch ").count(), 3, "observers sync from the leader: {steps}");

        ensemble.learn(&stats, &view, &own(3, "relative/version-2", "/log/version-2"));
        assert!(ensemble.steps(Path::new("/copy"), Epoch(3)).contains("--config zoo.cfg  # 3 on"));
    }
}
