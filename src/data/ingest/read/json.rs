//! Finds the rows in JSON, which has either one object on each line or a list of them.

use andante_files::{
    JsonError,
    json::{Document, Node, with_quoted_words},
};
use andante_formats::text;

use super::{
    Sink, Unfinished,
    lines::{End, Lines, Next, Piece, too_long},
    object,
};
use crate::{entry::Entry, mapping::Mapping};

/// JSON that is not read line by line is held in memory whole. This much holds some 400,000 plays.
const DOCUMENT_BYTES_MAX: usize = 64 << 20;

/// Reads one of the JSON lines. A broken line takes no other line with it.
pub(super) fn line(mapping: &Mapping, piece: &Piece<'_>, sink: &mut dyn Sink) {
    if !piece.begins_line || piece.bytes.trim_ascii().is_empty() && piece.end != End::Limit {
        return;
    }
    let entry = match str::from_utf8(&piece.bytes) {
        _ if piece.end == End::Limit => Entry::bad(too_long(), &piece.text()),
        Ok(text) => object::entry(mapping, text),
        Err(_) => Entry::bad(text::NOT_UTF8, &piece.text()),
    };
    sink.row(piece.line, entry);
}

/// Reads the rest of the input as JSON in any layout. No row is passed on unless all of its syntax is right.
pub(super) fn document(mapping: &Mapping, mut lines: Lines<'_>, sink: &mut dyn Sink) -> Result<(), Unfinished> {
    let start = lines.line_start();
    let mut bytes = Vec::new();
    loop {
        let piece = match lines.next()? {
            Next::Piece(piece) => piece,
            Next::Pause if sink.pause(start, None) => continue,
            Next::Pause => return Err(Unfinished::Stopped),
            Next::End => break,
        };
        bytes.extend_from_slice(&piece.bytes);
        if piece.end == End::Line {
            bytes.push(b'\n');
        }
        if bytes.len() > DOCUMENT_BYTES_MAX {
            let why = "its JSON list is larger than 64 MiB. Write one object on each line, as `jq -c '.[]'` does";
            return Err(Unfinished::Unreadable(why.to_owned()));
        }
    }

    // The writer may not have finished the list yet.
    let first_line = start.lines + 1;
    let text = text::checked(bytes, first_line).map_err(Unfinished::Cut)?;
    let text = with_quoted_words(&text);
    let document = Document::at_line(first_line, &text);
    let cut = |error: JsonError| Unfinished::Cut(error.to_string());
    for value in document.values().map_err(cut)? {
        for row in rows_of(mapping, value).map_err(cut)? {
            sink.row(row.line(), entry(mapping, row));
        }
    }
    sink.pause(lines.position(), None);
    Ok(())
}

/// The entries of a request of Report or Reverse, or else the value itself. In a log, `events` is an ordinary field.
fn rows_of<'a>(mapping: &Mapping, value: Node<'a>) -> Result<Vec<Node<'a>>, JsonError> {
    if !mapping.is_whole_file || !value.is_object() {
        return Ok(vec![value]);
    }
    let lists = value.fields(["tokens", "events", "placement_ids"])?;
    // The mapping of reversals also takes `tokens` for the field of a single token.
    let has_token_list = lists[0].is_some_and(Node::is_list);
    let is_row = !has_token_list && !matches!(entry(mapping, value), Entry::NoToken { .. });
    if is_row || lists.iter().all(Option::is_none) {
        return Ok(vec![value]);
    }
    let mut rows = Vec::new();
    for list in lists.into_iter().flatten() {
        rows.extend(list.items()?);
    }
    Ok(rows)
}

fn entry(mapping: &Mapping, row: Node<'_>) -> Entry {
    if mapping.only_reverses()
        && row.is_text()
        && let Ok(token) = row.text()
    {
        return Entry::of_token(mapping, &token);
    }
    object::entry(mapping, row.raw())
}
