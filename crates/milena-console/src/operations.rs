//! Routes that the broker serves from its own state. Each first sends a Kafka request that needs the same
//! permission, so that the brokers decide whether the user has it.

use hyper::StatusCode;
use milena_admin::{AclFilter, ConfigResource};
use serde::Deserialize;
use serde_json::json;

use crate::{
    Host, Operations,
    call::ApiRequest,
    response::{self, ApiError, ApiResult},
    sessions::Session,
};

#[derive(Deserialize)]
struct Restart {
    connector: String,
}

/// Explains what a principal may do, or lists the super users if none is named. Requires Describe on the cluster.
pub(crate) async fn permissions(host: &dyn Host, session: &Session, call: &ApiRequest) -> ApiResult {
    let principal = call.get("principal").map(str::trim);
    let filter =
        AclFilter { principal: Some(principal.unwrap_or("User:*").to_owned()), ..AclFilter::default() };
    match session.cluster().await?.acls(&filter).await {
        Err(error) if error.is_security_disabled() => return response::json(&json!({ "isEnforced": false })),
        acls => acls?,
    };
    let Some(principal) = principal else {
        return response::json(&json!({ "superUsers": operations(host)?.super_users() }));
    };
    // `memberOf` has one group per line, because names from LDAP contain commas.
    let groups: Vec<&str> = call
        .get("memberOf")
        .unwrap_or_default()
        .lines()
        .chain(call.get("groups").unwrap_or_default().split(','))
        .map(str::trim)
        .filter(|group| !group.is_empty())
        .collect();
    response::json(&operations(host)?.permissions(principal, &groups).map_err(ApiError::bad_request)?)
}

/// Lists connectors. Requires DescribeConfigs on the cluster.
pub(crate) async fn connectors(host: &dyn Host, session: &Session) -> ApiResult {
    session.cluster().await?.settings(&[ConfigResource::Brokers], None).await?;
    let connectors = operations(host)?.connectors().await.map_err(bad_gateway)?;
    response::json(&json!({ "connectors": connectors }))
}

/// Restarts a connector. Requires AlterConfigs on the cluster.
pub(crate) async fn restart_connector(host: &dyn Host, session: &Session, call: &ApiRequest) -> ApiResult {
    let Restart { connector } = call.body()?;
    session.cluster().await?.check_may_alter_configs().await?;
    operations(host)?.restart_connector(&connector, call.credentials()).await.map_err(bad_gateway)?;
    response::json(&json!({}))
}

/// Lists restore points. Requires DescribeConfigs on the cluster.
pub(crate) async fn restore_points(host: &dyn Host, session: &Session, call: &ApiRequest) -> ApiResult {
    let (skip, count) = call.window()?;
    session.cluster().await?.settings(&[ConfigResource::Brokers], None).await?;
    response::json(&operations(host)?.restore_points(skip, count).await.map_err(bad_gateway)?)
}

fn operations(host: &dyn Host) -> Result<Box<dyn Operations>, ApiError> {
    host.operations().ok_or_else(|| ApiError::new(StatusCode::SERVICE_UNAVAILABLE, "no broker is running"))
}

fn bad_gateway(cause: String) -> ApiError {
    ApiError::new(StatusCode::BAD_GATEWAY, cause)
}
