//! A proxy that counts watch events, and loses requests or replies.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst};

use quorate_security::TlsContext;
use tokio::io::{self, AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::time::timeout;
use tokio_util::task::AbortOnDropHandle;

use super::wait::SHORT;

const EVENT_XID: [u8; 4] = (-1_i32).to_be_bytes();

/// What is lost with the connection.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Lost {
    Request,
    Reply,
}

/// A proxy that gives each new connection to the next server.
pub struct Proxy {
    pub address: String,
    pub state: Arc<ProxyState>,
    _task: AbortOnDropHandle<()>,
}

#[derive(Default)]
pub struct ProxyState {
    /// The request at which the connection is cut, counting from 0.
    cut: Option<(usize, Lost)>,
    pub requests: AtomicUsize,
    pub events: AtomicUsize,
    /// Whether all requests are discarded, as by a network that is down.
    pub is_silent: AtomicBool,
    /// Whether all connections are closed, as by servers without a leader.
    pub is_down: watch::Sender<bool>,
    /// For the connections to the servers.
    tls: Option<TlsContext>,
}

impl Proxy {
    pub async fn start(servers: &str, cut: Option<(usize, Lost)>) -> Proxy {
        Proxy::start_with(servers, cut, None).await
    }

    pub async fn start_with(servers: &str, cut: Option<(usize, Lost)>, tls: Option<TlsContext>) -> Proxy {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (address, state) = (
            listener.local_addr().unwrap().to_string(),
            Arc::new(ProxyState { cut, tls, ..ProxyState::default() }),
        );
        let (servers, shared) = (Vec::from_iter(servers.split(',').map(str::to_owned)), Arc::clone(&state));

        let task = tokio::spawn(async move {
            for server in servers.into_iter().cycle() {
                tokio::spawn(connect(listener.accept().await.unwrap().0, server, Arc::clone(&shared)));
            }
        });
        Proxy { address, state, _task: AbortOnDropHandle::new(task) }
    }
}

async fn connect(client: TcpStream, server: String, state: Arc<ProxyState>) -> io::Result<()> {
    let relayed = async {
        let server = TcpStream::connect(server).await?;
        client.set_nodelay(true).and(server.set_nodelay(true))?;
        match &state.tls {
            Some(tls) => {
                relay(client, tls.connect(server, &[]).await.map_err(io::Error::other)?, &state).await
            }
            None => relay(client, server, &state).await,
        }
    };
    let mut is_down = state.is_down.subscribe();
    tokio::select! {
        biased;
        _ = is_down.wait_for(|is_down| *is_down) => Ok(()),
        ended = relayed => ended,
    }
}

async fn relay(
    mut client: TcpStream,
    mut server: impl AsyncRead + AsyncWrite + Unpin,
    state: &ProxyState,
) -> io::Result<()> {
    let ((from_client, mut to_client), (from_server, mut to_server)) =
        (client.split(), io::split(&mut server));
    let (mut from_client, mut from_server) = (BufReader::new(from_client), BufReader::new(from_server));

    // Returns the request whose reply must be lost.
    let requests = async {
        loop {
            let frame = read_frame(&mut from_client).await?;
            // Handshakes, pings and restored watches have no positive xid.
            let number = (i32::from_be_bytes(frame[4..8].try_into().unwrap()) > 0)
                .then(|| state.requests.fetch_add(1, SeqCst));
            match state.cut {
                Some((at, lost)) if number == Some(at) => {
                    return io::Result::Ok((lost == Lost::Reply).then_some(frame));
                }
                _ if state.is_silent.load(SeqCst) => {}
                _ => to_server.write_all(&frame).await?,
            }
        }
    };
    let replies = async {
        loop {
            let frame = read_frame(&mut from_server).await?;
            state.events.fetch_add(usize::from(frame[4..8] == EVENT_XID), SeqCst);
            to_client.write_all(&frame).await?;
        }
    };
    let last = tokio::select! {
        last = requests => last,
        failed = replies => failed,
    };

    // The request races with the client's next connection.
    if let Some(frame) = last? {
        to_server.write_all(&frame).await?;
        drop(client);
        drop(timeout(SHORT, io::copy(&mut from_server, &mut io::sink())).await);
    }
    Ok(())
}

async fn read_frame(stream: &mut (impl AsyncRead + Unpin)) -> io::Result<Vec<u8>> {
    let length = stream.read_u32().await?;
    let mut frame = length.to_be_bytes().to_vec();
    frame.resize(4 + length as usize, 0);
    stream.read_exact(&mut frame[4..]).await?;
    Ok(frame)
}
