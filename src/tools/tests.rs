//! An HTTP server for the tests of this crate's clients.

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio::task::JoinSet;

/// A port on loopback that sends the same reply to every small request, until it is dropped.
pub(crate) struct MockHttp {
    pub(crate) address: String,
    pub(crate) last_request: watch::Receiver<String>,
    _task: JoinSet<()>,
}

impl MockHttp {
    pub(crate) async fn start(status: u16, body: &str) -> MockHttp {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let reply = format!("HTTP/1.1 {status} \r\ncontent-length: {}\r\n\r\n{body}", body.len());
        let (requests, last_request) = watch::channel(String::new());

        let mut task = JoinSet::new();
        task.spawn(async move {
            while let Ok((mut stream, _)) = listener.accept().await {
                let mut request = Vec::with_capacity(16 << 10);
                stream.read_buf(&mut request).await.unwrap();
                requests.send_replace(String::from_utf8_lossy(&request).into_owned());
                stream.write_all(reply.as_bytes()).await.unwrap();
            }
        });
        MockHttp { address, last_request, _task: task }
    }
}
