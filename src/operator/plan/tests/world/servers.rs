//! Simulates what a server reads at its start, and what it reloads afterwards.
//!
//! In: a [`World`] and one second. Out: a [`Server`] for each running pod.
//!
//! Invariants:
//! * a server keeps its listeners and most settings until it restarts, and its link to the leader until an election;
//! * it neither starts with a file that the real check refuses, nor reloads one.
//!
//! See also: certificates and the checks of links (`tls`).

use super::{DataOrigin, World};
use crate::api::report::standby::SourceReport;
use crate::base::settings::{self, Key, ZooCfg, keys};
use crate::base::{EnsembleConfig, Member, ServerId};
use crate::certificates::TlsSecret;
use crate::desired_state::{LOOPBACK, PeerTlsMode};
use crate::object::{ObjectKey, ObjectKind};
use crate::observe::member_report::PlainPort;
use crate::observe::observed_state::{PodState, PodSummary};
use crate::render;

/// Interval at which the kubelet updates the files of a pod, in seconds.
const SYNC: i64 = 7;

/// The state of a running server.
#[derive(Clone)]
pub(in crate::plan::tests) struct Server {
    /// The text of its file when it last looked.
    file: String,
    /// The settings in effect, without the members.
    pub(super) settings: String,
    pub(super) rejected_reload: Option<String>,
    pub(super) pair: Option<TlsSecret>,
    /// Its own line at its start.
    line: Option<Member>,
    /// The epoch in which it connected to the leader, and whether with TLS.
    pub(super) link: Option<(u32, bool)>,
}

impl Server {
    pub(super) fn peer_tls_mode(&self) -> PeerTlsMode {
        render::peer_tls_mode(&self.settings).unwrap_or(PeerTlsMode::Disabled)
    }

    pub(super) fn plain_port(&self) -> PlainPort {
        let client = self.line.as_ref().and_then(|line| line.client.as_ref());
        if client.is_some_and(|at| at.host == LOOPBACK) { PlainPort::Closed } else { PlainPort::Open }
    }

    fn reload(&mut self, text: String) {
        if text == self.file {
            return;
        }
        let file = parse(&text);
        self.file = text;
        self.rejected_reload = refusal(&file);
        if self.rejected_reload.is_some() {
            return;
        }

        let mut settings = parse(&self.settings);
        let is_reloaded =
            |key: &String| settings::find(key).is_some_and(Key::is_live) || settings::is_of_connections(key);
        for key in settings.differences(&file).into_iter().filter(is_reloaded) {
            settings.copy_from(&file, &key);
        }
        self.settings = settings.to_string();
    }
}

impl World {
    /// Returns why the server of a pod refuses to start with its file.
    pub(in crate::plan::tests) fn start_error(&self, pod: &PodSummary) -> Option<String> {
        refusal(&parse(&self.file_of(pod)))
    }

    /// Lets starting servers read their files, and running ones after an update by the kubelet.
    pub(in crate::plan::tests) fn read_files(&mut self) {
        let mut servers = std::mem::take(&mut self.servers);
        for pod in self.pods.iter().filter(|pod| pod.condition == PodState::Running) {
            let is_due = (self.now_ms / 1000 + 3 * i64::from(pod.ordinal)) % SYNC == 0;
            let server = servers.remove(&pod.uid);
            if (is_due || server.is_none()) && self.identity.is_some() {
                self.with_old_password.remove(&pod.uid);
            }

            let mut server = server.unwrap_or_else(|| self.start_server(pod));
            if is_due {
                server.reload(self.file_of(pod));
                server.pair = self.mounted_pair(pod).cloned().or(server.pair);
            }
            self.servers.insert(pod.uid.clone(), server);
        }
        self.check_links();
    }

    /// Connects the servers that have no link to the present leader yet.
    pub(in crate::plan::tests) fn link_servers(&mut self) {
        for pod in &self.pods {
            let id = self.desired.id(pod.pool, pod.ordinal);
            let Some(server) = self.servers.get_mut(&pod.uid) else { continue };
            let epoch = self.leader.filter(|(leader, ..)| *leader != id).map(|(_, epoch, _)| epoch);
            if server.link.map(|(epoch, _)| epoch) != epoch {
                server.link = epoch.map(|epoch| (epoch, server.peer_tls_mode().ssl_flags().0));
            }
        }
    }

    /// Returns whether a server runs, and its peers can resolve the name in its line.
    pub(in crate::plan::tests) fn has_address(&self, id: ServerId) -> bool {
        let Some((server, domain)) = self.server(id).zip(self.domain.as_ref()) else { return false };
        let is_known = |line: &Member| line.hosts().iter().all(|host| host.ends_with(domain));
        server.line.as_ref().is_none_or(is_known)
    }

    /// Returns whether a server runs as a standby, and has found its source. A name with `typo` does not exist.
    pub(in crate::plan::tests) fn follows_source(&self, id: ServerId) -> bool {
        let is_standby = self.disks.get(&id).is_some_and(|disk| disk.origin == DataOrigin::Source);
        let has_typo = |line: &str| line.starts_with(keys::FOLLOW.name) && line.contains("typo");
        is_standby && self.server(id).is_some_and(|server| !server.settings.lines().any(has_typo))
    }

    pub(super) fn source_report(&self, id: ServerId) -> SourceReport {
        let is_connected = self.follows_source(id);
        SourceReport { is_connected, age_seconds: is_connected.then_some(0), ..SourceReport::default() }
    }

    pub(super) fn server(&self, id: ServerId) -> Option<&Server> {
        let pod = self.pods.iter().find(|pod| self.desired.id(pod.pool, pod.ordinal) == id)?;
        self.servers.get(&pod.uid)
    }

    fn start_server(&self, pod: &PodSummary) -> Server {
        let (id, file) = (self.desired.id(pod.pool, pod.ordinal), self.file_of(pod));
        let (lines, settings): (Vec<&str>, Vec<&str>) =
            file.lines().partition(|line| line.starts_with("server.") || line.starts_with("version="));

        // The config on the disk wins.
        let of_file = EnsembleConfig::parse(&lines.join("\n")).expect("a plan writes what can be read");
        let stored = self.disks.get(&id).and_then(|disk| disk.config.as_ref()?.members.get(&id));
        Server {
            settings: settings.join("\n"),
            rejected_reload: None,
            pair: self.mounted_pair(pod).cloned(),
            line: stored.or(of_file.members.get(&id)).cloned(),
            link: None,
            file,
        }
    }

    /// Returns the text of a pod's settings file; empty if the ConfigMap lacks it.
    pub(super) fn file_of(&self, pod: &PodSummary) -> String {
        let key = ObjectKey { kind: ObjectKind::ConfigMap, name: "main-config".to_owned() };
        let file = self.objects.get(&key).and_then(|map| map["data"][&pod.settings].as_str());
        file.unwrap_or_default().to_owned()
    }
}

fn parse(text: &str) -> ZooCfg {
    ZooCfg::parse(text).expect("a plan writes what can be read")
}

fn refusal(file: &ZooCfg) -> Option<String> {
    settings::refusals(file).into_iter().next().map(|refusal| refusal.problem)
}
