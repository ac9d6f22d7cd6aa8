//! Single rules as Kafka's clients name them, and how they lie in KafkaUsers.

use milena_crds::user::{AclOperation, AclPatternType, AclPermission, AclResource, AclResourceType, AclRule};

use super::names::EVERY;

/// Kafka's name of the cluster among resources.
pub const CLUSTER_NAME: &str = "kafka-cluster";

/// One operation that one user may or may not do.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Binding {
    /// Kind of the resource.
    pub kind: AclResourceType,
    /// Its name.
    pub name: String,
    /// Whether names that begin so are meant, too.
    pub pattern: AclPatternType,
    /// The user, `*` for everybody.
    pub user: String,
    /// From which address; `*` for any.
    pub host: String,
    /// What.
    pub operation: AclOperation,
    /// Whether that is allowed.
    pub permission: AclPermission,
}

/// Kafka's name of a resource; none for one without a name that needs one.
pub(super) fn name_of(resource: &AclResource) -> Option<&str> {
    match (&resource.name, resource.kind) {
        (Some(name), _) => Some(name),
        (None, AclResourceType::Cluster) => Some(CLUSTER_NAME),
        (None, _) => None,
    }
}

/// The rules of a user one by one.
pub fn bindings<'a>(user: &'a str, rules: &'a [AclRule]) -> impl Iterator<Item = Binding> + 'a {
    rules.iter().filter_map(|rule| Some((rule, name_of(&rule.resource)?))).flat_map(move |(rule, name)| {
        rule.operations.iter().map(move |operation| Binding {
            kind: rule.resource.kind,
            name: name.to_owned(),
            pattern: rule.resource.pattern_type,
            user: user.to_owned(),
            host: rule.host.clone(),
            operation: *operation,
            permission: rule.kind,
        })
    })
}

/// Adds a rule to those of its user, unless it is there already.
pub fn add_binding(rules: &mut Vec<AclRule>, binding: &Binding) {
    match rules.iter_mut().find(|rule| is_of(rule, binding)) {
        Some(rule) if rule.operations.contains(&binding.operation) => {}
        Some(rule) => rule.operations.push(binding.operation),
        None => {
            let name = Some(binding.name.clone()).filter(|_| binding.kind != AclResourceType::Cluster);
            let resource = AclResource { kind: binding.kind, name, pattern_type: binding.pattern };
            let (operations, host) = (vec![binding.operation], binding.host.clone());
            rules.push(AclRule { kind: binding.permission, resource, operations, host });
        }
    }
}

/// Takes a rule from those of its user.
pub fn remove_binding(rules: &mut Vec<AclRule>, binding: &Binding) {
    for rule in rules.iter_mut().filter(|rule| is_of(rule, binding)) {
        rule.operations.retain(|operation| *operation != binding.operation);
    }
    rules.retain(|rule| !rule.operations.is_empty());
}

/// Whether they differ in their operation at most.
fn is_of(rule: &AclRule, binding: &Binding) -> bool {
    rule.resource.kind == binding.kind
        && rule.resource.pattern_type == binding.pattern
        && name_of(&rule.resource) == Some(&binding.name)
        && rule.host == binding.host
        && rule.kind == binding.permission
}

/// The user whom Kafka calls `User:alice`; none for a principal of another kind.
#[must_use]
pub fn user_of_principal(principal: &str) -> Option<&str> {
    principal.strip_prefix("User:")
}

/// Which rules a client asks for. What is left out does not matter.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Filter {
    /// Kind of the resource.
    pub kind: Option<AclResourceType>,
    /// Its name.
    pub name: Option<String>,
    /// How names are compared.
    pub pattern: PatternFilter,
    /// The principal, as Kafka names it.
    pub principal: Option<String>,
    /// From which address.
    pub host: Option<String>,
    /// What.
    pub operation: Option<AclOperation>,
    /// Whether that is allowed.
    pub permission: Option<AclPermission>,
}

/// How the name in a filter is compared with that of a rule.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum PatternFilter {
    /// It is the rule's own.
    #[default]
    Any,
    /// The rule is about the resource of that name.
    Match,
    /// It is the rule's own, which has that type.
    Only(AclPatternType),
}

impl Filter {
    /// Whether a rule is asked for.
    #[must_use]
    pub fn matches(&self, binding: &Binding) -> bool {
        fn fits<T: PartialEq>(wanted: Option<T>, is: &T) -> bool {
            wanted.is_none_or(|wanted| wanted == *is)
        }
        let user = |principal: &String| user_of_principal(principal) == Some(&binding.user);
        fits(self.kind, &binding.kind)
            && self.matches_name(binding)
            && self.principal.as_ref().is_none_or(user)
            && self.host.as_ref().is_none_or(|host| *host == binding.host)
            && fits(self.operation, &binding.operation)
            && fits(self.permission, &binding.permission)
    }

    fn matches_name(&self, binding: &Binding) -> bool {
        let name = self.name.as_ref();
        match (self.pattern, binding.pattern) {
            (PatternFilter::Only(wanted), is) if wanted != is => false,
            (PatternFilter::Any | PatternFilter::Only(_), _) => name.is_none_or(|name| *name == binding.name),
            (PatternFilter::Match, AclPatternType::Literal) => {
                name.is_none_or(|name| *name == binding.name || binding.name == EVERY)
            }
            (PatternFilter::Match, AclPatternType::Prefix) => {
                name.is_none_or(|name| name.starts_with(&binding.name))
            }
        }
    }
}
