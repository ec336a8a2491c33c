//! The web console on real nodes. `safety` checks what it refuses, and `cluster` how it depends on the cluster.
//! `tests/system/browser.rs` drives its pages in Chromium.

mod booking;
mod cluster;
mod http;
mod links;
mod results;
mod safety;
mod selling;
mod sign_on;
mod uploads;
#[cfg(target_os = "linux")]
mod workbooks;

use self::http::Visitor;
use crate::common::{
    ANDANTE,
    console::{Guarded, routes},
};

impl Guarded {
    fn stranger(&self) -> Visitor {
        Visitor::trusting(self.cluster.members[0].grpc, &self.authority_pem)
    }

    /// A visitor with the cookie that a login sets.
    fn log_in(&self, token: &str) -> Visitor {
        let reply = self.stranger().post("/login", &format!("token={token}"));
        let (cookie, _) = reply.header("set-cookie").split_once(';').unwrap_or_else(|| panic!("{reply:?}"));
        self.stranger().with("cookie", cookie)
    }
}
