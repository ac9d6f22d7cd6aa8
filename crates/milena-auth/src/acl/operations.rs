//! Sets of operations, as rules give and take them.

use std::ops::BitOr;

use milena_crds::user::{AclOperation, AclPermission, AclResourceType};

/// A set of operations: a bit each, at the number that Kafka's protocol has for it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Operations(u16);

impl Operations {
    /// No operation.
    pub const NONE: Operations = Operations(0);
    /// Every operation, those included that are not known yet.
    pub const ALL: Operations = Operations(u16::MAX);

    /// These operations.
    #[must_use]
    pub const fn of(operations: &[AclOperation]) -> Operations {
        let (mut bits, mut rest) = (0, operations);
        while let [first, others @ ..] = rest {
            bits |= 1 << number(*first);
            rest = others;
        }
        Operations(bits)
    }

    /// Those that a resource of that kind knows (KIP-430).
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

    /// Whether an operation is in it.
    #[must_use]
    pub const fn has(self, operation: AclOperation) -> bool {
        self.0 & (1 << number(operation)) != 0
    }

    /// Each that is in it.
    pub fn iter(self) -> impl Iterator<Item = AclOperation> {
        EACH.into_iter().filter(move |operation| self.has(*operation))
    }

    /// As the protocol has it.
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

/// The number of an operation in Kafka's protocol.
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

/// What rules say of one resource to one user.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Rights {
    allowed: Operations,
    denied: Operations,
}

/// What rules say of one operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// A rule allows it, and none denies it.
    Allowed,
    /// A rule denies it.
    Denied,
    /// No rule is about it.
    Unsaid,
}

impl Rights {
    /// What one rule says.
    #[must_use]
    pub fn of_rule(permission: AclPermission, operations: &[AclOperation]) -> Rights {
        let named = Operations::of(operations);
        let named = if named.has(AclOperation::All) { Operations::ALL } else { named };
        match permission {
            AclPermission::Allow => Rights { allowed: named | implied(named), ..Rights::default() },
            AclPermission::Deny => Rights { denied: named, ..Rights::default() },
        }
    }

    /// What they say of an operation.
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

/// What more may be done by whom these operations are allowed.
fn implied(allowed: Operations) -> Operations {
    [AclOperation::Describe, AclOperation::DescribeConfigs]
        .into_iter()
        .filter(|operation| implying(*operation).iter().any(|other| allowed.has(*other)))
        .collect()
}

/// The operations of which any one that is allowed allows this one.
#[must_use]
pub fn implying(operation: AclOperation) -> &'static [AclOperation] {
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
