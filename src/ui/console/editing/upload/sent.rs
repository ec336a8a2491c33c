//! The form of an upload. After the first dry run a hidden input carries the file, so the node keeps nothing.

use std::convert::Infallible;

use andante_api::json::{token_from_text, token_to_text};
use andante_campaign::token::campaign_key;
use andante_ui_shared::{
    campaign::{
        import::Options,
        sheet::{Reading, mapping},
    },
    typed,
};
use axum::{
    body::Body,
    extract::{FromRequest, Request},
    http::{StatusCode, header::CONTENT_TYPE},
};
use futures::{TryStreamExt as _, stream};
use multer::{Field, Multipart};

use crate::{editing::command::option, fields::Fields, problem::Problem, visit};

/// The largest file. It holds several thousand campaigns.
pub(super) const FILE_BYTES_MAX: usize = 1 << 20;
/// A larger form is still read up to this size and dropped, because a browser shows no answer until it has sent all.
const BODY_BYTES_MAX: usize = 32 << 20;
/// The other inputs, and the most bytes that each name and each value may have.
const INPUTS_MAX: usize = 16;
const INPUT_BYTES_MAX: usize = 1 << 10;

/// A form has room for a new file and for the one that is carried.
const fn form_bytes_max(file_bytes: usize) -> usize {
    3 * file_bytes + (1 << 20)
}

/// What a form has sent whose file can have `FILE_BYTES`.
#[derive(Debug, Clone, Default)]
pub(in crate::editing) struct Sent<const FILE_BYTES: usize = FILE_BYTES_MAX> {
    pub(in crate::editing) fields: Fields,
    pub(in crate::editing) file: Option<File>,
    /// Whether the visitor chose a file that is too large.
    pub(in crate::editing) is_too_large: bool,
}

#[derive(Debug, Clone)]
pub(in crate::editing) struct File {
    /// The file name that the browser has sent. It is only displayed, and never used as a path.
    pub(in crate::editing) title: String,
    pub(in crate::editing) bytes: Vec<u8>,
}

impl File {
    fn new(title: &str, bytes: Vec<u8>) -> Self {
        let title: String = title.chars().filter(|letter| !letter.is_control()).take(200).collect();
        Self { title: if title.is_empty() { "campaigns.csv".to_owned() } else { title }, bytes }
    }

    /// The content for the hidden input.
    pub(in crate::editing) fn carried(&self) -> String {
        token_to_text(&self.bytes)
    }
}

impl<S: Sync, const FILE_BYTES: usize> FromRequest<S> for Sent<FILE_BYTES> {
    type Rejection = Problem;

    async fn from_request(request: Request, _: &S) -> Result<Self, Problem> {
        let damaged = || Problem::new(StatusCode::BAD_REQUEST, "The upload was cut off or is not the console's form.");
        let kind = request.headers().get(CONTENT_TYPE).and_then(|kind| kind.to_str().ok());
        let boundary = kind.and_then(|kind| multer::parse_boundary(kind).ok()).ok_or_else(damaged)?;
        let Some(form) = whole(visit::body(request), form_bytes_max(FILE_BYTES)).await.map_err(|_| damaged())? else {
            return Ok(Self { is_too_large: true, ..Self::default() });
        };
        let parts = Multipart::new(stream::iter([Ok::<_, Infallible>(form)]), boundary);
        Self::read(parts).await.ok().flatten().ok_or_else(damaged)
    }
}

/// The body of a form, or `None` if it is too large. The parser gets it in one piece, because it would otherwise search
/// all that it holds for the end of a header whenever another byte arrives.
async fn whole(body: Body, bytes_max: usize) -> Result<Option<Vec<u8>>, axum::Error> {
    let mut chunks = body.into_data_stream();
    let mut form = Vec::new();
    let mut bytes = 0;
    while bytes <= BODY_BYTES_MAX
        && let Some(chunk) = chunks.try_next().await?
    {
        bytes += chunk.len();
        if bytes <= bytes_max {
            form.extend_from_slice(&chunk);
        }
    }
    Ok((bytes <= bytes_max).then_some(form))
}

