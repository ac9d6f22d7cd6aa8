//! DescribeUserScramCredentials (KIP-554): each user's SCRAM mechanisms and iteration counts.

use std::collections::BTreeMap;

use kafka_protocol::{
    ResponseError,
    messages::{
        DescribeUserScramCredentialsRequest, DescribeUserScramCredentialsResponse,
        describe_user_scram_credentials_response::{CredentialInfo, DescribeUserScramCredentialsResult},
    },
};
use milena_auth::scram::ScramMechanism;
use milena_crds::credentials::UserCredentials;

use super::{Call, strings::text};

/// Describes the named users, or all users if the request names none.
pub(crate) async fn handle(
    call: &Call,
    request: DescribeUserScramCredentialsRequest,
) -> DescribeUserScramCredentialsResponse {
    let users = call.node.view().image.users.clone();
    let named = request.users.filter(|users| !users.is_empty());
    let results = match named {
        None => users.credentials.values().map(|known| described(known)).collect(),
        Some(named) => {
            let mut times = BTreeMap::<String, usize>::new();
            named.iter().for_each(|user| *times.entry(user.name.to_string()).or_default() += 1);
            let describe = |(user, times): (String, usize)| match users.credentials.get(user.as_str()) {
                _ if times > 1 => refused(
                    ResponseError::DuplicateResource,
                    "Cannot describe SCRAM credentials for the same user twice in a single request",
                    user,
                ),
                Some(known) => described(known),
                None => refused(
                    ResponseError::ResourceNotFound,
                    "Attempt to describe a user credential that does not exist",
                    user,
                ),
            };
            times.into_iter().map(describe).collect()
        }
    };
    DescribeUserScramCredentialsResponse::default().with_error_message(None).with_results(results)
}

fn refused(code: ResponseError, message: &str, user: String) -> DescribeUserScramCredentialsResult {
    DescribeUserScramCredentialsResult::default()
        .with_error_code(code.code())
        .with_error_message(Some(text(format!("{message}: {user}"))))
        .with_user(text(user))
}

fn described(known: &UserCredentials) -> DescribeUserScramCredentialsResult {
    let infos = ScramMechanism::ALL.into_iter().filter_map(|mechanism| {
        let iterations = mechanism.of_user(known)?.iterations;
        Some(CredentialInfo::default().with_mechanism(mechanism.kafka_type()).with_iterations(iterations))
    });
    DescribeUserScramCredentialsResult::default()
        .with_user(text(known.user.clone()))
        .with_error_message(None)
        .with_credential_infos(infos.collect())
}
