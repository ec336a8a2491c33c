//! One row of the table of cluster settings, and the macro that makes the table.

use std::{collections::BTreeMap, fmt};

use serde::{Deserialize, Serialize};

use super::ClusterSettings;
use crate::{
    records,
    settings::{SettingsError, within},
};
use andante_api::v1;
use andante_campaign::spec::is_surface;
use andante_cluster::directory::MAX_NODES;

/// The most surfaces in one setting.
const SURFACES_MAX: usize = 1_024;

/// Declares the cluster settings. Each has its help text, its type, the value that its absence means, and the columns of [`ClusterSetting`].
/// `configured` names the field of a node's `Settings` from which a new cluster takes the value, if there is one.
macro_rules! cluster_settings {
    ($(
        $(#[doc = $doc:literal])+
        $field:ident: $type:ty = $default:expr,
        number: $number:literal, kind: $kind:expr, level: $level:expr
        $(, configured: $key:ident)?;
    )+) => {
        /// Settings on which all nodes of a cluster agree. A shard's leader puts them into its commands, so that
        /// replicas never differ. Leaders of different shards agree through the directory.
        #[derive(Debug, Clone, PartialEq, Serialize)]
        pub struct ClusterSettings {
            $($(#[doc = $doc])+ pub $field: $type,)+
        }

        /// The value of each setting that is absent.
        pub(super) const DEFAULT: ClusterSettings = ClusterSettings { $($field: $default,)+ };

        impl ClusterSettings {
            /// All settings, in the order in which they are shown.
            pub const TABLE: &[ClusterSetting] = &[$(ClusterSetting {
                name: stringify!($field),
                meaning: meaning(concat!($($doc),+)),
                number: $number,
                kind: $kind,
                level: $level,
                get: |settings| settings.$field.read(),
                set: |settings, value| settings.$field = Field::of(value),
                in_api: |message| message.$field.read(),
                set_in_api: |message, value| message.$field = Field::of(value),
                in_record: |record| record.$field.read(),
            },)+];
        }

        impl From<ClusterSettings> for v1::ClusterSettings {
            fn from(settings: ClusterSettings) -> Self {
                Self { $($field: settings.$field.into(),)+ }
            }
        }

        impl From<ClusterSettings> for records::ClusterSettings {
            fn from(settings: ClusterSettings) -> Self {
                Self { $($field: settings.$field.into(),)+ }
            }
        }

        impl Settings {
            /// The cluster settings that this node writes if the cluster has none.
            pub fn cluster(&self) -> ClusterSettings {
                ClusterSettings { $($($field: self.$key,)?)+ ..DEFAULT }
            }
        }
    };
}

pub(super) use cluster_settings;

/// A row of [`ClusterSettings::TABLE`].
#[derive(Debug)]
pub struct ClusterSetting {
    /// The name in the API, the configuration, the command line and backups.
    pub name: &'static str,
    /// The help text.
    pub meaning: &'static str,
    /// The number of its field in the API. A backup's manifest lists the settings in this order.
    pub number: i32,
    /// What its values are, with their limits.
    pub kind: Kind,
    /// The feature level from which the directory and backups hold it.
    pub level: u32,
    pub(super) get: fn(&ClusterSettings) -> Given,
    pub(super) set: fn(&mut ClusterSettings, Value),
    pub(super) in_api: fn(&v1::ClusterSettings) -> Given,
    pub(super) set_in_api: fn(&mut v1::ClusterSettings, Value),
    pub(super) in_record: fn(&records::ClusterSettings) -> Given,
}

/// The value of a message's field, `None` if an optional field is not set, or the reason why it is invalid.
type Given = Result<Option<Value>, &'static str>;

/// What the values of a setting are. Times are in milliseconds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// A time from a minimum to a maximum.
    Time(u64, u64),
    /// The same, or 0 for never.
    TimeOrNever(u64, u64),
    /// A time up to a maximum, which people give in days or as `none`.
    Window(u64),
    /// A number above 0 and at most 1.
    Share,
    /// The same, or 0 for no limit.
    ShareOrNone,
    /// A share for each of some surfaces.
    BySurface,
    /// A whole number up to a maximum, or 0 for no limit.
    CountOrNone(u64),
    /// True or false.
    Switch,
    /// Names of zones.
    Zones,
    /// A [`Currency`].
    Currency,
}

/// A share for each of some surfaces, by their names.
pub type BySurface = BTreeMap<String, f64>;

impl ClusterSetting {
    /// Its value in these settings.
    pub fn get(&self, settings: &ClusterSettings) -> Value {
        (self.get)(settings).ok().flatten().expect("the settings have a value for each field")
    }

    /// Changes it without checking its limits. The value must be of its kind.
    pub fn set(&self, settings: &mut ClusterSettings, value: Value) {
        (self.set)(settings, value);
    }

    /// Its value in a message of the API, or `None` if it is optional there and not set.
    ///
    /// # Errors
    /// The field's text is not a value of its kind.
    pub fn in_api(&self, message: &v1::ClusterSettings) -> Given {
        (self.in_api)(message)
    }

    /// Like [`ClusterSetting::set`], in a message of the API.
    pub fn set_in_api(&self, message: &mut v1::ClusterSettings, value: Value) {
        (self.set_in_api)(message, value);
    }

    /// Like [`ClusterSetting::in_api`], in the directory's record.
    pub fn in_record(&self, record: &records::ClusterSettings) -> Given {
        (self.in_record)(record)
    }

    pub(super) fn check(&self, value: Value) -> Result<(), SettingsError> {
        let is_share = |share: f64| share > 0.0 && share <= 1.0;
        let reason = match (self.kind, &value) {
            (Kind::TimeOrNever(..), Value::Whole(0)) | (Kind::ShareOrNone, Value::Share(0.0)) => return Ok(()),
            (Kind::Time(min, max) | Kind::TimeOrNever(min, max), &Value::Whole(ms)) => {
                return within(self.name, ms, min, max);
            }
            (Kind::Window(max), &Value::Whole(ms)) => return within(self.name, ms, 0, max),
            (Kind::CountOrNone(max), &Value::Whole(count)) if count > max => {
                format!("must be at most {max}, but is {count}")
            }
            (Kind::Share, &Value::Share(share)) if !is_share(share) => {
                format!("must be above 0 and at most 1, but is {share}")
            }
            (Kind::ShareOrNone, &Value::Share(share)) if !is_share(share) => {
                format!("must be from 0 to 1, such as 0.01 for 1 %, but is {share}")
            }
            (_, Value::BySurface(shares)) if shares.len() > SURFACES_MAX => {
                format!("must have at most {SURFACES_MAX} surfaces, but has {}", shares.len())
            }
            (_, Value::BySurface(shares)) => {
                match shares.iter().find(|(name, share)| !is_surface(name) || !is_share(**share)) {
                    Some((name, share)) if is_surface(name) => {
                        format!("must be above 0 and at most 1, but is {share} for {name}")
                    }
                    Some((name, _)) => format!(
                        "{name:.40} is not the name of a surface, which has 1 to 32 lowercase letters, digits, underscores or hyphens"
                    ),
                    None => return Ok(()),
                }
            }
            (_, Value::Zones(zones)) if zones.len() > MAX_NODES => {
                format!("must have at most {MAX_NODES} zones, but has {}", zones.len())
            }
            _ => return Ok(()),
        };
        Err(SettingsError { field: self.name, reason })
    }
}

/// The value of a setting.
#[derive(Debug, Clone, PartialEq, Serialize)]
#[serde(untagged)]
pub enum Value {
    /// A time in milliseconds, or a count.
    Whole(u64),
    /// A share.
    Share(f64),
    /// Shares by surface.
    BySurface(BySurface),
    /// True or false.
    Switch(bool),
    /// Names of zones.
    Zones(Vec<String>),
    /// A currency.
    Currency(Currency),
}

impl fmt::Display for Value {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::BySurface(shares) if shares.is_empty() => f.write_str("none"),
            Self::BySurface(shares) => f.write_str(
                &shares.iter().map(|(name, share)| format!("{name}:{share}")).collect::<Vec<_>>().join(", "),
            ),
            Self::Zones(zones) if zones.is_empty() => f.write_str("none"),
            Self::Zones(zones) => f.write_str(&zones.join(", ")),
            Self::Switch(is_on) => write!(f, "{is_on}"),
            Self::Whole(number) => write!(f, "{number}"),
            Self::Share(share) => write!(f, "{share}"),
            Self::Currency(Currency::UNNAMED) => f.write_str("not named"),
            Self::Currency(currency) => f.write_str(&String::from(*currency)),
        }
    }
}

