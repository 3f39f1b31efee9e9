//! An ensemble on 127.0.0.1, for `quorate local`, `quorate bench compare` and `testing`: its ports and its files.
//!
//! Invariants:
//! * Apache ZooKeeper can run with the same files.

mod certificates;
pub mod free_port;
pub mod temp_dir;

use std::fmt::Display;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fs, io};

use quorate_client::words;
use tokio::time::timeout;

use free_port::FreePort;

pub use certificates::LocalCertificates;

/// Time limit of a check whether a member serves.
const CHECK_WAIT: Duration = Duration::from_secs(1);

/// The ports of a member that the membership names.
#[derive(Clone, Copy, Debug)]
pub struct MemberPorts {
    pub client: u16,
    pub quorum: u16,
    pub election: u16,
}

impl MemberPorts {
    pub fn client_address(&self) -> SocketAddr {
        (Ipv4Addr::LOCALHOST, self.client).into()
    }
}

/// The members of an ensemble, or a standalone server.
#[derive(Debug)]
pub struct LocalEnsemble {
    /// In the order of their ids, which begin at 1.
    pub members: Vec<MemberPorts>,
    is_standalone: bool,
    _reserved: Vec<FreePort>,
}

impl LocalEnsemble {
    /// Describes members with these ports. Even one has a membership.
    pub fn on_ports(members: Vec<MemberPorts>) -> LocalEnsemble {
        LocalEnsemble { members, is_standalone: false, _reserved: Vec::new() }
    }

    /// Describes members on free ports, which stay reserved until this is dropped. One is a standalone server.
    pub fn on_free_ports(count: usize) -> io::Result<LocalEnsemble> {
        let mut reserved = Vec::new();
        let mut port = || FreePort::reserve().map(|port| reserved.push_mut(port).number);
        let member = |_| Ok(MemberPorts { client: port()?, quorum: port()?, election: port()? });
        let members = (0..count).map(member).collect::<io::Result<_>>()?;
        Ok(LocalEnsemble { members, is_standalone: count == 1, _reserved: reserved })
    }

    /// Returns the lines of `zoo.cfg` with the ports, which are the same for all members.
    pub fn settings(&self) -> String {
        let line = |(id, MemberPorts { client, quorum, election }): (usize, &MemberPorts)| match self
            .is_standalone
        {
            true => format!("clientPort={client}\nclientPortAddress=127.0.0.1\n"),
            false => format!("server.{id}=127.0.0.1:{quorum}:{election}:participant;127.0.0.1:{client}\n"),
        };
        (1..).zip(&self.members).map(line).collect()
    }

    pub fn connect_string(&self) -> String {
        Vec::from_iter(self.members.iter().map(|ports| ports.client_address().to_string())).join(",")
    }
}

/// Creates a member's data directory with its `myid`, and writes `settings` to the file `config`.
pub fn write_member(id: u16, data: &Path, config: &Path, settings: &str) -> io::Result<()> {
    quorate_storage::create_data_dir(data).map_err(cannot("create", data.display()))?;
    let write = |path: &Path, text: &str| fs::write(path, text).map_err(cannot("write", path.display()));
    write(&data.join("myid"), &format!("{id}\n"))?;
    write(config, settings)
}

/// Gives the members with these data directories a new ensemble id, so that they ignore the servers that have had their
/// ports. None of them may run.
pub fn write_ensemble_id(data_dirs: impl IntoIterator<Item = PathBuf>) -> io::Result<()> {
    let id = u128::from_be_bytes(quorate_security::random_bytes());
    data_dirs.into_iter().try_for_each(|dir| {
        let path = dir.join(quorate_storage::ENSEMBLE_ID_FILE);
        fs::write(&path, format!("{id:032x}\n")).map_err(cannot("write", path.display()))
    })
}

/// Returns whether the server with this client port serves.
pub async fn serves(port: u16) -> bool {
    let reply = timeout(CHECK_WAIT, words::ask((Ipv4Addr::LOCALHOST, port), "srvr")).await;
    matches!(reply, Ok(Ok(reply)) if words::mode_in(&reply).is_some())
}

/// Escapes a path for a properties file.
pub fn escape(path: &Path) -> String {
    quorate_base::settings::escape(&path.to_string_lossy())
}

/// Returns a function that adds the failed action to an error.
fn cannot(verb: &'static str, object: impl Display) -> impl FnOnce(io::Error) -> io::Error {
    move |error| io::Error::new(error.kind(), format!("cannot {verb} {object}: {error}"))
}
