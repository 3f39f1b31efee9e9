//! A connection of any port: plain TCP, or a layer such as TLS over it.
//!
//! Invariants:
//! * written bytes are also flushed: a layer may buffer them, a socket does not;
//! * plain TCP pays for no lock and no copy that only a layer needs.
//!
//! A layer implements `Stream` and returns the socket below it. The ports need no change for it.
//!
//! See also: the handshake of a layer, the protocols above (`client`, `quorum`, `election`, `admin`).

use std::future::poll_fn;
use std::io::{self, IoSlice};
use std::mem::MaybeUninit;
use std::pin::{Pin, pin};
use std::task::{Context, Poll, Waker, ready};

use bytes::{Buf, BytesMut};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, ReadBuf};
use tokio::net::TcpStream;
use tokio::net::tcp::OwnedWriteHalf;
use tokio::sync::Mutex;
use tokio::task::coop::unconstrained;

use quorate_security::TlsStream;

/// Size of the reads of a connection's first bytes, and of the buffer on the stack for connections that have none.
const SMALL_READ_BYTES: usize = 512;

/// Any connection. The cost of the dynamic call is small compared with that of the system call.
pub type AnyStream = Box<dyn Stream>;

/// Bytes both ways over a TCP socket.
pub trait Stream: AsyncRead + AsyncWrite + Send + Unpin + 'static {
    /// Returns the underlying socket, for its addresses and options, and to check whether the peer has closed it.
    fn socket(&self) -> &TcpStream;

    fn as_tls(&mut self) -> Option<&mut TlsStream> {
        None
    }

    /// Splits the connection, for a task that reads and one that writes.
    fn into_halves(self: Box<Self>) -> (ReadHalf, WriteHalf) {
        let (read, write) = tokio::io::split(self);
        (Box::new(read), WriteHalf::Layer(Mutex::new(Box::new(write))))
    }
}

impl Stream for TcpStream {
    fn socket(&self) -> &TcpStream {
        self
    }

    fn into_halves(self: Box<Self>) -> (ReadHalf, WriteHalf) {
        let (read, write) = self.into_split();
        (Box::new(read), WriteHalf::Tcp(write))
    }
}

impl Stream for TlsStream {
    fn socket(&self) -> &TcpStream {
        self.get_ref().0
    }

    fn as_tls(&mut self) -> Option<&mut TlsStream> {
        Some(self)
    }
}

pub type ReadHalf = Box<dyn AsyncRead + Send + Unpin>;

pub enum WriteHalf {
    /// Plain TCP. Every owner of the half may write, one at a time.
    Tcp(OwnedWriteHalf),
    /// A layer, which may buffer bytes that it has accepted.
    Layer(Mutex<Box<dyn AsyncWrite + Send + Unpin>>),
}

impl WriteHalf {
    /// Writes as many bytes as the connection takes without waiting, and leaves the rest. There must be no other pending
    /// write.
    ///
    /// Returns whether everything is written and flushed. If not, `write_all` must follow, even if no bytes are left: it
    /// flushes a layer. After an error nothing more may be written, since a layer may have accepted any part of `bytes`.
    pub fn try_write(&self, bytes: &mut impl Buf) -> io::Result<bool> {
        match self {
            WriteHalf::Tcp(half) => {
                while bytes.has_remaining()
                    && let Ok(count @ 1..) = half.try_write(bytes.chunk())
                {
                    bytes.advance(count);
                }
                Ok(!bytes.has_remaining())
            }
            WriteHalf::Layer(_) => {
                // The write can be cancelled: `bytes` advances by what the layer accepts, and the layer keeps a partly
                // sent record. The caller cannot yield, so tokio's budget for its task must not stop the write.
                let write = pin!(unconstrained(self.write_all(bytes)));
                Ok(write.poll(&mut Context::from_waker(Waker::noop()))?.is_ready())
            }
        }
    }

