//! A person whom a sign-on proxy vouches for, and what that person's groups allow.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use andante_campaign::spec::is_text;
use serde::Deserialize;

use super::{
    Denied, Grant, Role, Roles, TokenInfo,
    store::{OWNERS_MAX, check_scope},
};
use crate::owners;

/// Stands before a person's name wherever the name of a token would stand. No token's name can contain a colon.
pub const PERSON_PREFIX: &str = "user:";
/// The longest name of a person. It is stored with every change that the person makes.
const NAME_BYTES_MAX: usize = 100;
/// The most groups that a refusal lists.
const GROUPS_SHOWN_MAX: usize = 20;

/// A group as it is written in the file.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Entry {
    roles: Vec<String>,
    #[serde(default)]
    owners: Vec<String>,
    /// It has to be written, so that a forgotten line does not open all owners.
    #[serde(default)]
    all_owners: bool,
}

/// What the members of a group may do. Without owners, the roles apply to all owners.
#[derive(Debug)]
struct Group {
    roles: Roles,
    owners: Vec<String>,
}

impl Group {
    fn new(name: &str, Entry { roles, owners, all_owners }: Entry) -> Result<Self, String> {
        if name.is_empty() || name.contains(',') || name.trim() != name {
            return Err("its name must not be empty, contain a comma, or begin or end with a space".into());
        }
        if all_owners != owners.is_empty() {
            return Err("it needs either a list of `owners` or `all_owners = true`".into());
        }
        let role = |name: &String| {
            let found = Role::ALL.into_iter().find(|role| role.name().eq_ignore_ascii_case(name.trim()));
            found.ok_or_else(|| format!("roles: {name:?} is not one of {}", Role::ALL.map(Role::name).join(", ")))
        };
        let roles = roles.iter().map(role).collect::<Result<Roles, _>>()?;
        let owners: Vec<String> = owners.iter().map(|owner| owners::normal(owner).into_owned()).collect();
        check_scope(roles, &owners).map_err(|error| error.to_string())?;
        Ok(Self { roles, owners })
    }
}

/// The groups that may use the console, by the names that the proxy sends.
#[derive(Debug, Default)]
pub(super) struct Groups(BTreeMap<String, Arc<Group>>);

impl Groups {
    /// The error does not quote a line, because the operator may have named the file with the secrets by mistake.
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        let entries: BTreeMap<String, Entry> = toml::from_str(text).map_err(|error: toml::de::Error| {
            let start = error.span().map_or(0, |span| span.start);
            let line = text.bytes().take(start).filter(|byte| *byte == b'\n').count() + 1;
            format!(
                "line {line}: {}. A group has the lines [\"its name\"], roles = [\"campaign\"] and owners = [\"a label\"]",
                error.message()
            )
        })?;
        let group = |(name, entry): (String, Entry)| match Group::new(&name, entry) {
            Ok(group) => Ok((name, Arc::new(group))),
            Err(why) => Err(format!("group {name:?}: {why}")),
        };
        entries.into_iter().map(group).collect::<Result<_, _>>().map(Self)
    }

    /// The owners to which some group is bound.
    pub(super) fn owners(&self) -> impl Iterator<Item = &String> {
        self.0.values().flat_map(|group| &group.owners)
    }

    /// The person with this name and these groups. The error is a text for that person.
    pub(super) fn person(&self, name: &str, groups: &BTreeSet<&str>) -> Result<Person, String> {
        if !is_text(name, NAME_BYTES_MAX) {
            return Err(format!("The sign-on proxy must send a name of at most {NAME_BYTES_MAX} bytes of plain text."));
        }
        let known: Vec<_> = groups.iter().filter_map(|group| self.0.get(*group).cloned()).collect();
        if known.is_empty() {
            let shown: Vec<&str> = groups.iter().copied().take(GROUPS_SHOWN_MAX).collect();
            let yours = match groups.len() - shown.len() {
                _ if shown.is_empty() => "The sign-on proxy names no group for you.".to_owned(),
                0 => format!("Your groups are: {}.", shown.join(", ")),
                more => format!("Your groups are: {} and {more} more.", shown.join(", ")),
            };
            return Err(format!(
                "You are signed in as {name}, but you are in no group that may use Andante. Ask the music service for \
                 access.\n{yours}"
            ));
        }
        let person = Person { name: format!("{PERSON_PREFIX}{name}"), groups: known };
        if [Role::Reader, Role::Campaign].into_iter().any(|role| person.owners(Some(role)).len() > OWNERS_MAX) {
            return Err(format!("Your groups have more than {OWNERS_MAX} owners together, which is the limit."));
        }
        Ok(person)
    }
}

/// A person who is in at least one group that may use the console.
#[derive(Debug)]
pub struct Person {
    name: String,
    groups: Vec<Arc<Group>>,
}

impl Person {
    /// The groups that allow a role, or all groups.
    fn allowing(&self, role: Option<Role>) -> impl Iterator<Item = &Arc<Group>> {
        self.groups.iter().filter(move |group| role.is_none_or(|role| group.roles.allow(role)))
    }

    /// The owners of the groups that allow a role. The list is empty if one of these groups has all owners.
    pub fn owners(&self, role: Option<Role>) -> Vec<String> {
        if self.allowing(role).any(|group| group.owners.is_empty()) {
            return Vec::new();
        }
        let owners: BTreeSet<&String> = self.allowing(role).flat_map(|group| &group.owners).collect();
        owners.into_iter().cloned().collect()
    }

