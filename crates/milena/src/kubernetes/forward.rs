//! A port-forward for each connection, as `kubectl port-forward` makes them: a WebSocket to the API server, each message of which
//! begins with the number of a channel.

use std::io;

use base64::{Engine as _, engine::general_purpose::STANDARD};
use bytes::{BufMut as _, Bytes, BytesMut};
use futures::{SinkExt as _, StreamExt as _, future::BoxFuture};
use hyper::{Request, StatusCode, header};
use hyper_util::rt::TokioIo;
use kube::{Client, client::Body};
use milena_admin::{Dial, Endpoint, Stream};
use ring::rand::{SecureRandom as _, SystemRandom};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream};
use tokio_tungstenite::{
    WebSocketStream,
    tungstenite::{Message, protocol::Role},
};

use super::pods::Pods;
use crate::output::escape;

/// The channel of the bytes themselves.
const DATA_CHANNEL: u8 = 0;
/// The channel on which the API server says what is wrong.
const ERROR_CHANNEL: u8 = 1;
/// Bytes that wait on their way.
const FORWARD_BUFFER_BYTES: usize = 256 << 10;

/// Reaches brokers in their pods.
pub struct Forward {
    client: Client,
    namespace: String,
    pods: Pods,
    port: u16,
}

impl Forward {
    /// To that port of the pods of a KafkaCluster.
    pub fn new(client: Client, namespace: &str, pods: Pods, port: u16) -> Forward {
        Forward { client, namespace: namespace.to_owned(), pods, port }
    }

    async fn open(&self, endpoint: &Endpoint, port: u16) -> io::Result<Box<dyn Stream>> {
        let unknown = || io::Error::other("it is not known which broker that is");
        let pod = self.pods.name_of(endpoint.broker.ok_or_else(unknown)?);
        let path = format!("/api/v1/namespaces/{}/pods/{pod}/portforward?ports={port}", self.namespace);
        let mut key = [0; 16];
        SystemRandom::new()
            .fill(&mut key)
            .map_err(|_| io::Error::other("no random numbers are to be had"))?;
        let request = Request::get(path)
            .header(header::CONNECTION, "Upgrade")
            .header(header::UPGRADE, "websocket")
            .header(header::SEC_WEBSOCKET_VERSION, "13")
            .header(header::SEC_WEBSOCKET_KEY, STANDARD.encode(key))
            .header(header::SEC_WEBSOCKET_PROTOCOL, "v4.channel.k8s.io")
            .body(Body::empty())
            .map_err(io::Error::other)?;
        let response =
            self.client.send(request).await.map_err(|error| io::Error::other(super::cause(&error)))?;
        match response.status() {
            StatusCode::SWITCHING_PROTOCOLS => {}
            StatusCode::NOT_FOUND => return Err(io::Error::other(format!("there is no pod {pod}"))),
            StatusCode::UNAUTHORIZED => return Err(io::Error::other(super::NOT_LOGGED_IN)),
            StatusCode::FORBIDDEN => {
                let text = "you may not forward ports: that takes the right to create pods/portforward";
                return Err(io::Error::other(text));
            }
            status => return Err(io::Error::other(format!("the API server answers {status}"))),
        }
        let upgraded = hyper::upgrade::on(response).await.map_err(io::Error::other)?;
        let socket = WebSocketStream::from_raw_socket(TokioIo::new(upgraded), Role::Client, None).await;
        let (here, there) = tokio::io::duplex(FORWARD_BUFFER_BYTES);
        tokio::spawn(carry(socket, there, pod));
        Ok(Box::new(here))
    }
}

impl Dial for Forward {
    fn dial<'a>(&'a self, endpoint: &'a Endpoint) -> BoxFuture<'a, io::Result<Box<dyn Stream>>> {
        Box::pin(self.open(endpoint, self.port))
    }

    fn dial_registry<'a>(&'a self, endpoint: &'a Endpoint) -> BoxFuture<'a, io::Result<Box<dyn Stream>>> {
        Box::pin(self.open(endpoint, endpoint.port))
    }
}

/// Carries bytes to the pod and back until one end closes.
async fn carry<S>(socket: WebSocketStream<S>, stream: DuplexStream, pod: String)
where
    S: tokio::io::AsyncRead + tokio::io::AsyncWrite + Unpin,
{
    let (mut to_pod, mut from_pod) = socket.split();
    let (mut read, mut write) = tokio::io::split(stream);
    let there = async {
        loop {
            let mut bytes = BytesMut::with_capacity(FORWARD_BUFFER_BYTES);
            bytes.put_u8(DATA_CHANNEL);
            match read.read_buf(&mut bytes).await {
                Ok(1..) if to_pod.send(Message::Binary(bytes.freeze())).await.is_ok() => {}
                _ => return,
            }
        }
    };
    let back = async {
        // The first message of each channel repeats the port.
        let (mut data, mut error) = (false, false);
        while let Some(Ok(message)) = from_pod.next().await {
            let Message::Binary(mut bytes) = message else { continue };
            let channel = if bytes.is_empty() { continue } else { bytes.split_to(1) };
            match channel.first() {
                Some(&DATA_CHANNEL) if !std::mem::replace(&mut data, true) => {}
                Some(&DATA_CHANNEL) if write.write_all(&bytes).await.is_err() => return,
                Some(&ERROR_CHANNEL) if std::mem::replace(&mut error, true) => return complain(&pod, &bytes),
                _ => {}
            }
        }
    };
    tokio::select! {
        () = there => {}
        () = back => {}
    }
}

fn complain(pod: &str, bytes: &Bytes) {
    eprintln!("warning: the port-forward to {pod} ends: {}", escape::bytes(bytes));
}
