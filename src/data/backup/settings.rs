//! The cluster's settings in a manifest.

use std::collections::BTreeMap;

use andante_base::{
    backup_records::MANIFEST_LEVEL,
    settings::{ClusterSettings, Kind, Value},
};
use serde::{Deserialize, Serialize, Serializer};
use serde_json::from_value;

use andante_api::v1;

/// Every manifest has the settings of this feature level.
const FIRST_LEVEL: u32 = 2;

/// The cluster's settings in a manifest. The checksum covers them as they are written, and all programs of a feature
/// level must compute the same checksum. A setting of a later level is therefore left out below that level if it is
/// optional in the API, and otherwise while it is 0 or empty. The settings of levels above 4 are never in a manifest.
#[derive(Debug, Clone, PartialEq, Deserialize)]
#[serde(try_from = "BTreeMap<String, serde_json::Value>")]
pub struct BackupSettings(v1::ClusterSettings);

impl BackupSettings {
    pub(crate) fn new(settings: v1::ClusterSettings, feature_level: u32) -> Self {
        let mut kept = v1::ClusterSettings::default();
        for setting in ClusterSettings::TABLE.iter().filter(|setting| setting.level <= MANIFEST_LEVEL) {
            let is_optional = setting.in_api(&kept) == Ok(None);
            if let Ok(Some(value)) = setting.in_api(&settings)
                && (feature_level >= setting.level || !is_optional)
            {
                setting.set_in_api(&mut kept, value);
            }
        }
        Self(kept)
    }
}

impl From<BackupSettings> for v1::ClusterSettings {
    fn from(settings: BackupSettings) -> Self {
        settings.0
    }
}

impl Serialize for BackupSettings {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let empty = v1::ClusterSettings::default();
        let mut written = Vec::from_iter(ClusterSettings::TABLE);
        written.retain(|setting| setting.level <= FIRST_LEVEL || setting.in_api(&self.0) != setting.in_api(&empty));
        written.sort_by_key(|setting| setting.number);
        serializer.collect_map(written.iter().map(|setting| (setting.name, setting.in_api(&self.0).ok().flatten())))
    }
}

impl TryFrom<BTreeMap<String, serde_json::Value>> for BackupSettings {
    type Error = String;

    fn try_from(fields: BTreeMap<String, serde_json::Value>) -> Result<Self, String> {
        let mut settings = v1::ClusterSettings::default();
        for (name, json) in fields {
            let setting = ClusterSettings::TABLE.iter().find(|setting| setting.name == name);
            let setting = setting.ok_or_else(|| format!("unknown field `{name}` in the settings"))?;
            let value = match setting.kind {
                Kind::Time(..) | Kind::TimeOrNever(..) | Kind::Window(_) | Kind::CountOrNone(_) => {
                    from_value(json).map(Value::Whole)
                }
                Kind::Share | Kind::ShareOrNone => from_value(json).map(Value::Share),
                Kind::BySurface => from_value(json).map(Value::BySurface),
                Kind::Switch => from_value(json).map(Value::Switch),
                Kind::Zones => from_value(json).map(Value::Zones),
                Kind::Currency => from_value(json).map(Value::Currency),
            };
            setting.set_in_api(&mut settings, value.map_err(|error| format!("settings.{name}: {error}"))?);
        }
        Ok(Self(settings))
    }
}
