//! What each user may do: Kafka's access control lists.

use kafka_protocol::{
    ResponseError,
    messages::{
        CreateAclsRequest, DeleteAclsRequest, DescribeAclsRequest, create_acls_request::AclCreation,
        delete_acls_request::DeleteAclsFilter,
    },
    protocol::StrBytes,
};
use serde::Serialize;

use crate::{Cluster, Error, Result};

/// Gives a type of Kafka's protocol its names and codes, both ways.
macro_rules! codes {
    ($(#[$doc:meta])* $type:ident { $($(#[$about:meta])* $name:ident = $code:literal $text:literal,)* }) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
        #[serde(rename_all = "kebab-case")]
        pub enum $type { $($(#[$about])* $name,)* }

        impl $type {
            /// All of them.
            pub const ALL: &[$type] = &[$($type::$name,)*];

            /// Its name.
            #[must_use]
            pub const fn name(self) -> &'static str {
                match self { $($type::$name => $text,)* }
            }

            pub(crate) const fn code(self) -> i8 {
                match self { $($type::$name => $code,)* }
            }

            pub(crate) fn from_code(code: i8) -> Option<$type> {
                $type::ALL.iter().copied().find(|known| known.code() == code)
            }
        }
    };
}

codes! {
    /// What a right is for.
    ResourceKind {
        /// A topic.
        Topic = 2 "topic",
        /// A group of consumers.
        Group = 3 "group",
        /// The cluster itself.
        Cluster = 4 "cluster",
        /// A transactional id.
        TransactionalId = 5 "transactional-id",
        /// A delegation token.
        DelegationToken = 6 "delegation-token",
        /// A user.
        User = 7 "user",
    }
}

codes! {
    /// What may be done.
    Operation {
        /// Everything.
        All = 2 "all",
        /// Read records or join a group.
        Read = 3 "read",
        /// Write records.
        Write = 4 "write",
        /// Make topics.
        Create = 5 "create",
        /// Delete.
        Delete = 6 "delete",
        /// Add partitions, change what is there.
        Alter = 7 "alter",
        /// See that it is there.
        Describe = 8 "describe",
        /// What brokers do.
        ClusterAction = 9 "cluster-action",
        /// See settings.
        DescribeConfigs = 10 "describe-configs",
        /// Change settings.
        AlterConfigs = 11 "alter-configs",
        /// Write idempotently.
        IdempotentWrite = 12 "idempotent-write",
        /// Make delegation tokens.
        CreateTokens = 13 "create-tokens",
        /// See delegation tokens.
        DescribeTokens = 14 "describe-tokens",
        /// Prepare transactions in two phases.
        TwoPhaseCommit = 15 "two-phase-commit",
    }
}

codes! {
    /// Which names a right is for.
    Pattern {
        /// That name.
        Literal = 3 "literal",
        /// Every name that begins so.
        Prefixed = 4 "prefixed",
    }
}

/// A right, or its denial.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Right {
    /// Who: `User:alice`, or `User:*` for everybody.
    pub principal: String,
    /// What it is for.
    pub kind: ResourceKind,
    /// Which names.
    pub pattern: Pattern,
    /// The name; `*` is all of them.
    pub name: String,
    /// What may be done.
    pub operation: Operation,
    /// Whether it may; a denial goes before every right.
    pub allowed: bool,
    /// From which host; `*` is all of them.
    pub host: String,
}

/// Which rights are meant: all that agree in what is given.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RightFilter {
    /// Who.
    pub principal: Option<String>,
    /// What they are for.
    pub kind: Option<ResourceKind>,
    /// Those that apply to this name.
    pub name: Option<String>,
}

/// In a filter: any.
const ACL_FILTER_ANY: i8 = 1;
/// In a filter: every pattern that applies to the name.
const ACL_PATTERN_MATCH: i8 = 2;
const ACL_DENY: i8 = 2;
const ACL_ALLOW: i8 = 3;

impl Cluster {
    /// The rights that a filter means.
    ///
    /// # Errors
    /// They may not be seen. A cluster that checks no rights has none, which is [`ResponseError::SecurityDisabled`].
    pub async fn rights(&self, filter: &RightFilter) -> Result<Vec<Right>> {
        let text = |text: &Option<String>| text.clone().map(StrBytes::from_string);
        let request = DescribeAclsRequest::default()
            .with_resource_type_filter(filter.kind.map_or(ACL_FILTER_ANY, ResourceKind::code))
            .with_resource_name_filter(text(&filter.name))
            .with_pattern_type_filter(if filter.name.is_some() { ACL_PATTERN_MATCH } else { ACL_FILTER_ANY })
            .with_principal_filter(text(&filter.principal))
            .with_host_filter(None)
            .with_operation(ACL_FILTER_ANY)
            .with_permission_type(ACL_FILTER_ANY);
        let response = self
            .persist(async || {
                let response = self.ask_any(&request, i16::MAX).await?;
                let message = response.error_message.as_deref();
                Error::check(response.error_code, message, || "rights".to_owned()).map(|()| response)
            })
            .await?;
        let mut rights = Vec::new();
        for resource in &response.resources {
            for acl in &resource.acls {
                // What a later Kafka knows is passed over.
                let kind = ResourceKind::from_code(resource.resource_type);
                let pattern = Pattern::from_code(resource.pattern_type);
                let operation = Operation::from_code(acl.operation);
                let (Some(kind), Some(pattern), Some(operation)) = (kind, pattern, operation) else {
                    continue;
                };
                rights.push(Right {
                    principal: acl.principal.to_string(),
                    kind,
                    pattern,
                    name: resource.resource_name.to_string(),
                    operation,
                    allowed: acl.permission_type == ACL_ALLOW,
                    host: acl.host.to_string(),
                });
            }
        }
        rights.sort_unstable();
        Ok(rights)
    }

    /// Grants rights, or denies what they name.
    ///
    /// # Errors
    /// The cluster refuses one of them.
    pub async fn add_rights(&self, rights: &[Right]) -> Result<()> {
        let text = |text: &String| StrBytes::from_string(text.clone());
        let creation = |right: &Right| {
            AclCreation::default()
                .with_resource_type(right.kind.code())
                .with_resource_name(text(&right.name))
                .with_resource_pattern_type(right.pattern.code())
                .with_principal(text(&right.principal))
                .with_host(text(&right.host))
                .with_operation(right.operation.code())
                .with_permission_type(if right.allowed { ACL_ALLOW } else { ACL_DENY })
        };
        let request = CreateAclsRequest::default().with_creations(rights.iter().map(creation).collect());
        self.persist(async || {
            for result in self.ask_controller(&request, i16::MAX).await?.results {
                Error::check(result.error_code, result.error_message.as_deref(), || "rights".to_owned())?;
            }
            Ok(())
        })
        .await
    }

    /// Takes exactly these rights away. Those that are gone already are no error.
    ///
    /// # Errors
    /// The cluster refuses it.
    pub async fn remove_rights(&self, rights: &[Right]) -> Result<()> {
        let text = |text: &String| Some(StrBytes::from_string(text.clone()));
        let filter = |right: &Right| {
            DeleteAclsFilter::default()
                .with_resource_type_filter(right.kind.code())
                .with_resource_name_filter(text(&right.name))
                .with_pattern_type_filter(right.pattern.code())
                .with_principal_filter(text(&right.principal))
                .with_host_filter(text(&right.host))
                .with_operation(right.operation.code())
                .with_permission_type(if right.allowed { ACL_ALLOW } else { ACL_DENY })
        };
        let request = DeleteAclsRequest::default().with_filters(rights.iter().map(filter).collect());
        self.persist(async || {
            for result in self.ask_controller(&request, i16::MAX).await?.filter_results {
                Error::check(result.error_code, result.error_message.as_deref(), || "rights".to_owned())?;
            }
            Ok(())
        })
        .await
    }
}

impl Error {
    /// Whether the cluster does not check any rights.
    #[must_use]
    pub fn is_security_disabled(&self) -> bool {
        self.kafka().is_some_and(|error| error.is(ResponseError::SecurityDisabled))
    }
}
