//! Sets of ACL operations, and the permissions built from them.

use std::ops::BitOr;

use milena_crds::user::{AclOperation, AclPermission, AclResourceType};

/// A bit set of operations. Each operation's bit position is its code in the Kafka protocol.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Operations(u16);

impl Operations {
    /// The empty set.
    pub(crate) const NONE: Operations = Operations(0);
    /// All operations, including future ones.
    pub const ALL: Operations = Operations(u16::MAX);

    /// Returns the set of the given operations.
    #[must_use]
    pub(crate) const fn of(operations: &[AclOperation]) -> Operations {
        let (mut bits, mut rest) = (0, operations);
        while let [first, others @ ..] = rest {
            bits |= 1 << number(*first);
            rest = others;
        }
        Operations(bits)
    }

    /// Returns the operations that a resource type supports (KIP-430).
    #[must_use]
    pub const fn known_to(kind: AclResourceType) -> Operations {
        use AclOperation::{
            Alter, AlterConfigs, ClusterAction, Create, Delete, Describe, DescribeConfigs, IdempotentWrite,
            Read, TwoPhaseCommit, Write,
        };
        Operations::of(match kind {
            AclResourceType::Topic => {
                &[Read, Write, Create, Delete, Alter, Describe, DescribeConfigs, AlterConfigs]
            }
            AclResourceType::Group => &[Read, Delete, Describe, DescribeConfigs, AlterConfigs],
            AclResourceType::Cluster => {
                &[Create, Alter, Describe, ClusterAction, DescribeConfigs, AlterConfigs, IdempotentWrite]
            }
            AclResourceType::TransactionalId => &[Write, Describe, TwoPhaseCommit],
        })
    }

    /// Returns whether the set contains the operation.
    #[must_use]
    pub(crate) const fn has(self, operation: AclOperation) -> bool {
        self.0 & (1 << number(operation)) != 0
    }

    /// Iterates over the operations in the set.
    pub fn iter(self) -> impl Iterator<Item = AclOperation> {
        EACH.into_iter().filter(move |operation| self.has(*operation))
    }

    /// Returns the set as a Kafka protocol bit field.
    #[must_use]
    pub fn bits(self) -> i32 {
        i32::from(self.0)
    }
}

const EACH: [AclOperation; 12] = [
    AclOperation::All,
    AclOperation::Read,
    AclOperation::Write,
    AclOperation::Create,
    AclOperation::Delete,
    AclOperation::Alter,
    AclOperation::Describe,
    AclOperation::ClusterAction,
    AclOperation::DescribeConfigs,
    AclOperation::AlterConfigs,
    AclOperation::IdempotentWrite,
    AclOperation::TwoPhaseCommit,
];

impl BitOr for Operations {
    type Output = Operations;

    fn bitor(self, other: Operations) -> Operations {
        Operations(self.0 | other.0)
    }
}

impl FromIterator<AclOperation> for Operations {
    fn from_iter<T: IntoIterator<Item = AclOperation>>(operations: T) -> Operations {
        operations.into_iter().fold(Operations::NONE, |all, one| all | Operations::of(&[one]))
    }
}

/// Returns an operation's code in the Kafka protocol.
#[must_use]
pub const fn number(operation: AclOperation) -> u8 {
    match operation {
        AclOperation::All => 2,
        AclOperation::Read => 3,
        AclOperation::Write => 4,
        AclOperation::Create => 5,
        AclOperation::Delete => 6,
        AclOperation::Alter => 7,
        AclOperation::Describe => 8,
        AclOperation::ClusterAction => 9,
        AclOperation::DescribeConfigs => 10,
        AclOperation::AlterConfigs => 11,
        AclOperation::IdempotentWrite => 12,
        AclOperation::TwoPhaseCommit => 15,
    }
}

/// The operations that ACLs allow and deny for one user on one resource.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Rights {
    allowed: Operations,
    denied: Operations,
}

/// The result of evaluating ACLs for one operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// An ACL allows the operation, and no ACL denies it.
    Allowed,
    /// An ACL denies the operation.
    Denied,
    /// No ACL applies to the operation.
    Unsaid,
}

impl Rights {
    /// Returns the permissions that one rule defines, including implied operations.
    #[must_use]
    pub fn of_rule(permission: AclPermission, operations: &[AclOperation]) -> Rights {
        let named = Operations::of(operations);
        let named = if named.has(AclOperation::All) { Operations::ALL } else { named };
        match permission {
            AclPermission::Allow => Rights { allowed: named | implied(named), ..Rights::default() },
            AclPermission::Deny => Rights { denied: named, ..Rights::default() },
        }
    }

    /// Returns whether the operation is allowed, denied or not covered.
    #[must_use]
    pub fn verdict(self, operation: AclOperation) -> Verdict {
        if self.denied.has(operation) {
            Verdict::Denied
        } else if self.allowed.has(operation) {
            Verdict::Allowed
        } else {
            Verdict::Unsaid
        }
    }
}

impl BitOr for Rights {
    type Output = Rights;

    fn bitor(self, other: Rights) -> Rights {
        Rights { allowed: self.allowed | other.allowed, denied: self.denied | other.denied }
    }
}

/// Returns the operations implied by allowing `allowed`.
fn implied(allowed: Operations) -> Operations {
    [AclOperation::Describe, AclOperation::DescribeConfigs]
        .into_iter()
        .filter(|operation| implying(*operation).iter().any(|other| allowed.has(*other)))
        .collect()
}

/// Returns the operations that imply `operation` when allowed, including `operation` itself.
#[must_use]
pub(crate) fn implying(operation: AclOperation) -> &'static [AclOperation] {
    use AclOperation::{
        All, Alter, AlterConfigs, ClusterAction, Create, Delete, Describe, DescribeConfigs, IdempotentWrite,
        Read, TwoPhaseCommit, Write,
    };
    match operation {
        Describe => &[Describe, Read, Write, Delete, Alter],
        DescribeConfigs => &[DescribeConfigs, AlterConfigs],
        All => &[All],
        Read => &[Read],
        Write => &[Write],
        Create => &[Create],
        Delete => &[Delete],
        Alter => &[Alter],
        ClusterAction => &[ClusterAction],
        AlterConfigs => &[AlterConfigs],
        IdempotentWrite => &[IdempotentWrite],
        TwoPhaseCommit => &[TwoPhaseCommit],
    }
}
