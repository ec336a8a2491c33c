//! Reads the cluster's settings from the directory.

use andante_cluster::directory::Directory;
use prost::Message as _;

use super::{ClusterSettings, VersionedSettings};
use crate::records;

/// The name under which the directory stores the cluster's settings.
pub const SETTING: &str = "cluster_settings";

/// The cluster's settings in a directory, and without any the defaults.
///
/// # Errors
/// They can't be read.
pub fn cluster_settings_of(directory: &Directory) -> anyhow::Result<ClusterSettings> {
    Ok(find(directory, ClusterSettings::default())?.map_or_else(ClusterSettings::default, |found| found.settings))
}

/// The directory's settings, or `None` if there are none yet. `own` stands in for those that the directory lacks.
pub fn find(directory: &Directory, own: ClusterSettings) -> anyhow::Result<Option<VersionedSettings>> {
    let Some(setting) = directory.settings.get(SETTING) else { return Ok(None) };
    let decoded = records::ClusterSettings::decode(setting.value.clone())?;
    let mut settings = own;
    for row in ClusterSettings::TABLE {
        if let Some(value) = row.in_record(&decoded).map_err(|why| anyhow::anyhow!("the {} {why}", row.name))? {
            row.set(&mut settings, value);
        }
    }
    settings.validate()?;
    Ok(Some(VersionedSettings { settings, revision: setting.revision }))
}