impl<const FILE_BYTES: usize> Sent<FILE_BYTES> {
    /// Returns `None` if an input breaks its limits.
    async fn read(mut parts: Multipart<'static>) -> multer::Result<Option<Self>> {
        let mut sent = Self::default();
        let mut carried = None;
        while let Some(part) = parts.next_field().await? {
            let name = part.name().unwrap_or_default().to_owned();
            let title = part.file_name().map(str::to_owned);
            match (name.as_str(), title.filter(|title| !title.is_empty())) {
                ("file", Some(title)) => {
                    sent.file = content(part, FILE_BYTES).await?.map(|bytes| File::new(&title, bytes));
                    sent.is_too_large = sent.file.is_none();
                }
                ("carried", _) => {
                    let text = content(part, FILE_BYTES.div_ceil(3) * 4).await?;
                    carried = text.and_then(|text| token_from_text(str::from_utf8(&text).ok()?).ok());
                }
                _ => match content(part, INPUT_BYTES_MAX).await? {
                    Some(value) if sent.fields.0.len() < INPUTS_MAX && name.len() <= INPUT_BYTES_MAX => {
                        sent.fields.0.push((name, String::from_utf8_lossy(&value).into_owned()));
                    }
                    _ => return Ok(None),
                },
            }
        }
        if sent.file.is_none() && !sent.is_too_large {
            sent.file = carried.map(|bytes| File::new(sent.fields.get("carried-name"), bytes));
        }
        Ok(Some(sent))
    }

    pub(super) fn is_checked(&self, name: &str) -> bool {
        !self.fields.get(name).is_empty()
    }

    /// The options of the import. An error comes with the name of its input.
    pub(super) fn options(&self) -> Result<Options, (&'static str, String)> {
        let filled = |name: &str| Some(self.fields.get(name)).filter(|value| !value.is_empty());
        let mapped: Result<_, _> = filled("map-column").iter().flat_map(|all| all.split(',')).map(mapping).collect();
        let reading = Reading {
            time_zone: filled("time-zone")
                .map(typed::time_zone)
                .transpose()
                .map_err(|why| ("time-zone", format!("Time zone: {why}")))?,
            mapped: mapped.map_err(|why| ("map-column", format!("Columns with other names: {why}")))?,
            ignored: filled("ignore-column").iter().flat_map(|names| names.split(',')).map(str::to_owned).collect(),
            sheet: filled("sheet").map(str::to_owned),
            ..Reading::default()
        };
        let update = self.is_checked("update");
        Ok(Options { update, overwrite: update && self.is_checked("overwrite"), reading })
    }
}

/// The content of a part, or `None` if it is larger than the limit.
async fn content(mut part: Field<'static>, bytes_max: usize) -> multer::Result<Option<Vec<u8>>> {
    let mut content = Some(Vec::new());
    while let Some(chunk) = part.chunk().await? {
        content = content.filter(|content| content.len() + chunk.len() <= bytes_max);
        content.iter_mut().for_each(|content| content.extend_from_slice(&chunk));
    }
    Ok(content)
}

/// The arguments of the command that imports a file with this title.
pub(super) fn arguments(title: &str, options: &Options) -> Vec<String> {
    let path = if title.starts_with('-') { format!("./{title}") } else { title.to_owned() };
    let mut arguments = vec!["campaign".to_owned(), "import".to_owned(), path];
    arguments.extend(options.update.then(|| "--update".to_owned()));
    arguments.extend(options.overwrite.then(|| "--overwrite".to_owned()));
    let Reading { time_zone, ignored, mapped, sheet, .. } = &options.reading;
    let ignored = (!ignored.is_empty()).then(|| ignored.join(","));
    let mapped = mapped.iter().map(|(from, to)| format!("{from}={to}")).reduce(|all, next| format!("{all},{next}"));
    for (name, value) in
        [("time-zone", time_zone), ("sheet", sheet), ("ignore-column", &ignored), ("map-column", &mapped)]
    {
        arguments.extend(value.iter().flat_map(|value| option(name, value)));
    }
    arguments
}

