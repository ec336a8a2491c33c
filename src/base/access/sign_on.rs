//! Checks that a request comes from the sign-on proxy, and reads the person from its headers.

use std::{path::PathBuf, sync::Arc, time::Duration};

use andante_formats::text;
use anyhow::{Context as _, anyhow, ensure};
use constant_time_eq::constant_time_eq_32;
use http::{HeaderMap, HeaderName, HeaderValue};
use parking_lot::Mutex;
use sha2::{Digest as _, Sha256};
use tokio::time::Instant;

use super::{Person, person::Groups};

/// The header in which the proxy sends its secret.
const SECRET_HEADER: &str = "x-andante-proxy-secret";
/// The node does not limit attempts, so a secret must be too long to guess.
const SECRET_BYTES_MIN: usize = 32;
const SECRET_FILE_BYTES_MAX: u64 = 4 << 10;
/// This is enough for some 100,000 groups.
const GROUPS_FILE_BYTES_MAX: u64 = 8 << 20;
/// A request reads the files again if they were last read before this time.
const REREAD_AFTER: Duration = Duration::from_secs(1);
/// The shortest time between two warnings, because anybody can cause one.
const WARN_EVERY: Duration = Duration::from_secs(60);

/// Where the node finds the proxy's secrets, the groups and the person.
#[derive(Debug, Clone)]
pub struct SignOnConfig {
    /// Each line is a secret that the proxy may send.
    pub secret_file: PathBuf,
    /// The roles and owners of the groups.
    pub groups_file: PathBuf,
    /// The header with the person's name.
    pub user_header: HeaderName,
    /// The header with the person's groups.
    pub groups_header: HeaderName,
    /// The character between the groups.
    pub groups_separator: u8,
}

/// Why a request of the proxy is refused. The texts are meant for the visitor.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SignOnError {
    /// One of the files has become unusable. Nobody can sign on until the operator has repaired it.
    #[error("Sign-on does not work at the moment, because the node cannot use its files. The node's log says why.")]
    Files,
    /// The person may not use the console.
    #[error("{0}")]
    Refused(String),
}

/// The content of the files.
struct Rules {
    /// Only hashes are kept, so that a comparison takes the same time for every length.
    secrets_sha256: Vec<[u8; 32]>,
    groups_sha256: [u8; 32],
    groups: Arc<Groups>,
}

impl Rules {
    /// Parses the groups only if they differ from those of `before`.
    fn read(config: &SignOnConfig, before: Option<&Self>) -> anyhow::Result<Self> {
        let secrets = text::read(&config.secret_file, SECRET_FILE_BYTES_MAX).context("sign_on_secret_file")?;
        let secrets: Vec<&str> = secrets.lines().map(str::trim).filter(|line| !line.is_empty()).collect();
        let is_secret =
            |line: &&str| line.len() >= SECRET_BYTES_MIN && line.bytes().all(|byte| byte.is_ascii_graphic());
        ensure!(
            !secrets.is_empty() && secrets.iter().all(|line| is_secret(line) && !line.starts_with('#')),
            "sign_on_secret_file: each line of {} must be a secret of at least {SECRET_BYTES_MIN} ASCII characters \
             without spaces. Create one with `openssl rand -hex 32`",
            config.secret_file.display()
        );
        let text = text::read(&config.groups_file, GROUPS_FILE_BYTES_MAX).context("sign_on_groups_file")?;
        let groups_sha256 = sha256(text.as_bytes());
        let groups = match before.filter(|before| before.groups_sha256 == groups_sha256) {
            Some(before) => Arc::clone(&before.groups),
            None => Groups::parse(&text)
                .map(Arc::new)
                .map_err(|why| anyhow!("sign_on_groups_file: {}, {why}", config.groups_file.display()))?,
        };
        Ok(Self { secrets_sha256: secrets.iter().map(|line| sha256(line.as_bytes())).collect(), groups_sha256, groups })
    }

    fn accepts(&self, secret: &HeaderValue) -> bool {
        let sent = sha256(secret.as_bytes());
        self.secrets_sha256.iter().fold(false, |is_known, known| is_known | constant_time_eq_32(known, &sent))
    }
}

