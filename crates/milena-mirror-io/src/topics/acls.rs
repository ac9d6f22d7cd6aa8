//! Reads the source's ACLs and quotas, and applies them to this cluster.

use std::time::Duration;

use kafka_protocol::{
    ResponseError,
    messages::{DescribeAclsRequest, DescribeClientQuotasRequest, create_acls_request::AclCreation},
};
use milena_admin::{Cluster, Error, Result};
use milena_auth::acl::{Binding, is_matchable_host};
use milena_control::quotas::{Quota, QuotaEntity, QuotaSubject};
use milena_crds::mirror::{MirrorIssue, MirrorPlan, Phase};
use milena_mirror::topics::{
    acls::{SourceQuotas, shared_quota_changes, user_changes},
    blocking_trouble,
    describe_acls_v0::DescribeAllAclsV0,
    first_few, warning_trouble,
};
use milena_node::{auth::bindings, node::Node};
use milena_reasons::Reason;
use tokio::time::Instant;

use super::{
    follow::run_concurrently,
    requests::{check, is_transient},
};

/// Retry delay after an authorization failure, because the source logs each denied request. The final sync of
/// a cutover ignores the delay.
const DENIED_RETRY_DELAY: Duration = Duration::from_secs(30);

/// The results of the last sync of ACLs and quotas.
#[derive(Default)]
pub(crate) struct AclSync {
    refused: Option<Instant>,
    quotas: SourceQuotas,
    troubles: Vec<MirrorIssue>,
}

impl AclSync {
    /// Copies the source cluster's ACLs and quotas to this cluster, and returns any issues for the mirror's
    /// status. If the source cannot be read during the last phase of a cutover because of a transient error,
    /// the issue blocks the cutover, which is then retried.
    pub(crate) async fn follow(
        &mut self,
        node: &Node,
        plan: &MirrorPlan,
        source: &Cluster,
    ) -> Vec<MirrorIssue> {
        if plan.phase != Phase::Holding
            && self.refused.is_some_and(|since| since.elapsed() < DENIED_RETRY_DELAY)
        {
            return self.troubles.clone();
        }
        let (mut left_out, mut troubles) = (Vec::new(), Vec::new());
        let rules = list_acls(source, &mut left_out).await;
        let quotas = list_quotas(source, &mut left_out).await;
        self.refused = [rules.as_ref().err(), quotas.as_ref().err()]
            .into_iter()
            .flatten()
            .any(is_refusal)
            .then(Instant::now);
        let failure = [rules.as_ref().err(), quotas.as_ref().err()]
            .into_iter()
            .flatten()
            .find(|error| is_transient(error));
        if let Some(error) = failure.filter(|_| plan.phase == Phase::Holding) {
            return vec![blocking_trouble(
                Reason::SourceUnreachable.as_str(),
                format!("cannot read the source's ACLs and quotas: {error}"),
            )];
        }
        let users = node.view().image.users.clone();
        // Warn that the source refuses to list its ACLs only if this cluster has authorization enabled.
        // Otherwise the ACLs are not needed.
        if let Some(error) = rules.as_ref().err().filter(|it| users.authorization.is_some() && is_refusal(it))
        {
            troubles.push(warning_trouble(
                Reason::RightsHidden.as_str(),
                format!(
                    "cannot mirror the source's ACLs: {error}. Grant the mirror's principal Describe on the \
                     cluster"
                ),
            ));
        }
        let changes = user_changes(plan, &users, rules.as_deref().ok(), quotas.as_ref().ok());
        let mut jobs: Vec<_> =
            changes.into_iter().map(|(object, spec)| node.control.put_user(&object, spec)).collect();
        if let Ok(quotas) = &quotas {
            let (changes, differing) = shared_quota_changes(&users, &self.quotas, quotas);
            jobs.extend(
                changes.into_iter().map(|(entity, changes)| node.control.alter_quotas(entity, changes)),
            );
            let named = |(entity, quota): (QuotaEntity, Quota)| {
                format!("{} of {}, which has a different value here", quota.name(), describe_entity(&entity))
            };
            left_out.extend(differing.into_iter().map(named));
        }
        match run_concurrently(jobs).await.into_iter().find_map(std::result::Result::err) {
            Some(refusal) => troubles.push(warning_trouble(
                Reason::RightsLeftOut.as_str(),
                format!("cannot store the mirrored ACLs and quotas: {refusal}"),
            )),
            None => self.quotas = quotas.unwrap_or_else(|_| std::mem::take(&mut self.quotas)),
        }
        if !left_out.is_empty() {
            let message = format!(
                "these ACLs and quotas of the source are not mirrored: {}. Set equivalents here if you need \
                 them",
                first_few(left_out)
            );
            troubles.push(warning_trouble(Reason::RightsLeftOut.as_str(), message));
        }
        self.troubles = troubles;
        self.troubles.clone()
    }
}

