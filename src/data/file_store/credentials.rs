//! Reads S3 credentials from a file in the format of the AWS tools. They are never printed.

use std::{path::PathBuf, sync::Arc};

use andante_formats::text;
use async_trait::async_trait;
use object_store::{CredentialProvider, aws::AwsCredential};

use crate::StoreError;

/// The profile that applies if `AWS_PROFILE` names none.
pub(crate) const DEFAULT_PROFILE: &str = "default";

/// One profile of a credentials file.
#[derive(Debug)]
pub(crate) struct CredentialsFile {
    pub(crate) path: PathBuf,
    pub(crate) profile: String,
}

impl CredentialsFile {
    /// Reads the credentials. The file is small, so the call blocks only briefly.
    pub(crate) fn read(&self) -> Result<AwsCredential, StoreError> {
        let Self { path, profile } = self;
        let bytes = std::fs::read(path).map_err(StoreError::io(path))?;
        let text = text::decode(&bytes).map_err(|why| StoreError::Invalid(format!("{}: {why}", path.display())))?;
        parse(&text, profile).ok_or_else(|| {
            StoreError::Invalid(format!(
                "{} contains no credentials. The file needs the lines `[{profile}]`, `aws_access_key_id = ...` and \
                 `aws_secret_access_key = ...`",
                path.display()
            ))
        })
    }
}

/// The file is read for each request, so that short-lived credentials can be renewed.
#[async_trait]
impl CredentialProvider for CredentialsFile {
    type Credential = AwsCredential;

    async fn get_credential(&self) -> object_store::Result<Arc<AwsCredential>> {
        self.read().map(Arc::new).map_err(|error| object_store::Error::Generic { store: "S3", source: error.into() })
    }
}

fn parse(text: &str, profile: &str) -> Option<AwsCredential> {
    let [key_id, secret_key, token] = ["aws_access_key_id", "aws_secret_access_key", "aws_session_token"]
        .map(|name| value(text, profile, name).map(str::to_owned));
    Some(AwsCredential { key_id: key_id?, secret_key: secret_key?, token })
}

/// Returns a value of a profile. Lines before the first profile header belong to the default profile.
fn value<'a>(text: &'a str, profile: &str, wanted: &str) -> Option<&'a str> {
    let mut in_profile = profile == DEFAULT_PROFILE;
    text.lines().map(str::trim).find_map(|line| {
        if let Some(header) = line.strip_prefix('[') {
            in_profile = header.trim_end_matches(']').trim() == profile;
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
            let read = parse(text, DEFAULT_PROFILE).expect("has credentials");
            assert_eq!((&*read.key_id, &*read.secret_key, read.token.as_deref()), ("key", "a/b+c==", token));
        }
        assert_eq!(parse(profiles, "other").expect("has credentials").key_id, "no");
        assert!(parse(token, "other").is_none());
        let of_another = profiles.replace("default", "third");
        for text in ["", "aws_access_key_id=key", "aws_access_key_id=key\naws_secret_access_key=", &of_another] {
            assert!(parse(text, DEFAULT_PROFILE).is_none(), "{text}");
        }
    }

    #[test]
    fn a_file_may_be_saved_by_any_editor() {
        let text = "aws_access_key_id=key\naws_secret_access_key=secret\n";
        let utf16: Vec<u8> = [0xfeff].into_iter().chain(text.encode_utf16()).flat_map(u16::to_le_bytes).collect();
        for bytes in [text.into(), format!("\u{feff}{text}").into_bytes(), utf16] {
            let file = tempfile::NamedTempFile::new().expect("a file");
            std::fs::write(file.path(), bytes).expect("writes");
            let source = CredentialsFile { path: file.path().to_owned(), profile: DEFAULT_PROFILE.into() };
            assert_eq!(source.read().expect("reads").key_id, "key");
        }
    }
}
