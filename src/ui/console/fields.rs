//! The fields of a query or a form.

use axum::http::Uri;

/// Names and values, in the order in which they were sent. As a handler's last argument, it is the form in the body.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Fields(pub(super) Vec<(String, String)>);

impl Fields {
    pub(super) fn parse(encoded: &[u8]) -> Self {
        Self(form_urlencoded::parse(encoded).into_owned().collect())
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
