//! Servers in the process of a test, on free ports and in a temporary directory.
//!
//! They are the servers of `quorate server`, on threads of their own. They install no signal handler, logger or panic hook.
//! Like every server, they end the process if their disk fails.

use std::fs;
use std::io::{self, Read as _, Write as _};
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use tokio_util::sync::CancellationToken;

use crate::ServerArgs;
use crate::exit::Failure;
use crate::free_port::FreePort;
use crate::net::workers;
use crate::startup::load;
use crate::startup::start::{self, Host};
use crate::temp_dir::TempDir;
use quorate_base::SessionId;
use quorate_core::proto::Op;

/// Settings that differ from the defaults. Sessions may have timeouts from 0.4 s to ten minutes.
const SETTINGS: &str = "tickTime=200\ninitLimit=150\nsyncLimit=50\nmaxSessionTimeout=600000\nmaxClientCnxns=0\n\
                        preAllocSize=256\n4lw.commands.whitelist=*\nadmin.enableServer=false\n";
/// Number of threads for the connections and the event loop of each server.
const WORKERS: usize = 2;
/// Time limit for a start, an election or a reply.
const WAIT_MAX: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(2);

/// One server, or several that form an ensemble. Dropping it stops them, and deletes their data.
///
/// Members are numbered from 0. The methods block, and need no runtime.
#[derive(Debug)]
pub struct Ensemble {
    /// Before the directory, so that the servers stop first.
    members: Vec<Member>,
    _dir: TempDir,
}

#[derive(Debug)]
struct Member {
    args: ServerArgs,
    /// The client, quorum and election port.
    ports: [FreePort; 3],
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
    pub fn start_with(members: usize, settings: &[&str]) -> io::Result<Ensemble> {
        if !(1..=255).contains(&members) {
            return Err(io::Error::new(io::ErrorKind::InvalidInput, "an ensemble has 1 to 255 members"));
        }
        let dir = TempDir::create()?;
        let reserve = |_| Ok([FreePort::reserve()?, FreePort::reserve()?, FreePort::reserve()?]);
        let ports = (0..members).map(reserve).collect::<io::Result<Vec<_>>>()?;

        let line = |(id, [client, quorum, election]): (usize, &[FreePort; 3])| match members {
            1 => format!("clientPortAddress=127.0.0.1\nclientPort={}\n", client.number),
            _ => format!(
                "server.{id}=127.0.0.1:{}:{};127.0.0.1:{}\n",
                quorum.number, election.number, client.number
            ),
        };
        let text = SETTINGS.to_owned() + &(1..).zip(&ports).map(line).collect::<String>();

        let member = |(id, ports): (usize, _)| {
            let data = dir.path().join(id.to_string());
            fs::create_dir(&data)?;
            fs::write(data.join("myid"), id.to_string())?;
            fs::write(data.join("zoo.cfg"), &text)?;

            let own = [format!("dataDir={}", data.display())];
            let settings = own.into_iter().chain(settings.iter().map(ToString::to_string)).collect();
            let args = ServerArgs {
                config: Some(data.join("zoo.cfg")),
                settings,
                strict: true,
                ..ServerArgs::default()
            };
            Ok(Member { args, ports, running: None })
        };
        let members = (1..).zip(ports).map(member).collect::<io::Result<_>>()?;

        let mut ensemble = Ensemble { members, _dir: dir };
        ensemble.members.iter_mut().try_for_each(Member::spawn)?;
        ensemble.wait_until_serving()?;
        Ok(ensemble)
    }

    /// Returns the addresses of all members, as clients take them.
    pub fn connect_string(&self) -> String {
        Vec::from_iter(self.members.iter().map(|member| member.address().to_string())).join(",")
    }

    /// Returns the address of a member's client port. Panics if there is no such member.
    pub fn address(&self, member: usize) -> SocketAddr {
        self.members[member].address()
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
            match close_session(member.address(), SessionId(id)) {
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
    fn address(&self) -> SocketAddr {
        (Ipv4Addr::LOCALHOST, self.ports[0].number).into()
    }

    fn spawn(&mut self) -> io::Result<()> {
        let loaded = load::load(&self.args).map_err(|failure| io::Error::other(failure.to_string()))?;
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
        let reply = exchange(self.address(), b"srvr").ok()?;
        String::from_utf8_lossy(&reply)
            .lines()
            .find_map(|line| line.strip_prefix("Mode: ").map(str::to_owned))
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

enum SessionFound {
    Yes,
    No,
}

/// Resumes a session and closes it. Its password follows from its id, as in ZooKeeper.
fn close_session(address: SocketAddr, session: SessionId) -> io::Result<SessionFound> {
    let frame = |fields: &[&[u8]]| {
        let body = fields.concat();
        [&(body.len() as u32).to_be_bytes()[..], &body].concat()
    };
    let (version_and_zxid, timeout_ms) = ([0; 12], 10_000_i32.to_be_bytes());
    let password = frame(&[&quorate_core::session::password(session)]);
    let connect = frame(&[&version_and_zxid, &timeout_ms, &session.0.to_be_bytes(), &password]);
    let close = frame(&[&1_i32.to_be_bytes(), &Op::CloseSession.as_wire().to_be_bytes()]);

    // The reply has its length, the version of the protocol, and then a timeout, which is 0 for an expired session.
    match exchange(address, &[connect, close].concat())?.get(8..12) {
        Some([0, 0, 0, 0]) => Ok(SessionFound::No),
        Some(_) => Ok(SessionFound::Yes),
        None => Err(io::ErrorKind::UnexpectedEof.into()),
    }
}

/// Sends bytes, and returns all that the server sends until it closes the connection.
fn exchange(address: SocketAddr, request: &[u8]) -> io::Result<Vec<u8>> {
    let (mut stream, mut reply) = (TcpStream::connect(address)?, Vec::new());
    stream.set_read_timeout(Some(WAIT_MAX))?;
    stream.write_all(request)?;
    // A server that closes the connection before it has read everything resets it.
    stream.read_to_end(&mut reply).or_else(|error| if reply.is_empty() { Err(error) } else { Ok(0) })?;
    Ok(reply)
}