/// A short text that changes with the file, the options and the versions of the file's campaigns.
pub(super) fn fingerprint(file: &File, options: &Options, versions: &impl std::fmt::Debug) -> String {
    format!("{:016x}", campaign_key(&format!("{} {options:?} {versions:?}", file.carried())))
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;

    use super::*;

    async fn sent(parts: &[(&str, Option<&str>, &[u8])]) -> Result<Sent, Problem> {
        let mut body = Vec::new();
        for (name, title, content) in parts {
            let title = title.map(|title| format!("; filename=\"{title}\"")).unwrap_or_default();
            body.extend(format!("--edge\r\nContent-Disposition: form-data; name=\"{name}\"{title}\r\n\r\n").bytes());
            body.extend([content, &b"\r\n"[..]].concat());
        }
        body.extend(b"--edge--\r\n");
        let request = Request::builder().header(CONTENT_TYPE, "multipart/form-data; boundary=edge");
        Sent::from_request(request.body(Body::from(body)).unwrap(), &()).await
    }

    #[tokio::test]
    async fn the_largest_file_is_carried_unchanged_until_another_one_is_chosen() {
        let bytes: Vec<u8> = (0..FILE_BYTES_MAX).map(|at| at as u8).collect();
        let carried = sent(&[("file", Some("plan.xlsx"), &bytes)]).await.unwrap().file.unwrap().carried();
        let again =
            [("carried", None, carried.as_bytes()), ("carried-name", None, b"plan.xlsx"), ("file", Some(""), b"")];
        let file = sent(&again).await.unwrap().file.unwrap();
        assert!(file.title == "plan.xlsx" && file.bytes == bytes);
        let other = sent(&[again[0], again[1], ("file", Some("new.csv"), b"name")]).await.unwrap().file.unwrap();
        assert_eq!((other.title.as_str(), &other.bytes[..]), ("new.csv", &b"name"[..]));
    }

    #[tokio::test]
    async fn a_larger_file_is_dropped_and_the_options_stay() {
        let large = vec![b'a'; FILE_BYTES_MAX + 1];
        let sent = sent(&[("carried", None, b"AA"), ("file", Some("a.csv"), &large), ("update", None, b"on")]).await;
        let sent = sent.unwrap();
        assert!(sent.is_too_large && sent.file.is_none() && sent.is_checked("update"));
    }

    #[tokio::test]
    async fn headers_count_towards_the_limits() {
        let with_name = async |bytes| sent(&[(&"n".repeat(bytes), None, b"on")]).await;
        assert_eq!(with_name(INPUT_BYTES_MAX).await.unwrap().fields.0.len(), 1);
        assert_eq!(with_name(INPUT_BYTES_MAX + 1).await.unwrap_err().status, StatusCode::BAD_REQUEST);
        assert!(with_name(form_bytes_max(FILE_BYTES_MAX)).await.unwrap().is_too_large);
    }

    #[test]
    fn the_command_has_the_options_of_the_form() {
        #[derive(clap::Parser)]
        struct Import {
            file: String,
            #[command(flatten)]
            options: Options,
        }
        let fields = Fields::parse(b"update=on&overwrite=on&time-zone=europe/oslo&sheet=-March+2&ignore-column=a,b+c");
        let fields = fields.with("map-column", "Net spend=budget, Label=owner");
        for fields in [fields, Fields::parse(b"overwrite=on")] {
            let options = Sent::<FILE_BYTES_MAX> { fields, ..Sent::default() }.options().unwrap();
            let arguments = arguments("-", &options);
            andante_cli::check(["andante".to_owned()].into_iter().chain(arguments.clone()).map(Into::into)).unwrap();
            let parsed = Import::parse_from(&arguments[1..]);
            assert_eq!((parsed.file.as_str(), format!("{:?}", parsed.options)), ("./-", format!("{options:?}")));
        }
    }
}
