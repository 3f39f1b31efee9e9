//! The members of an ensemble whose servers are the pods of a StatefulSet.
//!
//! See also: changing the membership (`server::auto_reconfig`).

use super::validate::ConfigValidator;
use quorate_base::settings::keys;
use quorate_base::{Address, EnsembleConfig, Member, MemberRole, PeerAddress, ServerId};

/// The ids and addresses of all pods that a StatefulSet may have.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Pods {
    /// The id of the pod 0.
    pub first: ServerId,
    /// The host name before the ordinal and after it.
    host: (String, String),
    quorum_port: u16,
    election_port: u16,
    client_port: u16,
}

impl Pods {
    /// Returns `None` unless the first of `members` is a pod 0.
    pub fn new(members: &EnsembleConfig, client_port: u16) -> Option<Pods> {
        let first = members.members.values().next()?;
        let [PeerAddress { host, quorum_port, election_port }] = &first.addresses[..] else { return None };
        let (pod, domain) = host.split_once('.')?;
        let host = (pod.strip_suffix("-0")?.to_owned(), domain.to_owned());
        Some(Pods {
            first: first.id,
            host,
            quorum_port: *quorum_port,
            election_port: *election_port,
            client_port,
        })
    }

    /// Returns the name of the headless Service.
    pub fn domain(&self) -> &str {
        &self.host.1
    }

    pub fn host(&self, id: ServerId) -> String {
        format!("{}-{}.{}", self.host.0, id.0 - self.first.0, self.host.1)
    }

    /// Returns the line of a pod as a voter.
    pub fn voter(&self, id: ServerId) -> Member {
        let Pods { quorum_port, election_port, .. } = *self;
        Member {
            id,
            addresses: vec![PeerAddress { host: self.host(id), quorum_port, election_port }],
            role: MemberRole::Participant,
            client: Some(Address { host: "0.0.0.0".to_owned(), port: self.client_port }),
            secure_client: None,
        }
    }

    /// Returns whether all members are pods. Otherwise an administrator has changed the membership, as in a migration.
    pub fn includes(&self, ensemble: &EnsembleConfig) -> bool {
        let is_pod = |member: &Member| member.addresses.iter().all(|at| at.host == self.host(member.id));
        !ensemble.is_hierarchical() && ensemble.members.values().all(is_pod)
    }
}

impl ConfigValidator<'_> {
    /// Returns the pods if the membership follows them. Adds the line of this server to `members` if they lack it, as
    /// they do after `kubectl scale`.
    pub(super) fn pods(
        &mut self,
        members: Option<&mut EnsembleConfig>,
        id: Option<ServerId>,
    ) -> Option<Pods> {
        let setting = self.raw.setting(keys::AUTO_RECONFIG).filter(|_| self.is_on(keys::AUTO_RECONFIG))?;

        // A server deletes `clientPort` from its file once its own line has that port.
        let own = members.as_deref().zip(id).and_then(|(members, id)| members.members.get(&id));
        let in_line = own.and_then(|own| own.client.as_ref()).map(|address| address.port);
        let port = self.raw.value(keys::CLIENT_PORT).and_then(|port| port.parse().ok()).or(in_line);
        let pods = members.as_deref().zip(port).and_then(|(members, port)| Pods::new(members, port));
        let (Some(pods), Some(members), true) = (pods, members, self.is_on(keys::RECONFIG_ENABLED)) else {
            let expected = "false, unless there are reconfigEnabled=true, clientPort, and a first server.N line whose host is \
                            NAME-0.DOMAIN";
            self.problems.push(setting.problem(expected));
            return None;
        };

        // A new pod starts as an observer. The leader gives it a vote once it is in sync.
        if let Some(id) = id.filter(|id| *id > pods.first) {
            members.members.entry(id).or_insert(Member { role: MemberRole::Observer, ..pods.voter(id) });
        }
        Some(pods)
    }
}