fn is_refusal(error: &Error) -> bool {
    error.kafka().is_some_and(|error| error.is(ResponseError::ClusterAuthorizationFailed))
}

fn describe_entity(entity: &QuotaEntity) -> String {
    let part = |kind: &str, whose: &Option<QuotaSubject>| match whose.as_ref()? {
        QuotaSubject::Others => Some(format!("the default {kind}")),
        QuotaSubject::Named(name) => Some(format!("{kind} {name}")),
    };
    [part("user", &entity.user), part("client", &entity.client)]
        .into_iter()
        .flatten()
        .collect::<Vec<_>>()
        .join(" with ")
}

/// Lists the source's ACLs. Those that this cluster cannot represent are added to `left_out`.
pub(crate) async fn list_acls(source: &Cluster, left_out: &mut Vec<String>) -> Result<Vec<Binding>> {
    let request = DescribeAclsRequest::default()
        .with_resource_type_filter(bindings::ANY)
        .with_resource_name_filter(None)
        .with_pattern_type_filter(bindings::ANY)
        .with_principal_filter(None)
        .with_host_filter(None)
        .with_operation(bindings::ANY)
        .with_permission_type(bindings::ANY);
    let response = match source.ask_any(&request, i16::MAX).await {
        Err(Error::Unsupported { .. }) => source.ask_any(&DescribeAllAclsV0, 0).await?.0,
        response => response?,
    };
    check(response.error_code, response.error_message.as_deref(), "the source")?;
    let mut rules = Vec::new();
    for resource in &response.resources {
        for acl in &resource.acls {
            let rule = AclCreation::default()
                .with_resource_type(resource.resource_type)
                .with_resource_name(resource.resource_name.clone())
                .with_resource_pattern_type(resource.pattern_type)
                .with_principal(acl.principal.clone())
                .with_host(acl.host.clone())
                .with_operation(acl.operation)
                .with_permission_type(acl.permission_type);
            match bindings::read(&rule).ok().filter(|rule| is_matchable_host(&rule.host)) {
                Some(rule) => rules.push(rule),
                None => left_out
                    .push(format!("{} from {} on {}", acl.principal, acl.host, resource.resource_name)),
            }
        }
    }
    Ok(rules)
}

async fn list_quotas(source: &Cluster, left_out: &mut Vec<String>) -> Result<SourceQuotas> {
    let response = source.ask_any(&DescribeClientQuotasRequest::default(), i16::MAX).await?;
    check(response.error_code, response.error_message.as_deref(), "the source")?;
    let mut quotas = SourceQuotas::new();
    for entry in response.entries.unwrap_or_default() {
        let whose = |kind: &str| {
            let name = &entry.entity.iter().find(|part| *part.entity_type == *kind)?.entity_name;
            Some(name.as_ref().map_or(QuotaSubject::Others, |name| QuotaSubject::Named(name.to_string())))
        };
        let entity = QuotaEntity { user: whose("user"), client: whose("client-id") };
        for limit in &entry.values {
            let quota = Quota::ALL.into_iter().find(|quota| *quota.name() == *limit.key);
            match quota
                .filter(|_| entity != QuotaEntity::default() && limit.value.is_finite() && limit.value > 0.0)
            {
                Some(quota) => {
                    let value = if quota.is_whole() { limit.value.ceil() } else { limit.value };
                    quotas.insert((entity.clone(), quota), value);
                }
                None => left_out.push(format!("{}={}", limit.key, limit.value)),
            }
        }
    }
    Ok(quotas)
}
