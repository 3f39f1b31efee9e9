//! The configured membership, and this server's id and role in it.
//!
//! Invariants:
//! * a member of an ensemble has an id, an `initLimit` and a `syncLimit`;
//! * the client ports in the static file and those in this server's `server.N` line are equal.
//!
//! See also: parsing a `server.N` line (`base::ensemble_config`), the choice between this and the stored membership
//! (`replica::membership`).

use std::collections::BTreeMap;
use std::net::IpAddr;

use super::ports::is_any;
use super::raw::{ConfigError, Setting, read_settings};
use super::settings::{ElectionPort, ListenAddress, MemberSettings, ObserverMaster, ServerMode};
use super::validate::{ConfigValidator, DAY, HostInputs};
use quorate_base::settings::{Key, keys};
use quorate_base::{Address, EnsembleConfig, Member, MemberRole, Millis, ServerId, Zxid};

/// The highest `syncLimit` in ZooKeeper's examples: 5 in `zoo_sample.cfg`, 2 in its guide.
const SYNC_LIMIT_EXAMPLE: u32 = 5;
/// The longest default silence of a leader that pings often: four missed pings.
const SHORT_SILENCE: Millis = Millis(2_000);

impl ConfigValidator<'_> {
    /// Returns the membership as written in the static or the dynamic file, or `None` if neither names a server.
    pub(super) fn members(&mut self, found: &HostInputs) -> Option<EnsembleConfig> {
        let is_dynamic = |key: &str| {
            [keys::SERVER, keys::GROUP, keys::WEIGHT, keys::VERSION].iter().any(|known| known.matches(key))
        };
        let mut lines: Vec<Setting> =
            self.raw.settings().filter(|setting| is_dynamic(&setting.key)).cloned().collect();

        let mut ensemble = EnsembleConfig::default();

        // With a dynamic file, the membership must come from that file alone.
        if let Some((file, text)) = &found.dynamic {
            for setting in lines {
                self.problems.push(setting.problem("this line in the file named by dynamicConfigFile"));
            }
            lines = read_settings(file, text).unwrap_or_else(|problem| {
                self.problems.push(problem);
                Vec::new()
            });
            if let Some(setting) = lines.iter().find(|setting| setting.key == "version") {
                let expected = "no version line: the version is the suffix of the file's name";
                self.problems.push(setting.problem(expected));
            }
        }

        // Of several lines with the same id the last one takes effect. Settings of the command line have the line 0,
        // which wraps and so sorts them after those of the file.
        lines.sort_by_key(|setting| setting.line.wrapping_sub(1));
        for setting in &lines {
            self.take_line(&mut ensemble, setting);
        }

        if let Some((file, _)) = &found.dynamic {
            ensemble.version = Zxid(version_of(file));

            // A server has written this file with its members. Without them it would serve alone, beside its ensemble.
            let is_emptied =
                lines.iter().all(|line| !line.key.starts_with("server.")) && ensemble.version > Zxid::ZERO;
            if let Some(setting) = self.raw.setting(keys::DYNAMIC_CONFIG_FILE).filter(|_| is_emptied) {
                let expected = "a file with server.N lines; this one is damaged: copy it from another member";
                self.problems.push(setting.problem(expected));
            }
        }

        if let Err(error) = ensemble.check() {
            self.contradiction(&error.to_string());
        }
        self.compare_members(&ensemble, &lines);

        // Only an explicit `false` refuses several addresses.
        let several = ensemble.members.values().find(|member| member.addresses.len() > 1);
        if let (Some(false), Some(member)) = (self.flag(keys::MULTI_ADDRESS_ENABLED), several)
            && let Some(setting) = self.raw.setting(keys::MULTI_ADDRESS_ENABLED)
        {
            let expected = format!("true, since server.{} has several addresses", member.id);
            self.problems.push(setting.problem(&expected));
        }

        (!ensemble.members.is_empty()).then_some(ensemble)
    }

    /// Adds a `server.N`, `group.N` or `weight.N` line to the membership.
    fn take_line(&mut self, ensemble: &mut EnsembleConfig, setting: &Setting) {
        let before = ensemble.members.len();
        match ensemble.set(&setting.key, &setting.value) {
            Ok(true) if setting.key.starts_with("server.") && ensemble.members.len() == before => {
                let expected = "each server id once, but another line repeats it";
                self.warn_unless_strict(setting, expected, "using this line");
            }
            Ok(true) => {}
            Ok(false) => self.problems.push(setting.problem("server.N, group.N or weight.N")),
            Err(reason) => self.problems.push(setting.problem(&expected_of(&setting.key, &reason))),
        }
    }

    /// Reports ports that conflict, and server ids that could produce equal session ids.
    fn compare_members(&mut self, ensemble: &EnsembleConfig, lines: &[Setting]) {
        let line_of = |id: ServerId| {
            let id_of = |setting: &Setting| setting.key.strip_prefix("server.")?.trim().parse::<i64>().ok();
            lines.iter().rev().find(|setting| id_of(setting) == Some(id.0))
        };

        let (mut addresses, mut bytes) = (BTreeMap::new(), BTreeMap::new());
        for member in ensemble.members.values() {
            let Some(line) = line_of(member.id) else { continue };
            // A wildcard client address conflicts with this port on every host of the member.
            let of_clients = |at: &Option<Address>| match at {
                Some(at) if is_any(&at.host) => member.at_port(at.port),
                Some(at) => vec![at.clone()],
                None => Vec::new(),
            };

            // Host names are compared as text, without case: nothing is resolved here.
            let own = [
                ("quorum", member.quorum()),
                ("election", member.election()),
                ("client", of_clients(&member.client)),
                ("secure client", of_clients(&member.secure_client)),
            ];
            for (name, at) in
                own.into_iter().flat_map(|(name, all)| all.into_iter().map(move |at| (name, at)))
            {
                let of = format!("{name} port of server.{}", member.id);
                // Each machine has its own loopback addresses.
                let machine =
                    member.hosts().into_iter().find(|host| is_loopback(&at.host) && !is_loopback(host));
                let key = (machine.map(str::to_ascii_lowercase), at.host.to_ascii_lowercase(), at.port);
                if let Some(other) = addresses.insert(key, of.clone()) {
                    let expected =
                        format!("a separate address for each port, but {at} is the {other} and the {of}");
                    self.warn_unless_strict(line, &expected, "only one of the two can be opened");
                }
            }

            // A session id contains only the lowest byte of its server's id.
            if let Some(other) = bytes.insert(member.id.0 & 0xff, member.id) {
                let text = format!(
                    "server ids {other} and {} have the same lowest byte, so two sessions may get the same id",
                    member.id
                );
                self.warn(line, &text);
            }
        }
    }

    /// Reports a contradiction between lines of the membership.
    fn contradiction(&mut self, text: &str) {
        self.problems.push(ConfigError::new(self.membership_file(), "", None, text));
    }

    /// Returns the file that lists the members: the dynamic file, or the static one.
    pub(super) fn membership_file(&self) -> String {
        self.raw.value(keys::DYNAMIC_CONFIG_FILE).unwrap_or(self.file()).to_owned()
    }

    /// Returns this server's id, from `myid` or the number at the end of the host name, or `None` if neither exists.
    pub(super) fn my_id(&mut self, found: &HostInputs) -> Option<ServerId> {
        let of_file = found.my_id.as_ref().and_then(|(file, text)| {
            let line = text.lines().next().unwrap_or_default().trim();
            match line.parse() {
                Ok(id @ 0..) => Some(ServerId(id)),
                _ => {
                    let expected = "the server's id in the first line, a decimal number such as 1";
                    self.problems.push(ConfigError::new(file, "myid", Some(line), expected));
                    None
                }
            }
        });

        // With an offset, the id is the pod's ordinal plus that offset. A `myid` that disagrees is on another member's
        // disk.
        let Some(setting) = self.raw.setting(keys::MYID_OFFSET) else { return of_file };
        let offset = self.number(keys::MYID_OFFSET, 0..=i64::from(i32::MAX));
        let host = found.host_name.as_deref().unwrap_or_default();
        let short = host.split('.').next().unwrap_or_default();
        let ordinal = short.rsplit_once('-').and_then(|(_, ordinal)| ordinal.parse::<u32>().ok());
        let Some(ordinal) = ordinal.map(i64::from) else {
            let expected = format!("a host name that ends in -NUMBER, but it is {host:?}");
            self.problems.push(setting.problem(&expected));
            return of_file;
        };

        let of_host = ServerId(ordinal + offset);
        if let Some(of_file) = of_file.filter(|id| *id != of_host) {
            let expected = format!("{of_host} for the host {short:?}, but myid on this disk holds {of_file}");
            self.problems.push(setting.problem(&expected));
        }
        Some(of_host)
    }

    /// Merges the client address in `key` of the static file with that of this server's `server.N` line. If both are
    /// given, they must be equal.
    pub(super) fn join_client_address(
        &mut self,
        key: &Key,
        written: Option<ListenAddress>,
        member: Option<&Member>,
        address: fn(&Member) -> Option<&Address>,
    ) -> Option<ListenAddress> {
        let Some((id, own)) = member.and_then(|member| Some((member.id, address(member)?))) else {
            return written;
        };

        // The ports must be equal. Hosts that differ as text may still be one address, which is only a warning.
        if let (Some(written), Some(setting)) = (&written, self.raw.setting(key)) {
            let expected = format!("the client address of server.{id}, which is {own}");
            match written.host.as_deref().filter(|host| !is_any(host)) {
                _ if written.port != own.port => self.problems.push(setting.problem(&expected)),
                None => {}
                Some(host) if host.eq_ignore_ascii_case(&own.host) => {}
                Some(host) if may_be_same(host, &own.host) => {
                    self.warn_unless_strict(setting, &expected, "using that address")
                }
                Some(_) => self.problems.push(setting.problem(&expected)),
            }
        }

        // The `server.N` line wins.
        let host = Some(own.host.clone()).filter(|host| !is_any(host));
        Some(ListenAddress { host, port: own.port })
    }

    /// Returns whether this server is standalone or a member of an ensemble, with ZooKeeper's rules about the number of
    /// participants. Returns `None` after a problem.
    pub(super) fn mode(
        &mut self,
        members: Option<EnsembleConfig>,
        id: Option<ServerId>,
        tick: Millis,
    ) -> Option<ServerMode> {
        let observer = self.peer_type();
        let member = self.member(tick); // checked in standalone mode, too
        let Some(members) = members else {
            if !member.standalone_enabled {
                self.missing("server.N", "at least one participant, since standaloneEnabled is false");
            }
            return Some(ServerMode::Standalone);
        };

        let (voters, all) = (members.voters().count(), members.members.len());
        if voters == 0 {
            self.contradiction("expected at least one participant, but all members are observers");
            return None;
        }

        // As in ZooKeeper, a single participant runs standalone unless `standaloneEnabled` is false.
        if voters == 1 && member.standalone_enabled {
            if all > 1 {
                self.contradiction("expected more than one participant, since there are observers");
                return None;
            }
            let text = "expected more participants, or standaloneEnabled=false; running standalone";
            self.warnings.push(format!("{}: {text}", self.membership_file()));
            return Some(ServerMode::Standalone);
        }

        if voters % 2 == 0 {
            let text = format!("{voters} participants tolerate no more failures than {}", voters - 1);
            self.warnings.push(format!("{}: {text}", self.membership_file()));
        }

        self.demand_limit(keys::INIT_LIMIT, member.init_limit_ticks);
        self.demand_limit(keys::SYNC_LIMIT, member.sync_limit_ticks);
        let Some(id) = id else {
            self.missing("myid", "the file myid in dataDir with this server's id");
            return None;
        };

        // The role in the membership takes precedence over `peerType`.
        let own = members.members.get(&id).map(|member| member.role == MemberRole::Observer);
        if let (Some(own), Some(written), Some(setting)) = (own, observer, self.raw.setting(keys::PEER_TYPE))
            && own != written
        {
            self.warn(setting, &format!("using the role in server.{id} instead"));
        }
        let observer = own.or(observer).unwrap_or(false);
        Some(ServerMode::Ensemble(Box::new(MemberSettings { id, members, observer, ..member })))
    }

    /// Returns the settings of a member, without its id and role.
    pub(super) fn member(&mut self, tick: Millis) -> MemberSettings {
        if self.raw.value(keys::ELECTION_ALG).is_some_and(|value| value != "3")
            && let Some(setting) = self.raw.setting(keys::ELECTION_ALG)
        {
            self.problems.push(setting.problem("3, the only supported algorithm"));
        }

        // The limits default to 0 here. `mode` demands them only of a member of an ensemble.
        let ticks = 0..=1_000_000;
        let init_limit_ticks = self.number(keys::INIT_LIMIT, ticks.clone());
        let sync_limit_ticks = self.number(keys::SYNC_LIMIT, ticks);
        let connect = self.bounded(keys::CONNECT_TO_LEARNER_MASTER_LIMIT);

        let leader_silence_max = self.leader_silence(tick, sync_limit_ticks);
        MemberSettings {
            id: ServerId(0),
            members: EnsembleConfig::default(),
            observer: false,
            init_limit_ticks,
            sync_limit_ticks,
            leader_silence_max,
            connect_limit_ticks: if connect == 0 { init_limit_ticks } else { connect },
            standalone_enabled: self.is_on(keys::STANDALONE_ENABLED),
            listen_on_all: self.is_on(keys::QUORUM_LISTEN_ON_ALL_IPS),
            election: self.election_port(tick, sync_limit_ticks),
            commit_log_count: self.number(keys::COMMIT_LOG_COUNT, 0..=100_000).max(500),
            snapshot_size_factor: self.snapshot_size_factor(),
            observer_master: self.observer_master(),
        }
    }

    /// Returns `quorate.leaderSilenceInMs`. With a short tick, the default is one tick but at least 1 s, or all of a
    /// `syncLimit` that is above the values in ZooKeeper's examples.
    pub(super) fn leader_silence(&mut self, tick: Millis, sync_limit_ticks: u32) -> Millis {
        let longest = tick.0 * u64::from(sync_limit_ticks.max(1));
        let by_ticks =
            if sync_limit_ticks > SYNC_LIMIT_EXAMPLE { longest } else { longest.min(tick.0.max(1_000)) };
        let default = by_ticks.min(SHORT_SILENCE.0);
        Millis(self.number_or(keys::LEADER_SILENCE_IN_MS, default, tick.min(SHORT_SILENCE).0..=longest))
    }

    fn observer_master(&mut self) -> Option<ObserverMaster> {
        let port = self.bounded::<i64>(keys::OBSERVER_MASTER_PORT);
        let bytes_max = self.count(keys::OBSERVER_MASTER_SIZE_LIMIT, i32::MAX.unsigned_abs());
        let port = u16::try_from(port).ok().filter(|port| *port > 0)?;
        Some(ObserverMaster { port, bytes_max })
    }

    /// Returns whether `peerType` is `observer`, or `None` if it is not set.
    fn peer_type(&mut self) -> Option<bool> {
        let setting = self.raw.setting(keys::PEER_TYPE)?;
        match setting.value.to_ascii_lowercase().as_str() {
            "observer" => Some(true),
            "participant" => Some(false),
            _ => {
                self.problems.push(setting.problem("participant or observer"));
                None
            }
        }
    }

    /// Reports `initLimit` or `syncLimit` as missing if it is 0: a member needs both.
    fn demand_limit(&mut self, key: &Key, ticks: u32) {
        const EXPECTED: &str = "a number of ticks from 1";
        match self.raw.setting(key) {
            None => self.missing(key, EXPECTED),
            Some(setting) if setting.value.parse() == Ok(0_u32) && ticks == 0 => {
                self.problems.push(setting.problem(EXPECTED));
            }
            Some(_) => {}
        }
    }

    fn election_port(&mut self, tick: Millis, sync_limit_ticks: u32) -> ElectionPort {
        let any = i32::MIN.into()..=DAY.into();
        let expected = format!("a number up to {DAY} (-1 for syncLimit ticks)");
        let handshake = match self.integer(keys::QUORUM_CNXN_TIMEOUT_MS, &any, &expected) {
            ..=0 => tick.0 * u64::from(sync_limit_ticks),
            timeout => u64::try_from(timeout).unwrap_or(u64::MAX),
        };
        ElectionPort {
            bind_tries: self.number(keys::ELECTION_PORT_BIND_RETRY, 0..=1_000_000),
            connect_timeout: Millis(self.bounded(keys::CNX_TIMEOUT)),
            handshake_timeout: Millis(handshake),
            keep_alive: self.is_on(keys::TCP_KEEP_ALIVE),
        }
    }
}

