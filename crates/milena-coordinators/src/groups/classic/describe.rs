//! Group descriptions for admin clients.

use super::requests::Description;
use super::{Group, State};

impl<R> Group<R> {
    /// Describes the group for DescribeGroups.
    #[must_use]
    pub(crate) fn describe(&self) -> Description {
        // During a rebalance the members have not agreed on a protocol.
        let protocol = self.protocol_name.as_deref().filter(|_| self.state == State::Stable);
        Description {
            state: self.state.name(),
            protocol_type: self.protocol_type().to_owned(),
            protocol: protocol.unwrap_or_default().to_owned(),
            members: self.members.values().map(|member| member.described(protocol)).collect(),
        }
    }

    /// Returns the protocol type, which is empty if no member has ever joined.
    #[must_use]
    pub(crate) fn protocol_type(&self) -> &str {
        self.protocol_type.as_deref().unwrap_or_default()
    }
}
