//! Maps a method and a path to an operation.

use hyper::{Method, StatusCode};

use crate::RestError;

/// An operation of the API.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Route {
    /// Lists the only cluster.
    Clusters,
    /// Describes the cluster.
    Cluster,
    /// Produces records, through `records` or `records:batch`.
    Produce {
        /// The topic name.
        topic: String,
    },
    /// Reads records.
    Read {
        /// The topic name.
        topic: String,
        /// The partition number.
        partition: i32,
    },
}

impl Route {
    /// Finds the operation. Like Confluent's REST Proxy, it accepts any cluster id, so that an application keeps
    /// working after a migration. Confluent's other products have the prefix `/kafka`.
    ///
    /// # Errors
    /// Fails if the path or the method is unknown.
    pub fn parse(method: &Method, path: &str) -> Result<Route, RestError> {
        let segments: Vec<&str> =
            path.strip_prefix("/kafka/").unwrap_or(path).trim_matches('/').splitn(9, '/').collect();
        let (allowed, route) = match *segments.as_slice() {
            ["v3", "clusters"] => (Method::GET, Route::Clusters),
            ["v3", "clusters", _] => (Method::GET, Route::Cluster),
            ["v3", "clusters", _, "topics", topic, last] if last == "records" || is_batch(last) => {
                (Method::POST, Route::Produce { topic: topic.to_owned() })
            }
            ["v3", "clusters", _, "topics", topic, "partitions", partition, "records"] => {
                let partition = partition.parse().map_err(|_| {
                    RestError::bad_request(format!("{partition:?} is not a partition number"))
                })?;
                (Method::GET, Route::Read { topic: topic.to_owned(), partition })
            }
            _ => {
                return Err(RestError::new(
                    StatusCode::NOT_FOUND,
                    "there is no such route; see /openapi.yaml",
                ));
            }
        };
        if *method != allowed {
            return Err(RestError::new(
                StatusCode::METHOD_NOT_ALLOWED,
                format!("this route supports only {allowed}; see /openapi.yaml"),
            ));
        }
        Ok(route)
    }
}

/// Returns whether the path of a produce request ends with `records:batch`. Some clients escape the colon.
pub(crate) fn is_batch(path: &str) -> bool {
    matches!(
        path.trim_end_matches('/').rsplit('/').next(),
        Some("records:batch" | "records%3Abatch" | "records%3abatch")
    )
}
