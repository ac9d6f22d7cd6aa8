//! The page on which people see how their cluster is: its files, and the answers to what it asks under `/api/`.
//!
//! A [`Page`] turns a request into an answer and knows no socket. To the cluster it is one more Kafka client, with the rights
//! of the person who looks: what they may not see is not shown, because the broker does not tell it. The broker that serves
//! the page is a [`Host`].

mod answer;
mod call;
mod changes;
mod clients;
mod files;
mod fresh;
mod groups;
mod guard;
mod host;
mod overview;
mod rates;
mod records;
mod routes;
mod schemas;
mod sessions;
mod topic;
mod topics;
mod traffic;

use bytes::Bytes;
use http_body_util::Full;
use hyper::{Method, Request, Response, body::Body};
use std::{error::Error, sync::Arc};

pub use host::{Credentials, Host, LogIn, LoginWays, Traffic};

use call::Call;
use sessions::Sessions;

/// The page of one broker.
pub struct Page {
    host: Arc<dyn Host>,
    sessions: Sessions,
}

impl Page {
    /// The page that this broker serves.
    #[must_use]
    pub fn new(host: Arc<dyn Host>) -> Page {
        Page { host, sessions: Sessions::default() }
    }

    /// Answers a request.
    pub async fn answer<B>(&self, request: Request<B>) -> Response<Full<Bytes>>
    where
        B: Body<Data = Bytes>,
        B::Error: Into<Box<dyn Error + Send + Sync>>,
    {
        if let Err(refusal) = guard::check_host(&request, &self.host.names()) {
            return refusal.into();
        }
        let path = request.uri().path().to_owned();
        let Some(route) = path.strip_prefix("/api/") else {
            let reads = request.method() == Method::GET || request.method() == Method::HEAD;
            return if reads { files::answer(&path, request.headers()) } else { answer::wrong_method() };
        };
        let call = match Call::read(request, self.host.memory_bytes()).await {
            Ok(call) => call,
            Err(refusal) => return refusal.into(),
        };
        routes::answer(self, route, call).await.unwrap_or_else(Into::into)
    }
}