fn sha256(bytes: &[u8]) -> [u8; 32] {
    Sha256::digest(bytes).into()
}

struct State {
    read_at: Instant,
    /// It is `None` while a file is unusable. The earlier rules may give access that the operator meant to end.
    rules: Option<Arc<Rules>>,
    problem: String,
    warned_at: Option<Instant>,
}

/// Identifies the people whom a sign-on proxy vouches for. It follows changes of its files.
pub struct SignOn {
    config: SignOnConfig,
    state: Mutex<State>,
}

impl SignOn {
    /// Reads the files.
    ///
    /// # Errors
    /// A file is missing or invalid. The error never quotes a secret.
    pub fn open(config: SignOnConfig) -> anyhow::Result<Self> {
        let rules = Some(Arc::new(Rules::read(&config, None)?));
        let state = State { read_at: Instant::now(), rules, problem: String::new(), warned_at: None };
        Ok(Self { config, state: Mutex::new(state) })
    }

    /// The person who makes a request. It is `None` if the request lacks a valid secret or names nobody. The call may
    /// read the files, so it must not run on the threads that serve scores.
    ///
    /// # Errors
    /// See [`SignOnError`].
    pub fn identify(&self, headers: &HeaderMap) -> Result<Option<Person>, SignOnError> {
        let Some(secret) = headers.get(SECRET_HEADER) else { return Ok(None) };
        let rules = self.rules().ok_or(SignOnError::Files)?;
        if !rules.accepts(secret) {
            self.warn("the secret of the sign-on proxy is not in sign_on_secret_file, so its headers were ignored");
            return Ok(None);
        }
        let names: Vec<&HeaderValue> = headers.get_all(&self.config.user_header).iter().collect();
        let name = match names[..] {
            [] => Some(""),
            [name] => str::from_utf8(name.as_bytes()).ok().map(str::trim),
            // One of them may come from the visitor.
            _ => None,
        };
        let name =
            name.ok_or_else(|| SignOnError::Refused("The sign-on proxy must send one name, in UTF-8.".into()))?;
        if name.is_empty() {
            self.warn("the sign-on proxy sent no name in the header that sign_on_user_header names");
            return Ok(None);
        }
        let lists = headers.get_all(&self.config.groups_header).into_iter();
        let groups = lists.flat_map(|list| list.as_bytes().split(|byte| *byte == self.config.groups_separator));
        let groups =
            groups.filter_map(|group| str::from_utf8(group.trim_ascii()).ok()).filter(|group| !group.is_empty());
        rules.groups.person(name, &groups.collect()).map(Some).map_err(SignOnError::Refused)
    }

    /// The owners to which some group was bound when the files were last read.
    pub(super) fn owners(&self) -> Vec<String> {
        let rules = self.state.lock().rules.clone();
        rules.iter().flat_map(|rules| rules.groups.owners()).cloned().collect()
    }

    fn rules(&self) -> Option<Arc<Rules>> {
        let mut state = self.state.lock();
        if state.read_at.elapsed() >= REREAD_AFTER {
            let read = Rules::read(&self.config, state.rules.as_deref());
            let problem = read.as_ref().err().map(|error| format!("{error:#}")).unwrap_or_default();
            if !problem.is_empty() && problem != state.problem {
                tracing::error!(problem, "nobody can sign on until this file is repaired");
            }
            (state.read_at, state.rules, state.problem) = (Instant::now(), read.ok().map(Arc::new), problem);
        }
        state.rules.clone()
    }