/// The ISO 4217 code of the cluster's currency, if an operator has named it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Currency(Option<[u8; 3]>);

impl Currency {
    /// The currency of a cluster whose operator has not named one.
    pub const UNNAMED: Self = Self(None);
}

/// Reads three letters in any case. An empty text is [`Currency::UNNAMED`].
impl TryFrom<String> for Currency {
    type Error = &'static str;

    fn try_from(code: String) -> Result<Self, Self::Error> {
        match *code.to_ascii_uppercase().as_bytes() {
            [] => Ok(Self::UNNAMED),
            [a, b, c] if code.bytes().all(|letter| letter.is_ascii_alphabetic()) => Ok(Self(Some([a, b, c]))),
            _ => Err("must be a code of three letters, such as EUR or USD"),
        }
    }
}

impl From<Currency> for String {
    fn from(currency: Currency) -> Self {
        currency.0.into_iter().flatten().map(char::from).collect()
    }
}

/// A type that holds a [`Value`] in the settings or in one of their messages.
pub(super) trait Field {
    fn read(&self) -> Given;
    /// Panics if the value is of another kind.
    fn of(value: Value) -> Self;
}

macro_rules! fields {
    ($($type:ty: $variant:ident),+) => {$(
        impl Field for $type {
            fn read(&self) -> Given {
                Ok(Some(Value::$variant(self.to_owned())))
            }

            fn of(value: Value) -> Self {
                let Value::$variant(inner) = value else { panic!("{value:?} is not of the setting's kind") };
                inner
            }
        }
    )+};
}

fields!(u64: Whole, f64: Share, BySurface: BySurface, bool: Switch, Vec<String>: Zones, Currency: Currency);

impl Field for String {
    fn read(&self) -> Given {
        Currency::try_from(self.clone())?.read()
    }

    fn of(value: Value) -> Self {
        Currency::of(value).into()
    }
}

impl<T: Field> Field for Option<T> {
    fn read(&self) -> Given {
        self.as_ref().map_or(Ok(None), T::read)
    }

    fn of(value: Value) -> Self {
        Some(T::of(value))
    }
}