    /// The token as which the person makes a call that needs this role. Only the groups that allow the role contribute
    /// their owners, so one group's role never applies to another group's owners.
    pub fn grant(&self, role: Role) -> Result<Grant, Denied> {
        if self.allowing(Some(role)).next().is_none() {
            return Err(Denied::Groups(role));
        }
        let is_operator = self.allowing(Some(Role::Operator)).next().is_some();
        Ok(self.token(Roles::from_iter([if is_operator { Role::Operator } else { role }]), Some(role)))
    }

    /// The token for a call that needs no role. The server information, which bound tokens may read, gets all of the
    /// person's roles and the owners that the person can see. A call about the whole cluster needs an unbound group.
    pub fn grant_without_role(&self, admits_bound: bool) -> Grant {
        let roles = self.groups.iter().flat_map(|group| group.roles.iter()).collect();
        self.token(roles, admits_bound.then_some(Role::Reader))
    }

    fn token(&self, roles: Roles, owners_of: Option<Role>) -> Grant {
        let name = self.name.clone();
        let owners = self.owners(owners_of);
        Grant(Arc::new(TokenInfo { id: 0, name, roles, owners, created_ms: 0, expires_ms: 0 }))
    }
}

#[cfg(test)]
mod tests {
    use std::fmt::Write as _;

    use proptest::prelude::*;

    use super::*;

    const OWNERS: [&str; 3] = ["a", "b", "c"];

    fn group() -> impl Strategy<Value = Group> {
        let bound = (
            prop::sample::select(vec![Role::Reader, Role::Campaign]),
            prop::sample::subsequence(OWNERS.to_vec(), 1..3),
        );
        prop_oneof![
            bound.prop_map(|(role, owners)| Group {
                roles: Roles::from_iter([role]),
                owners: owners.into_iter().map(str::to_owned).collect(),
            }),
            prop::sample::subsequence(Role::ALL.to_vec(), 1..3)
                .prop_map(|roles| Group { roles: roles.into_iter().collect(), owners: Vec::new() }),
        ]
    }

    proptest! {
        #[test]
        fn a_person_may_do_exactly_what_one_of_the_groups_may(groups in prop::collection::vec(group(), 1..4)) {
            let person = Person { name: "n".into(), groups: groups.into_iter().map(Arc::new).collect() };
            let covers = |owners: &[String], owner: &str| owners.is_empty() || owners.iter().any(|own| own == owner);
            for owner in ["a", "b", "c", "other"] {
                let may = |role| person.groups.iter().any(|group| group.roles.allow(role) && covers(&group.owners, owner));
                for needed in Role::ALL {
                    let token = person.grant(needed).ok().filter(|Grant(token)| covers(&token.owners, owner));
                    prop_assert_eq!(token.is_some(), may(needed));
                    prop_assert!(token.is_none_or(|Grant(token)| token.roles.iter().all(may)));
                }
            }
            let is_unbound = person.groups.iter().any(|group| group.owners.is_empty());
            prop_assert_eq!(person.grant_without_role(false).0.owners.is_empty(), is_unbound);
        }
    }

    #[test]
    fn a_mistake_in_the_file_is_named_and_never_widens_access() {
        for (text, expected) in [
            ("[g]\nroles = ['campaign']", "group \"g\": it needs either"),
            ("[g]\nroles = ['campaign']\nowners = []", "it needs either"),
            ("[g]\nroles = ['reader']\nowners = ['a']\nall_owners = true", "it needs either"),
            ("[g]\nroles = ['campaign']\nowner = ['a']", "line 3: unknown field `owner`"),
            ("[g]\nroles = ['campaign']\nowners = [' ']", "owners: must have"),
            ("[g]\nroles = ['operator']\nowners = ['a']", "but not operator"),
            ("[g]\nroles = ['admin']\nall_owners = true", "\"admin\" is not one of score, "),
            ("[g]\nroles = []\nall_owners = true", "at least one role"),
            ("['cn=g,dc=example']\nroles = ['reader']\nall_owners = true", "contain a comma"),
            ("0123456789abcdef0123456789abcdef", "line 1: "),
        ] {
            let error = Groups::parse(text).unwrap_err();
            assert!(error.contains(expected) && !error.contains("0123"), "{text}: {error}");
        }
    }

    #[test]
    fn a_person_needs_a_usable_name_and_a_known_group() {
        let mut text = String::new();
        for number in 0..=OWNERS_MAX {
            writeln!(text, "[g{number}]\nroles = ['reader']\nowners = ['Ma\u{308}rz {number}']").unwrap();
        }
        let groups = Groups::parse(&text).unwrap();
        let person = |name: &str, own: &[&str]| groups.person(name, &own.iter().copied().collect());
        let Grant(token) = person("Åsa", &["g1", "other"]).unwrap().grant(Role::Reader).unwrap();
        assert_eq!((token.name.as_str(), &token.owners[..]), ("user:Åsa", &["März 1".to_owned()][..]));
        assert!(person("a", &["G1", "x"]).unwrap_err().ends_with("Your groups are: G1, x."));
        assert!(person("a", &[]).unwrap_err().ends_with("names no group for you."));
        assert!(person(&"a".repeat(101), &["g1"]).is_err() && person("a\tb", &["g1"]).is_err());
        let all: Vec<&str> = groups.0.keys().map(String::as_str).collect();
        assert!(person("a", &all[1..]).is_ok() && person("a", &all).is_err());
    }
}
