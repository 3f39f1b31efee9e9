//! Servers in the process of a test, on free ports and in a temporary directory.
//!
//! They are the servers of `quorate server`, on threads of their own. They install no signal handler, logger or panic hook.
//! Like every server, they end the process if their disk fails.

use std::io;
use std::net::SocketAddr;
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use tokio::net::TcpStream;
use tokio_util::sync::CancellationToken;

use crate::ServerArgs;
use crate::config::ServerMode;
use crate::exit::Failure;
use crate::net::workers;
use crate::probe::block_on;
use crate::startup::load::{self, LoadedConfig};
use crate::startup::start::{self, Host};
use quorate_base::SessionId;
use quorate_base::settings::keys;
use quorate_client::handshake::{SessionState, framed};
use quorate_client::words;
use quorate_core::proto::Request;
use quorate_local::temp_dir::TempDir;
use quorate_local::{LocalEnsemble, MemberPorts, write_member};

/// Settings that differ from the defaults. Sessions may have timeouts from 0.4 s to ten minutes.
const SETTINGS: &str = "tickTime=200\ninitLimit=150\nsyncLimit=50\nmaxSessionTimeout=600000\nmaxClientCnxns=0\n\
                        preAllocSize=256\n4lw.commands.whitelist=*\nadmin.enableServer=false\n";
/// Number of threads for the connections and the event loop of each server.
const WORKERS: usize = 2;
/// Time limit for a start, an election or a reply.
const WAIT_MAX: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(2);
/// The timeout with which a session is resumed to be closed, and the maximum size of the replies.
const RESUME_TIMEOUT: Duration = Duration::from_secs(10);
const REPLY_BYTES_MAX: usize = 1 << 20;

/// One server, or several that form an ensemble. Dropping it stops them, and deletes their data.
///
/// Members are numbered from 0. The methods block, and need no runtime.
#[derive(Debug)]
pub struct Ensemble {
    /// Before the directory, so that the servers stop first.
    members: Vec<Member>,
    local: LocalEnsemble,
    _dir: TempDir,
}

#[derive(Debug)]
struct Member {
    args: ServerArgs,
    /// The client port.
    address: SocketAddr,
    running: Option<Running>,
}

/// The thread of a server, which is stopped when this is dropped.
#[derive(Debug)]
struct Running {
    stop: CancellationToken,
    thread: Option<JoinHandle<Result<(), Failure>>>,
}

impl Ensemble {
    /// Starts this number of members, and waits until they serve. One is a standalone server.
    pub fn start(members: usize) -> io::Result<Ensemble> {
        Ensemble::start_with(members, &[])
    }

    /// Like [`start`](Ensemble::start), with further settings of `zoo.cfg`, such as `extendedTypesEnabled=true`.
    ///
    /// Followers wait `syncLimit` ticks for a silent leader, 10 s by default, unless you set `quorate.leaderSilenceInMs`.
    pub fn start_with(members: usize, settings: &[&str]) -> io::Result<Ensemble> {
        if !(1..=255).contains(&members) {
            return Err(io::Error::new(io::ErrorKind::InvalidInput, "an ensemble has 1 to 255 members"));
        }
        let dir = TempDir::create()?;
        let local = LocalEnsemble::on_free_ports(members)?;
        let text = SETTINGS.to_owned() + &local.settings();

        let member = |(id, ports): (u16, &MemberPorts)| {
            let data = dir.path().join(id.to_string());
            write_member(id, &data, &data.join("zoo.cfg"), &text)?;

            let own = [format!("dataDir={}", data.display())];
            let settings = own.into_iter().chain(settings.iter().map(ToString::to_string)).collect();
            let mut args = ServerArgs {
                config: Some(data.join("zoo.cfg")),
                settings,
                strict: true,
                ..ServerArgs::default()
            };
            args.settings.extend(leader_silence(&load_config(&args)?));
            Ok(Member { args, address: ports.client_address(), running: None })
        };
        let members = (1..).zip(&local.members).map(member).collect::<io::Result<_>>()?;

        let mut ensemble = Ensemble { members, local, _dir: dir };
        ensemble.members.iter_mut().try_for_each(Member::spawn)?;
        ensemble.wait_until_serving()?;
        Ok(ensemble)
    }

    /// Returns the addresses of all members, as clients take them.
    pub fn connect_string(&self) -> String {
        self.local.connect_string()
    }

    /// Returns the address of a member's client port. Panics if there is no such member.
    pub fn address(&self, member: usize) -> SocketAddr {
        self.members[member].address
    }

    /// Returns the member that leads, or the standalone server; `None` during an election, or without a quorum.
    pub fn leader(&self) -> Option<usize> {
        self.members.iter().position(|member| member.mode().is_some_and(|mode| mode != "follower"))
    }

    /// Stops a member as SIGTERM would, and keeps its data and ports. Panics if there is no such member.
    pub fn stop(&mut self, member: usize) {
        self.members[member].running = None;
    }

    /// Starts a member again, after stopping it if it runs. If a majority runs then, waits until they all serve. Panics if
    /// there is no such member.
    pub fn restart(&mut self, member: usize) -> io::Result<()> {
        self.stop(member);
        self.members[member].spawn()?;
        let running = self.members.iter().filter(|member| member.running.is_some()).count();
        if 2 * running > self.members.len() { self.wait_until_serving() } else { Ok(()) }
    }

