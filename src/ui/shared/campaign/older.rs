//! Lets exports work with a node whose program lacks some of the settings.
//!
//! An export has a value for every setting, and such a node refuses a record that names a setting which it does not
//! know. The settings that have their default are therefore left out for it.

use andante_api::{
    settings::{self, SETTINGS, Setting},
    v1::CampaignSpec,
};
use andante_client::{CallError, Client};

/// The feature level up to which the node knows the settings.
pub async fn level(client: &Client) -> Result<u32, CallError> {
    let info = client.server_info().await?;
    // Nodes name their level from level 5 on, and the caller's roles from level 4 on. The levels before that have the same
    // settings.
    Ok(info.feature_level.max(if info.roles.is_empty() { 3 } else { 4 }))
}

/// Removes from a list of given settings those that a node of this level lacks and that have their default.
pub fn omit_defaults(level: u32, spec: &CampaignSpec, given: &mut Vec<String>) {
    given.retain(|field| settings::named(field).is_none_or(|setting| setting.level <= level || setting.is_set(spec)));
    // An empty list would mean that all settings are given.
    if given.is_empty() {
        given.push("name".to_owned());
    }
}

/// The settings that a node has ignored when it created a campaign.
pub fn ignored(asked: &CampaignSpec, created: &CampaignSpec) -> impl Iterator<Item = &'static Setting> {
    SETTINGS.iter().filter(|setting| setting.level > 1 && setting.is_set(asked) && !setting.is_set(created))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_defaults_of_newer_settings_are_left_out() {
        let spec = CampaignSpec { time_zone: "UTC".into(), daily_cap_micros: 5, ..CampaignSpec::default() };
        let all = ["frequency_cap", "time_zone", "daily_cap_micros"];
        for (level, expected) in [(3, &["frequency_cap", "daily_cap_micros"][..]), (4, &all)] {
            let mut given = all.map(String::from).to_vec();
            omit_defaults(level, &spec, &mut given);
            assert_eq!(given, expected);
        }
    }
}
