//! Previews and applies the values that the cluster recommends for its set-up.

use andante_api::v1::{self, GetSetupResponse, SetupItem};
use andante_client::{CallError, Client};
use prost_types::FieldMask;

use crate::{exit_code::PARTLY_DONE, failure::Failure, look::counted};

/// The field of the cluster's settings that the terms inherit.
const LATE_WINDOW: &str = "late_window_ms";

/// What is not set up, and what applying the recommended values would do.
#[derive(Debug, Clone)]
pub struct Setup {
    response: GetSetupResponse,
    /// The campaigns that would not fit the recommended terms.
    pub misfit_count: u64,
}

impl Setup {
    /// Reads the list. `currency` is the one to name if the cluster has none, and may be empty.
    pub async fn read(client: &Client, currency: &str) -> Result<Self, CallError> {
        let response = client.get_setup(v1::GetSetupRequest { currency: currency.trim().to_owned() }).await?;
        let mut misfit_count = 0;
        if let Some(mut trial) = response.terms_change.clone() {
            // The terms inherit the late window from the cluster's settings. A dry run cannot change those, so it
            // tries the new window as a term.
            let settings = response.settings_change.as_ref().and_then(|change| change.settings.as_ref());
            let terms = trial.terms.get_or_insert_default();
            if let (None, Some(settings)) = (terms.late_window_ms, settings) {
                terms.late_window_ms = Some(settings.late_window_ms);
                trial.update_mask.get_or_insert_default().paths.push(LATE_WINDOW.to_owned());
            }
            misfit_count = client.set_terms(v1::SetTermsRequest { dry_run: true, ..trial }).await?.misfit_count;
        }
        Ok(Self { response, misfit_count })
    }

    /// All items, including the declined ones.
    pub fn items(&self) -> &[SetupItem] {
        &self.response.items
    }

    /// Whether the cluster has no currency, and the operator has neither named one nor declined that.
    pub fn lacks_currency(&self) -> bool {
        let is_open = |item: &SetupItem| !item.declined && !item.is_included;
        self.items().iter().any(|item| item.name == andante_status::setup::CURRENCY && is_open(item))
    }

    /// Whether applying would change anything.
    pub fn has_changes(&self) -> bool {
        self.items().iter().any(|item| item.is_included)
    }

    /// A sentence about the campaigns that would not fit, if there are any.
    pub fn misfit_warning(&self) -> Option<String> {
        let campaigns = counted(self.misfit_count, "campaign");
        (self.misfit_count > 0).then(|| {
            format!("{campaigns} will not fit the new default terms. No campaign is stopped, but tracks may be barred")
        })
    }

    /// Applies the recommended values, unless the settings or the default terms have changed since they were read.
    pub async fn apply(self, client: &Client) -> Result<(), Failure> {
        let GetSetupResponse { settings_change, terms_change, .. } = self.response;
        let has_settings = settings_change.is_some();
        if let Some(change) = settings_change {
            client.update_cluster_settings(change).await?;
        }
        let Some(change) = terms_change else { return Ok(()) };
        client.set_terms(change).await.map(drop).map_err(|error| match Failure::from(error) {
            failure if has_settings => Failure::new(
                PARTLY_DONE,
                format!("only the settings were changed, and it is safe to repeat: {failure}"),
            ),
            failure => failure,
        })
    }
}

/// Marks items as declined, or takes that back.
pub async fn set_declined(client: &Client, names: &[String], is_declined: bool) -> Result<(), CallError> {
    let v1::GetClusterSettingsResponse { settings, etag } = client.cluster_settings().await?;
    let mut settings = settings.unwrap_or_default();
    for name in names {
        settings.declined_setup.retain(|declined| declined != name);
        settings.declined_setup.extend(is_declined.then(|| name.clone()));
    }
    let update_mask = Some(FieldMask { paths: vec!["declined_setup".to_owned()] });
    let request =
        v1::UpdateClusterSettingsRequest { settings: Some(settings), update_mask, etag, corrects_currency: false };
    client.update_cluster_settings(request).await.map(drop)
}
