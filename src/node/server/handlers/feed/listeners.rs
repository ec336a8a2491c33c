//! `LookUpListeners`: finds the hashes under which listeners appear in the feed and the decision log.

use andante_api::{LOOK_UP_LISTENERS_MAX, v1};
use andante_base::listener_keys;
use andante_campaign::token::{listener_hash, pseudonym};
use andante_management::error::ApiError;
use tokio::time::Instant;

use crate::handlers::{call::Api, validate_scores::LISTENER_BYTES_MAX};

pub(super) async fn look_up(
    api: &Api,
    listener_ids: Vec<String>,
    deadline: Instant,
) -> Result<v1::LookUpListenersResponse, ApiError> {
    if !(1..=LOOK_UP_LISTENERS_MAX).contains(&listener_ids.len()) {
        let rule = format!("must have 1 to {LOOK_UP_LISTENERS_MAX} entries, but has {}", listener_ids.len());
        return Err(ApiError::invalid("listener_ids", rule));
    }
    if let Some(position) = listener_ids.iter().position(|id| !(1..=LISTENER_BYTES_MAX).contains(&id.len())) {
        let rule = format!("must have 1 to {LISTENER_BYTES_MAX} bytes, but has {}", listener_ids[position].len());
        return Err(ApiError::invalid(format!("listener_ids[{position}]"), rule));
    }
    // This node's copy of the directory may lack a key that was just created.
    let current = api.management().listener_key(deadline).await?;
    let mut keys = listener_keys::all(&api.node.host().directory().borrow());
    keys.retain(|key| *key != current);
    keys.insert(0, current);
    let hashed = |listener_id: String| {
        let hashes = keys.iter().map(|key| pseudonym(key, listener_hash(&listener_id)).to_owned()).collect();
        v1::ListenerHashes { listener_id, hashes }
    };
    Ok(v1::LookUpListenersResponse { listeners: listener_ids.into_iter().map(hashed).collect() })
}