    pub async fn write_all(&self, bytes: &mut impl Buf) -> io::Result<()> {
        let half = match self {
            WriteHalf::Tcp(half) => half,
            WriteHalf::Layer(half) => {
                let mut half = half.lock().await;
                half.write_all_buf(bytes).await?;
                return half.flush().await;
            }
        };

        while bytes.has_remaining() {
            match half.try_write(bytes.chunk()) {
                Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
                Ok(count) => bytes.advance(count),
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => half.writable().await?,
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }
}

/// The first result of waiting to write while reading.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Progress<T> {
    /// The socket has room, and it is the caller's turn.
    Writable(T),
    /// This many bytes were read; 0 at the end of the stream.
    Read(usize),
}

/// Reads until `bytes` has this length. Returns an error if the peer disconnects earlier.
pub async fn read_up_to(stream: &mut AnyStream, bytes: &mut BytesMut, length: usize) -> io::Result<()> {
    while bytes.len() < length {
        bytes.reserve(SMALL_READ_BYTES);
        if stream.read_buf(bytes).await? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
    }
    Ok(())
}

/// Reads a few bytes. `bytes` needs no capacity until they arrive.
pub async fn read_small(stream: &mut AnyStream, bytes: &mut BytesMut) -> io::Result<usize> {
    poll_fn(|context| poll_read_small(stream, context, bytes)).await
}

/// Reads bytes that have already arrived, up to the capacity of the buffer. Returns `None` if there are none.
pub async fn try_read(stream: &mut AnyStream, bytes: &mut BytesMut) -> Option<io::Result<usize>> {
    let mut read = pin!(stream.read_buf(bytes));
    poll_fn(|context| match read.as_mut().poll(context) {
        Poll::Ready(read) => Poll::Ready(Some(read)),
        Poll::Pending => Poll::Ready(None),
    })
    .await
}

/// Writes without waiting, and leaves the rest. Returns whether everything is written and flushed.
pub async fn try_write(stream: &mut AnyStream, bytes: &mut &mut [IoSlice<'_>]) -> io::Result<bool> {
    poll_fn(|context| {
        let writing = Pin::new(&mut *stream);
        let written = match &**bytes {
            [] => Poll::Pending,
            [only] => writing.poll_write(context, only), // a cheaper system call
            parts => writing.poll_write_vectored(context, parts),
        };
        match written? {
            Poll::Ready(0) => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
            Poll::Ready(count) => IoSlice::advance_slices(bytes, count),
            Poll::Pending => {}
        }

        // A layer may still buffer bytes that it has accepted.
        Poll::Ready(Ok(bytes.is_empty() && Pin::new(&mut *stream).poll_flush(context)?.is_ready()))
    })
    .await
}

/// Waits until the socket has room, and then for `turn`. Meanwhile it reads a few bytes, if `into` is given.
pub async fn writable_or_read<T>(
    stream: &mut AnyStream,
    mut turn: Pin<&mut impl Future<Output = T>>,
    mut into: Option<&mut BytesMut>,
) -> io::Result<Progress<T>> {
    poll_fn(|context| {
        // Each poll registers the task, so that it is woken when either side can continue.
        if stream.socket().poll_write_ready(context)?.is_ready()
            && let Poll::Ready(turn) = turn.as_mut().poll(context)
        {
            return Poll::Ready(Ok(Progress::Writable(turn)));
        }
        into.as_mut()
            .map_or(Poll::Pending, |into| poll_read_small(stream, context, into).map_ok(Progress::Read))
    })
    .await
}

fn poll_read_small(
    stream: &mut AnyStream,
    context: &mut Context<'_>,
    bytes: &mut BytesMut,
) -> Poll<io::Result<usize>> {
    let mut buffer = [MaybeUninit::uninit(); SMALL_READ_BYTES];
    let mut buffer = ReadBuf::uninit(&mut buffer);
    ready!(Pin::new(stream).poll_read(context, &mut buffer))?;
    bytes.extend_from_slice(buffer.filled());
    Poll::Ready(Ok(buffer.filled().len()))
}

#[cfg(test)]
pub(super) mod tests {
    use bytes::Bytes;
    use tokio::net::TcpListener;

    use super::*;

    /// The send buffer of the layer.
    const HELD_BYTES_MAX: usize = 16 << 10;

    /// A layer like TLS: it encodes the bytes, and buffers a few until they are flushed.
    pub(in crate::net) struct Scrambled {
        tcp: TcpStream,
        buffered: BytesMut,
    }

    impl Scrambled {
        pub(in crate::net) fn new(tcp: TcpStream) -> Scrambled {
            Scrambled { tcp, buffered: BytesMut::new() }
        }
    }

    impl Stream for Scrambled {
        fn socket(&self) -> &TcpStream {
            &self.tcp
        }
    }

    impl AsyncRead for Scrambled {
        fn poll_read(
            mut self: Pin<&mut Self>,
            context: &mut Context<'_>,
            into: &mut ReadBuf<'_>,
        ) -> Poll<io::Result<()>> {
            let begin = into.filled().len();
            ready!(Pin::new(&mut self.tcp).poll_read(context, into))?;
            into.filled_mut()[begin..].iter_mut().for_each(|byte| *byte = !*byte);
            Poll::Ready(Ok(()))
        }
    }

    impl AsyncWrite for Scrambled {
        fn poll_write(
            mut self: Pin<&mut Self>,
            context: &mut Context<'_>,
            bytes: &[u8],
        ) -> Poll<io::Result<usize>> {
            if self.buffered.len() >= HELD_BYTES_MAX {
                ready!(self.as_mut().poll_flush(context))?;
            }
            let count = bytes.len().min(HELD_BYTES_MAX);
            self.buffered.extend(bytes[..count].iter().map(|byte| !byte));
            Poll::Ready(Ok(count))
        }

        fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
            let Scrambled { tcp, buffered: held } = &mut *self;
            while !held.is_empty() {
                let count = ready!(Pin::new(&mut *tcp).poll_write(context, held))?;
                held.advance(count);
            }
            Poll::Ready(Ok(()))
        }

        fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
            ready!(self.as_mut().poll_flush(context))?;
            Pin::new(&mut self.tcp).poll_shutdown(context)
        }
    }

