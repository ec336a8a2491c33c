//! Reads the credentials for S3-compatible storage from a file or from the environment. They are never printed.

use std::path::PathBuf;

use andante_files::text;
use rusty_s3::Credentials;
use tokio::fs;

use crate::{BackupError, TargetError};

/// The only profile that is read from a credentials file.
const PROFILE: &str = "default";

/// Where the credentials are.
pub(super) struct CredentialSource {
    /// `None` means that the standard AWS environment variables are used.
    pub(super) file: Option<PathBuf>,
}

impl CredentialSource {
    /// Reads the credentials. This happens for each request, so that short-lived credentials can be renewed.
    pub(super) async fn read(&self) -> Result<Credentials, TargetError> {
        let Some(file) = &self.file else {
            let missing = "no S3 credentials were found. Set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or pass \
                           --credentials FILE";
            return Credentials::from_env().ok_or_else(|| TargetError::Invalid(missing.to_owned()));
        };
        let bytes = fs::read(file).await.map_err(BackupError::io(file))?;
        let text = text::decode(&bytes).map_err(|why| TargetError::Invalid(format!("{}: {why}", file.display())))?;
        parse(&text).ok_or_else(|| {
            let lacks = "contains no credentials. The file needs the lines `[default]`, `aws_access_key_id = ...` \
                         and `aws_secret_access_key = ...`";
            TargetError::Invalid(format!("--credentials {} {lacks}", file.display()))
        })
    }
}

fn parse(text: &str) -> Option<Credentials> {
    let [key, secret] = ["aws_access_key_id", "aws_secret_access_key"].map(|name| value(text, name));
    let (key, secret) = (key?, secret?);
    Some(match value(text, "aws_session_token") {
        Some(token) => Credentials::new_with_token(key, secret, token),
        None => Credentials::new(key, secret),
    })
}

/// Returns a value of the default profile. Lines before the first profile header belong to it.
fn value<'a>(text: &'a str, wanted: &str) -> Option<&'a str> {
    let mut in_profile = true;
    text.lines().map(str::trim).find_map(|line| {
        if let Some(profile) = line.strip_prefix('[') {
            in_profile = profile.trim_end_matches(']').trim() == PROFILE;
            return None;
        }
        let (name, value) = line.split_once('=')?;
        let value = value.trim();
        (in_profile && name.trim() == wanted && !value.is_empty()).then_some(value)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_are_read_as_other_programs_write_them() {
        let profiles = "[other]\naws_access_key_id=no\naws_secret_access_key=no\n\n[default]\r\nregion = eu-north-1\r\n\
                        aws_access_key_id = key\r\naws_secret_access_key = a/b+c==\r\n";
        let token = "aws_access_key_id=key\naws_secret_access_key=a/b+c==\naws_session_token=t\n";
        for (text, token) in [(profiles, None), (token, Some("t"))] {
            let read = parse(text).expect("has credentials");
            assert_eq!((read.key(), read.secret(), read.token()), ("key", "a/b+c==", token));
        }
        let of_another = profiles.replace("default", "third");
        for text in ["", "aws_access_key_id=key", "aws_access_key_id=key\naws_secret_access_key=", &of_another] {
            assert!(parse(text).is_none(), "{text}");
        }
    }

    #[tokio::test]
    async fn a_file_may_be_saved_by_any_editor() {
        let text = "aws_access_key_id=key\naws_secret_access_key=secret\n";
        let utf16: Vec<u8> = [0xfeff].into_iter().chain(text.encode_utf16()).flat_map(u16::to_le_bytes).collect();
        for bytes in [text.into(), format!("\u{feff}{text}").into_bytes(), utf16] {
            let file = tempfile::NamedTempFile::new().expect("a file");
            std::fs::write(file.path(), bytes).expect("writes");
            let source = CredentialSource { file: Some(file.path().to_owned()) };
            assert_eq!(source.read().await.expect("reads").key(), "key");
        }
    }
}
