//! Kafka's access control lists: what KafkaUsers say, as an index in which a decision is a lookup.
//!
//! Rules mean what they mean to Kafka's own authorizer. One that denies goes before all that allow. One that allows to read,
//! write, delete or alter allows to describe, too, and one that allows to alter settings allows to see them; one that denies
//! does not deny more than it names.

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
