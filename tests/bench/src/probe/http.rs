//! One blocking HTTP client for the admin API and for etcd, so that both pay the same for it.

use std::{
    convert::Infallible,
    os::{
        linux::net::SocketAddrExt as _,
        unix::net::{SocketAddr, UnixStream},
    },
    pin::Pin,
    task::{Context, Poll},
};

use bytes::Bytes;
use http_body_util::{BodyExt as _, Either, Full};
use hyper::{
    Request,
    body::{Body, Frame, Incoming},
    client::conn::http1::{self, SendRequest},
    header::{CONNECTION, HOST},
};
use hyper_util::rt::TokioIo;
use serde_json::Value;
use tokio::{
    io::{AsyncRead, AsyncWrite},
    runtime::{Builder, Runtime},
    sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel},
};

use super::dialogue::Result;

/// A server on this node.
#[derive(Clone, Copy, Debug)]
pub(super) enum Server {
    Admin,
    Etcd,
}

/// A client with one request at a time. It keeps its connection if the server allows that.
pub(super) struct Http {
    server: Server,
    connection: Option<SendRequest<Content>>,
    /// The body of the last response, and what has been received of it and not returned yet.
    response: Option<Incoming>,
    unread: Vec<u8>,
    runtime: Runtime,
}

type Content = Either<Full<Bytes>, Upload>;

/// The body of a request that is written while the response is read.
struct Upload(UnboundedReceiver<Bytes>);

impl Http {
    pub(super) fn new(server: Server) -> Result<Self> {
        Ok(Self {
            server,
            connection: None,
            response: None,
            unread: Vec::new(),
            runtime: Builder::new_current_thread().enable_io().build()?,
        })
    }

    /// Sends a POST request, or a GET request without `body`, and waits for the head of the response.
    pub(super) fn begin(&mut self, path: &str, body: Option<&Value>) -> Result {
        let method = if body.is_some() { "POST" } else { "GET" };
        let text = body.map(Value::to_string).unwrap_or_default();
        self.send(method, path, Either::Left(text.into()))
    }

    /// Like [`begin`](Self::begin), with a body that the caller continues to write.
    pub(super) fn begin_upload(&mut self, path: &str) -> Result<UnboundedSender<Bytes>> {
        let (sender, receiver) = unbounded_channel();
        self.send("POST", path, Either::Right(Upload(receiver)))?;
        Ok(sender)
    }

    /// Like [`begin`](Self::begin), and returns the whole response.
    pub(super) fn fetch(&mut self, path: &str, body: Option<&Value>) -> Result<Vec<u8>> {
        self.begin(path, body)?;
        self.rest()
    }

    /// The next line of the response.
    pub(super) fn line(&mut self) -> Result<Vec<u8>> {
        let mut searched = 0;
        loop {
            if let Some(end) = memchr::memchr(b'\n', &self.unread[searched..]) {
                let rest = self.unread.split_off(searched + end + 1);
                return Ok(std::mem::replace(&mut self.unread, rest));
            }
            searched = self.unread.len();
            if !self.receive()? {
                return Err("the response has ended".into());
            }
        }
    }

    fn rest(&mut self) -> Result<Vec<u8>> {
        while self.receive()? {}
        Ok(std::mem::take(&mut self.unread))
    }

    /// Returns whether there was more of the response.
    fn receive(&mut self) -> Result<bool> {
        let response = self.response.as_mut().ok_or("no request was sent")?;
        let Some(frame) = self.runtime.block_on(response.frame()) else {
            return Ok(false);
        };
        if let Some(data) = frame?.data_ref() {
            self.unread.extend_from_slice(data);
        }
        Ok(true)
    }

    fn send(&mut self, method: &str, path: &str, content: Content) -> Result {
        let request = Request::builder().method(method).uri(path);
        let request = request.header(HOST, "localhost").body(content)?;
        let mut connection = match self.connection.take() {
            Some(connection) => connection,
            None => self.runtime.block_on(self.server.connect())?,
        };
        self.runtime.block_on(connection.ready())?;
        let response = self.runtime.block_on(connection.send_request(request))?;
        let (head, body) = response.into_parts();
        self.response = Some(body);
        if head.headers.get(CONNECTION).is_none_or(|it| it != "close") {
            self.connection = Some(connection);
        }
        if !head.status.is_success() {
            let text = String::from_utf8(self.rest()?)?;
            return Err(format!("{path}: {}: {text}", head.status).into());
        }
        Ok(())
    }
}

impl Server {
    async fn connect(self) -> Result<SendRequest<Content>> {
        match self {
            Self::Admin => {
                let address = SocketAddr::from_abstract_name("corosync-admin")?;
                let stream = UnixStream::connect_addr(&address)?;
                stream.set_nonblocking(true)?;
                handshake(tokio::net::UnixStream::from_std(stream)?).await
            }
            Self::Etcd => {
                let stream = tokio::net::TcpStream::connect("127.0.0.1:2379").await?;
                stream.set_nodelay(true)?;
                handshake(stream).await
            }
        }
    }
}

async fn handshake(
    stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
) -> Result<SendRequest<Content>> {
    let (sender, connection) = http1::handshake(TokioIo::new(stream)).await?;
    tokio::spawn(connection);
    Ok(sender)
}

impl Body for Upload {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<std::result::Result<Frame<Bytes>, Infallible>>> {
        let next = self.0.poll_recv(context);
        next.map(|data| Some(Ok(Frame::data(data?))))
    }
}