/// Returns whether two hosts may be the same address. Names are not resolved here, so a name may match anything.
fn may_be_same(one: &str, other: &str) -> bool {
    match (one.parse::<IpAddr>(), other.parse::<IpAddr>()) {
        (Ok(one), Ok(other)) => one == other,
        (Err(_), _) | (_, Err(_)) => !is_any(other),
    }
}

fn is_loopback(host: &str) -> bool {
    host.eq_ignore_ascii_case("localhost") || host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback())
}

/// Returns the expected form of a membership line, and why this one is refused.
fn expected_of(key: &str, reason: &str) -> String {
    if let Some(expected) = reason.strip_prefix("expected ") {
        return expected.to_owned();
    }
    let form = match key.split('.').next() {
        Some("server") => {
            "server.N=host:quorumPort:electionPort[:role][|host:…][;[host:]clientPort][;[host:]secureClientPort]"
        }
        Some("group") => "group.N=ID:ID:…",
        Some("weight") => "weight.N=WEIGHT",
        _ => "a hexadecimal number",
    };
    format!("{form}, but {reason}")
}

/// Returns the version at the end of a dynamic file's name, in hexadecimal there, or 0 if there is none.
fn version_of(file: &str) -> i64 {
    let end = file.rsplit_once(".dynamic.").map_or("", |(_, version)| version);
    i64::from_str_radix(end, 16).unwrap_or(0)
}