    /// Both ends of a connection.
    pub(in crate::net) async fn pair() -> (TcpStream, TcpStream) {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port is free");
        let one = TcpStream::connect(listener.local_addr().expect("the port is bound"))
            .await
            .expect("the port is open");
        let (other, _) = listener.accept().await.expect("a client has connected");
        (one, other)
    }

    /// Both ends of a plain connection, and of one with a layer.
    pub(in crate::net) async fn pairs() -> [(AnyStream, AnyStream); 2] {
        let (plain, layered) = (pair().await, pair().await);
        let layered = (Scrambled::new(layered.0), Scrambled::new(layered.1));
        [(Box::new(plain.0), Box::new(plain.1)), (Box::new(layered.0), Box::new(layered.1))]
    }

    #[tokio::test]
    async fn try_write_works_over_every_transport() {
        for (mut one, mut other) in pairs().await {
            let mut bytes = BytesMut::new();
            assert!(try_read(&mut other, &mut bytes).await.is_none(), "nothing has arrived");
            let mut rest = &mut [IoSlice::new(b"ruok")][..];
            assert!(try_write(&mut one, &mut rest).await.expect("the connection is open") && rest.is_empty());
            assert_eq!(read_small(&mut other, &mut bytes).await.expect("the bytes arrive"), 4);
            assert_eq!(bytes, "ruok");
            one.shutdown().await.expect("the connection is open");
            assert_eq!(read_small(&mut other, &mut bytes).await.expect("the end of the stream"), 0);
        }
    }

    /// A client that sends many requests before it reads must still be read.
    #[tokio::test]
    async fn client_that_does_not_read_is_still_read_from_during_a_write() {
        const SENT: usize = 32 << 20;
        for (mut server, mut client) in pairs().await {
            assert!(
                try_write(&mut client, &mut &mut [IoSlice::new(b"ping")][..])
                    .await
                    .expect("the connection is open")
            );
            let sent = vec![7; SENT];
            let (mut rest, mut heard) = (&mut [IoSlice::new(&sent)][..], BytesMut::new());
            while heard.is_empty() {
                match writable_or_read(&mut server, pin!(async {}), Some(&mut heard))
                    .await
                    .expect("the connection is open")
                {
                    Progress::Writable(()) => {
                        assert!(
                            !try_write(&mut server, &mut rest).await.expect("the connection is open"),
                            "the client has not read"
                        )
                    }
                    Progress::Read(count) => assert_eq!((count, &heard[..]), (4, &b"ping"[..])),
                }
            }
            let writing = async {
                while !try_write(&mut server, &mut rest).await.expect("the connection is open") {
                    writable_or_read(&mut server, pin!(async {}), None)
                        .await
                        .expect("the connection is open");
                }
            };
            let reading = async {
                let mut taken = 0;
                while taken < SENT {
                    let mut bytes = BytesMut::with_capacity(1 << 20);
                    taken += client.read_buf(&mut bytes).await.expect("the connection is open");
                    assert!(bytes.iter().all(|byte| *byte == 7));
                }
            };
            tokio::join!(writing, reading);
        }
    }

    #[tokio::test]
    async fn write_half_writes_directly_over_every_transport() {
        for (one, other) in pairs().await {
            let ((_, write), (mut read, _)) = (one.into_halves(), other.into_halves());
            write.write_all(&mut Bytes::from_static(b"now")).await.expect("the connection is open");
            assert!(write.try_write(&mut Bytes::from_static(b" and then")).expect("the connection is open"));
            let mut read_bytes = BytesMut::new();
            while read_bytes.len() < 12 {
                assert_ne!(read.read_buf(&mut read_bytes).await.expect("the connection is open"), 0);
            }
            assert_eq!(read_bytes, "now and then");
        }
    }
}
