//! Roles.

use std::fmt;

/// What a token allows. The numbers are those of the API and of the records in the directory.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Role {
    /// Ask for scores.
    Score = 1,
    /// Report outcomes.
    Outcome = 2,
    /// Create, change, read and watch campaigns.
    Campaign = 3,
    /// Everything.
    Operator = 4,
    /// Read and watch campaigns, their changes and their reports.
    Reader = 5,
    /// Read the feed and the decision log.
    Feed = 6,
    /// Reverse billed plays.
    Reversal = 7,
    /// Look up the hashes of listeners.
    Privacy = 8,
    /// Manage campaigns and the accounts of owners.
    Seller = 9,
}

impl Role {
    /// All roles.
    pub const ALL: [Role; 9] = [
        Role::Score,
        Role::Outcome,
        Role::Campaign,
        Role::Operator,
        Role::Reader,
        Role::Feed,
        Role::Reversal,
        Role::Privacy,
        Role::Seller,
    ];

    /// Its name for people.
    pub fn name(self) -> &'static str {
        match self {
            Role::Score => "score",
            Role::Outcome => "outcome",
            Role::Campaign => "campaign",
            Role::Operator => "operator",
            Role::Reader => "reader",
            Role::Feed => "feed",
            Role::Reversal => "reversal",
            Role::Privacy => "privacy",
            Role::Seller => "seller",
        }
    }

    /// Its number in the API and in records.
    pub fn number(self) -> i32 {
        self as i32
    }

    /// The role with this number.
    pub fn from_number(number: i32) -> Option<Self> {
        Self::ALL.into_iter().find(|role| role.number() == number)
    }
}

impl fmt::Display for Role {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// A set of roles.
#[derive(Clone, Copy, PartialEq, Eq, Default)]
pub struct Roles(u16);

impl Roles {
    /// Whether a call that needs `role` is allowed. Operators may do everything, sellers may change campaigns, and who
    /// may change campaigns may read them.
    pub fn allow(self, role: Role) -> bool {
        let is_included = match role {
            Role::Reader => self.allow(Role::Campaign),
            Role::Campaign => self.has(Role::Seller),
            _ => false,
        };
        is_included || self.has(role) || self.has(Role::Operator)
    }

    /// Whether the set has this very role.
    pub fn has(self, role: Role) -> bool {
        self.0 & (1 << role as u8) != 0
    }

    /// Whether a new token must say whose campaigns it covers. Sellers and operators always manage all owners.
    pub fn needs_owners(self) -> bool {
        self.allow(Role::Reader) && !self.allow(Role::Seller)
    }

    /// Whether the set is empty.
    pub fn is_empty(self) -> bool {
        self.0 == 0
    }

    /// The roles, in order.
    pub fn iter(self) -> impl Iterator<Item = Role> {
        Role::ALL.into_iter().filter(move |role| self.has(*role))
    }

    pub(super) fn to_record(self) -> Vec<i32> {
        self.iter().map(Role::number).collect()
    }

    /// Roles that this program does not know allow nothing.
    pub fn from_record(roles: &[i32]) -> Self {
        roles.iter().filter_map(|number| Role::from_number(*number)).collect()
    }
}

impl FromIterator<Role> for Roles {
    fn from_iter<I: IntoIterator<Item = Role>>(roles: I) -> Self {
        Roles(roles.into_iter().fold(0, |set, role| set | 1 << role as u8))
    }
}

impl fmt::Debug for Roles {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.iter()).finish()
    }
}

#[cfg(test)]
mod tests {
    use andante_api::v1;

    use super::*;
    use crate::access::proto;

    #[test]
    fn a_role_has_the_same_number_everywhere() {
        for role in Role::ALL {
            let name = format!("ROLE_{}", role.name().to_uppercase());
            assert_eq!(v1::Role::from_str_name(&name).map(i32::from), Some(role.number()));
            assert_eq!(proto::Role::from_str_name(&name).map(i32::from), Some(role.number()));
        }
    }

    #[test]
    fn a_role_allows_itself_and_operators_everything() {
        for held in Role::ALL {
            let roles = Roles::from_iter([held]);
            for needed in Role::ALL {
                let included =
                    [(Role::Campaign, Role::Reader), (Role::Seller, Role::Campaign), (Role::Seller, Role::Reader)];
                let is_included = held == Role::Operator || included.contains(&(held, needed));
                assert_eq!(roles.allow(needed), held == needed || is_included, "{held} for {needed}");
            }
        }
        assert!(!Role::ALL.into_iter().any(|role| Roles::default().allow(role)));
    }

    #[test]
    fn roles_survive_their_record_and_unknown_ones_allow_nothing() {
        let roles = Roles::from_iter([Role::Campaign, Role::Score]);
        assert_eq!(Roles::from_record(&roles.to_record()), roles);
        assert!(Roles::from_record(&[0, 15, -1]).is_empty());
    }
}