    /// Ends a session as its timeout would: its ephemeral nodes are gone when this returns, and its client learns of the expiry
    /// when it connects again. Fails if no member serves.
    pub fn expire_session(&self, id: i64) -> io::Result<()> {
        let deadline = Instant::now() + WAIT_MAX;
        // The session's own client may take it back before it is closed. So only a refusal to resume it is proof.
        for member in self.members.iter().cycle() {
            match close_session(member.address, SessionId(id)) {
                Ok(SessionFound::No) => break,
                _ if Instant::now() > deadline => {
                    return Err(io::Error::other("cannot expire the session: no member serves"));
                }
                Ok(SessionFound::Yes) => {}
                Err(_) => thread::sleep(POLL_INTERVAL),
            }
        }
        Ok(())
    }

    fn wait_until_serving(&mut self) -> io::Result<()> {
        let deadline = Instant::now() + WAIT_MAX;
        while self.members.iter().any(|member| member.running.is_some() && member.mode().is_none()) {
            for member in &mut self.members {
                if let Some(mut ended) = member.running.take_if(|running| running.has_ended()) {
                    return Err(io::Error::other(
                        ended.join().unwrap_or_else(|| "a server has stopped".to_owned()),
                    ));
                }
            }
            if Instant::now() > deadline {
                return Err(io::Error::new(io::ErrorKind::TimedOut, "the members do not serve"));
            }
            thread::sleep(POLL_INTERVAL);
        }
        Ok(())
    }
}

impl Member {
    fn spawn(&mut self) -> io::Result<()> {
        let loaded = load_config(&self.args)?;
        let (args, stop) = (self.args.clone(), CancellationToken::new());
        let server_stop = stop.clone();

        // The runtime begins and ends on this thread, since the caller's may be a worker of another one.
        let serve = move || {
            let runtime = workers::start("quorate-worker", WORKERS)
                .map_err(|error| Failure::Unexpected(error.to_string()))?;
            let host =
                Host { overflow: runtime.handle().clone(), runtime, stop: server_stop, reload_signal: None };
            start::serve(&args, loaded, host)
        };
        let thread = thread::Builder::new().name("quorate".to_owned()).spawn(serve)?;
        self.running = Some(Running { stop, thread: Some(thread) });
        Ok(())
    }

    /// Returns the mode that `srvr` reports; `None` unless the member serves.
    fn mode(&self) -> Option<String> {
        let reply = block_on(WAIT_MAX, words::ask(self.address, "srvr")).ok()?;
        words::mode_in(&reply).map(str::to_owned)
    }
}

impl Running {
    fn has_ended(&self) -> bool {
        self.thread.as_ref().is_none_or(JoinHandle::is_finished)
    }

    /// Waits for the end of the server, and returns its failure.
    fn join(&mut self) -> Option<String> {
        self.thread.take()?.join().ok()?.err().map(|failure| failure.to_string())
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        self.stop.cancel();
        self.join();
    }
}

fn load_config(args: &ServerArgs) -> io::Result<LoadedConfig> {
    load::load(args).map_err(|failure| io::Error::other(failure.to_string()))
}

/// Returns the setting with which followers wait all of `syncLimit` for a silent leader, unless the user has chosen a time. With
/// the default of 2 s at most, a busy machine would cause elections in the user's tests.
fn leader_silence(loaded: &LoadedConfig) -> Option<String> {
    let ServerMode::Ensemble(member) = &loaded.config.mode else { return None };
    let (key, millis) =
        (keys::LEADER_SILENCE_IN_MS, loaded.config.tick.0 * u64::from(member.sync_limit_ticks));
    loaded.raw.setting(key).is_none().then(|| format!("{key}={millis}"))
}

enum SessionFound {
    Yes,
    No,
}

/// Resumes a session and closes it. Its password follows from its id, as in ZooKeeper.
fn close_session(address: SocketAddr, session: SessionId) -> io::Result<SessionFound> {
    let state = SessionState::existing(session.0, quorate_core::session::password(session), RESUME_TIMEOUT);
    let close = framed(&Request::CloseSession.to_frame(1));

    // Both requests leave at once, which gives the session's own client the least time to take it back.
    let (requests, mut reply) = ([state.request(None), close].concat(), Vec::new());
    let exchange = async {
        words::send(TcpStream::connect(address).await?, &requests, REPLY_BYTES_MAX, &mut reply).await
    };
    drop(block_on(WAIT_MAX, exchange)); // a refusal may end with a reset

    // The response follows its length.
    let response = reply.get(4..).unwrap_or_default().to_vec();
    let resumed = state.after_response(response.into()).map_err(io::Error::other)?;
    Ok(if resumed.is_some() { SessionFound::Yes } else { SessionFound::No })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn followers_wait_all_of_sync_limit_for_a_silent_leader() {
        let cases: [(&[&str], u64); 5] = [
            (&[], 10_000),
            (&["tickTime=2000", "syncLimit=5"], 10_000),
            (&["tickTime=100"], 5_000),
            (&["syncLimit=300"], 60_000),
            (&["quorate.leaderSilenceInMs=7000"], 7_000),
        ];
        for (settings, expected_ms) in cases {
            let ensemble = Ensemble::start_with(3, settings).unwrap();
            for member in &ensemble.members {
                let ServerMode::Ensemble(member) = load_config(&member.args).unwrap().config.mode else {
                    panic!("three members are no standalone server");
                };
                assert_eq!(member.leader_silence_max.0, expected_ms, "{settings:?}");
            }
        }
    }
}