    fn warn(&self, text: &str) {
        let mut state = self.state.lock();
        if state.warned_at.is_none_or(|at| at.elapsed() >= WARN_EVERY) {
            state.warned_at = Some(Instant::now());
            tracing::warn!("{text}");
        }
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use tokio::time::advance;

    use super::*;
    use crate::access::Role;

    const OLD: &str = "old-0123456789abcdef0123456789abcdef";
    const NEW: &str = "new-0123456789abcdef0123456789abcdef";
    const GROUPS: &str = "[a]\nroles = ['reader']\nowners = ['x']\n[b]\nroles = ['reader']\nowners = ['y']";

    fn config(folder: &tempfile::TempDir, secrets: &str) -> SignOnConfig {
        let secret_file = folder.path().join("secret");
        let groups_file = folder.path().join("groups");
        fs::write(&secret_file, secrets).unwrap();
        fs::write(&groups_file, GROUPS).unwrap();
        let user_header = HeaderName::from_static("user");
        let groups_header = HeaderName::from_static("groups");
        SignOnConfig { secret_file, groups_file, user_header, groups_header, groups_separator: b',' }
    }

    /// The owners that the sender of these headers may read.
    fn owners(sign_on: &SignOn, headers: &[(&'static str, &str)]) -> Result<Option<String>, SignOnError> {
        let header = |(name, value): &(&'static str, &str)| {
            (HeaderName::from_static(name), HeaderValue::from_str(value).unwrap())
        };
        let person = sign_on.identify(&headers.iter().map(header).collect())?;
        Ok(person.map(|person| person.owners(Some(Role::Reader)).concat()))
    }

    #[tokio::test(start_paused = true)]
    async fn headers_count_only_with_a_secret_that_is_in_the_file_now() {
        let folder = tempfile::tempdir().unwrap();
        let config = config(&folder, OLD);
        let sign_on = SignOn::open(config.clone()).unwrap();
        let with = |secret| owners(&sign_on, &[(SECRET_HEADER, secret), ("user", "ann"), ("groups", "a")]);
        let known = Ok(Some("x".to_owned()));
        assert_eq!(owners(&sign_on, &[("user", "ann"), ("groups", "a")]), Ok(None));
        assert_eq!([with(""), with(&OLD[1..]), with(NEW), with(OLD)], [Ok(None), Ok(None), Ok(None), known.clone()]);
        for (secrets, expected) in [
            (format!("{OLD}\r\n\r\n {NEW}\r\n"), [known.clone(), known.clone()]),
            (String::new(), [Err(SignOnError::Files), Err(SignOnError::Files)]),
            (NEW.to_owned(), [Ok(None), known.clone()]),
        ] {
            fs::write(&config.secret_file, secrets).unwrap();
            advance(REREAD_AFTER).await;
            assert_eq!([with(OLD), with(NEW)], expected);
        }
        fs::write(&config.groups_file, GROUPS.replace('x', "z")).unwrap();
        advance(REREAD_AFTER).await;
        assert_eq!(with(NEW), Ok(Some("z".to_owned())));
    }

    #[test]
    fn groups_may_come_in_several_headers_but_a_name_may_not() {
        let folder = tempfile::tempdir().unwrap();
        let sign_on = SignOn::open(config(&folder, OLD)).unwrap();
        let with = |first, second| owners(&sign_on, &[(SECRET_HEADER, OLD), ("groups", "other, a,"), first, second]);
        assert_eq!(with(("user", "ann"), ("groups", "b")), Ok(Some("xy".to_owned())));
        assert_eq!(with(("user", ""), ("groups", "b")), Ok(None));
        assert!(matches!(with(("user", "ann"), ("user", "bob")), Err(SignOnError::Refused(_))));
    }

    #[test]
    fn with_another_separator_a_comma_in_a_name_makes_no_second_group() {
        let folder = tempfile::tempdir().unwrap();
        let sign_on = SignOn::open(SignOnConfig { groups_separator: b'|', ..config(&folder, OLD) }).unwrap();
        let with = |groups| owners(&sign_on, &[(SECRET_HEADER, OLD), ("user", "ann"), ("groups", groups)]);
        assert_eq!([with("a|b"), with("a|fans,b")], ["xy", "x"].map(|owners| Ok(Some(owners.to_owned()))));
    }

    #[test]
    fn a_weak_secret_is_refused_without_being_quoted() {
        let folder = tempfile::tempdir().unwrap();
        for secrets in ["0123".to_owned(), format!("{OLD}\n0123"), format!("#{OLD}"), format!("{OLD} {NEW}")] {
            let error = format!("{:#}", SignOn::open(config(&folder, &secrets)).err().unwrap());
            assert!(error.contains("at least 32") && !error.contains("0123"), "{error}");
        }
    }
}
