//! Kafka ACLs: the rules of all KafkaUsers, indexed so that an authorization decision is a lookup.
//!
//! Rules have the same meaning as in Kafka's authorizer. A deny rule takes precedence over all allow rules.
//! Allowing `Read`, `Write`, `Delete` or `Alter` implies `Describe`, and allowing `AlterConfigs` implies
//! `DescribeConfigs`. A deny rule only denies the operations that it lists.

mod answers;
mod binding;
mod index;
mod last_answers;
mod names;
mod operations;
#[cfg(test)]
mod tests;

pub use answers::{Answers, Question};
pub use binding::{
    Binding, CLUSTER_NAME, Filter, PatternFilter, add_binding, bindings, remove_binding, user_of_principal,
};
pub use index::{ANY_NAME, Acls, OfUser};
pub use last_answers::{LastAnswer, LastAnswers};
pub use operations::{Operations, Rights, Verdict, number};

pub use milena_crds::user::{AclOperation, AclPatternType, AclPermission, AclResourceType, AclRule};
