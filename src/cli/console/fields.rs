//! The fields of a query or a form.

use axum::{
    body::to_bytes,
    extract::{FromRequest, Request},
    http::{StatusCode, Uri},
};

use super::problem::Problem;

/// The largest form without a file. An edit sends a campaign twice, as it was and as it was typed, and both copies
/// must fit even with the most tracks.
const FORM_BYTES_MAX: usize = 2 << 20;

/// Names and values, in the order in which they were sent. As a handler's last argument, it is the form in the body.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Fields(pub(super) Vec<(String, String)>);

impl Fields {
    pub(super) fn parse(encoded: &[u8]) -> Self {
        Self(form_urlencoded::parse(encoded).into_owned().collect())
    }

    /// Reads the form in a request's body.
    pub(super) async fn read(request: Request, bytes_max: usize) -> Result<Self, Problem> {
        let too_large = format!("The form was cut off or is larger than {} KiB.", bytes_max >> 10);
        let body = to_bytes(request.into_body(), bytes_max).await;
        Ok(Self::parse(&body.map_err(|_| Problem::new(StatusCode::PAYLOAD_TOO_LARGE, too_large))?))
    }

    pub(super) fn of_query(uri: &Uri) -> Self {
        Self::parse(uri.query().unwrap_or_default().as_bytes())
    }

    /// The first value with this name, without surrounding spaces. It is empty if there is none.
    pub(super) fn get(&self, name: &str) -> &str {
        self.0.iter().find(|(other, _)| other == name).map_or("", |(_, value)| value.trim())
    }

    pub(super) fn wants_json(&self) -> bool {
        self.get("format") == "json"
    }

    /// The same fields with another value for this name.
    pub(super) fn with(&self, name: &str, value: &str) -> Self {
        let others = self.0.iter().filter(|(other, _)| other != name).cloned();
        Self(others.chain([(name.to_owned(), value.to_owned())]).collect())
    }

    /// A link to `path` whose query has the fields that are not empty.
    pub(super) fn link(&self, path: &str) -> String {
        let filled = self.0.iter().filter(|(_, value)| !value.is_empty());
        match form_urlencoded::Serializer::new(String::new()).extend_pairs(filled).finish() {
            query if query.is_empty() => path.to_owned(),
            query => format!("{path}?{query}"),
        }
    }
}

impl<S: Sync> FromRequest<S> for Fields {
    type Rejection = Problem;

    async fn from_request(request: Request, _: &S) -> Result<Self, Problem> {
        Self::read(request, FORM_BYTES_MAX).await
    }
}

/// A link to `path` with these fields in its query.
pub(super) fn link(path: &str, fields: &[(&str, &str)]) -> String {
    Fields(fields.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()).link(path)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_text_survives_a_link() {
        let text = "a&b=c #d/../é+%41\"<";
        let uri: Uri = link("/owner", &[("name", text), ("period", "")]).parse().unwrap();
        assert_eq!((uri.path(), Fields::of_query(&uri).0), ("/owner", vec![("name".to_owned(), text.to_owned())]));
    }
}
