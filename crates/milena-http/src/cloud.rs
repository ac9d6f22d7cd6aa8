//! Lets `object_store` send its requests through our client, so that programs link only one HTTP and TLS stack.

use futures::future::BoxFuture;
use http_body_util::BodyExt as _;
use hyper::header::{HeaderValue, USER_AGENT};
use object_store::{
    ClientOptions,
    client::{
        HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpRequestBody, HttpResponse,
        HttpResponseBody, HttpService,
    },
};

use crate::{Client, error_chain};

const AGENT: &str = concat!("milena/", env!("CARGO_PKG_VERSION"));

/// An HTTP client for `object_store` and its credential providers.
#[derive(Clone, Debug)]
pub struct CloudClient(pub Client<HttpRequestBody>);

impl HttpConnector for CloudClient {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}

impl HttpService for CloudClient {
    // `HttpService` is declared with `#[async_trait]`. This signature is what that macro generates for an
    // `async fn`.
    fn call<'own, 'call>(
        &'own self,
        mut request: HttpRequest,
    ) -> BoxFuture<'call, Result<HttpResponse, HttpError>>
    where
        'own: 'call,
        Self: 'call,
    {
        request.headers_mut().insert(USER_AGENT, HeaderValue::from_static(AGENT));
        Box::pin(async move {
            let response = self.0.request(request).await.map_err(|error| failure(&error))?;
            Ok(response.map(|body| HttpResponseBody::new(body.map_err(|error| failure(&error)))))
        })
    }
}

fn failure(error: &dyn std::error::Error) -> HttpError {
    HttpError::new_boxed(HttpErrorKind::Unknown, error_chain(error).into())
}
