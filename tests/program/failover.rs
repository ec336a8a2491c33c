//! A cluster of three real nodes loses its leaders under load. `tests/system/failover` has the other scenarios.

use crate::common::{Mode, kill::kill_leaders};

#[test]
fn when_a_leader_is_killed_no_reply_lacks_a_shard_no_billing_is_lost_and_no_budget_is_overspent() {
    kill_leaders(&Mode::counted(), 3, 2);
}
