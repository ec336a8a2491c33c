//! The tokens to reverse, from the command line or from a file.
//!
//! A reversal cannot be undone. The whole input is therefore checked before the first token is sent.

use std::{io::Cursor, path::Path};

use crate::shared::json;
use andante_api::{json::token_from_text, placement_id};
use andante_files::{
    json::{Document, Node},
    table::Table,
    value,
};

/// Every token is longer than this. The limit rejects ordinary words, many of which are valid base64.
const TOKEN_BYTES_MIN: usize = 32;
/// A table's header is looked for among this many lines.
const TITLE_LINES_MAX: usize = 30;
/// The names of the column or key that holds the plays.
const FIELDS: [&str; 6] = ["token", "tokens", "delivery_token", "placement_token", "placement_id", "placement_ids"];

/// What names a play.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Play {
    Token(Vec<u8>),
    Id(String),
}

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Token {
    pub(super) play: Play,
    /// Its line in a file, or its position on the command line, from 1.
    pub(super) place: u64,
}

/// Reads the tokens on the command line. An empty argument is an error, because it usually is an unset shell variable.
pub(super) fn typed(typed: &[String]) -> Result<Vec<Token>, String> {
    let entries = entries(&typed.join("\n"));
    if entries.is_empty() {
        return Err("the token is empty, so nothing was reversed".to_owned());
    }
    let token = |(text, place): (&String, u64)| match decode(text) {
        Ok(play) => Ok(Token { play, place }),
        Err(why) if text.contains('.') || Path::new(text).is_file() => {
            Err(format!("{why}, or read a file with --file"))
        }
        Err(why) => Err(why),
    };
    json::all(entries.iter().zip(1..).map(token))
}

/// Reads JSON in any layout, a table with a column of tokens, or a list. An error names the line.
pub(super) fn of_file(text: &str) -> Result<Vec<Token>, String> {
    if text.trim_start().starts_with(['{', '[']) {
        return of_json(text);
    }
    let table_at = |text: String| {
        let table = Table::new(Box::new(Cursor::new(text))).ok()?;
        Some((FIELDS.iter().find_map(|field| table.column(field))?, table))
    };
    let lines = || text.split_inclusive('\n');
    // Lines above the header are skipped only if they have no token, because a skipped play would stay billed.
    let mut titles =
        lines().take(TITLE_LINES_MAX).take_while(|line| entries(line).iter().all(|cell| decode(cell).is_err()));
    let header = titles.position(|line| table_at(line.to_owned()).is_some());
    let without_title = |header: usize| "\n".repeat(header) + &lines().skip(header).collect::<String>();
    let Some((column, table)) = header.map(without_title).and_then(table_at) else {
        let listed =
            lines().zip(1..).flat_map(|(line, place)| entries(line).into_iter().map(move |text| (text, place)));
        return json::all(listed.map(|(text, place)| token(&text, place))).map_err(|why| {
            format!(
                "{why}\n  The file needs one token on each line, or a header with the column `token` or `placement_id`"
            )
        });
    };
    json::all(
        table.map(|row| row.map_err(|error| error.to_string()).and_then(|row| token(&row.fields[column], row.line))),
    )
}

fn of_json(text: &str) -> Result<Vec<Token>, String> {
    let document = Document::new(text);
    let mut found = Vec::new();
    document.values()?.into_iter().try_for_each(|node| add(node, &mut found))?;
    json::all(found.into_iter().map(|node| token(&node.text()?, node.line())))
}

/// Adds the tokens of a string, of an object with a token, or of a request of Report or Reverse.
fn add<'a>(node: Node<'a>, found: &mut Vec<Node<'a>>) -> Result<(), String> {
    if node.is_text() {
        found.push(node);
        return Ok(());
    }
    let members = node.members()?;
    let is_wanted = |key: &str| key == "events" || FIELDS.iter().any(|field| field.eq_ignore_ascii_case(key));
    match members.into_iter().find(|(key, _)| is_wanted(key)) {
        Some((key, list)) if key.ends_with('s') => list.items()?.into_iter().try_for_each(|item| add(item, found)),
        Some((_, token)) => {
            found.push(token);
            Ok(())
        }
        None => Err(format!("line {}, token: the value is missing", node.line())),
    }
}

/// The entries of a list, without the quotation marks that `jq` prints.
fn entries(text: &str) -> Vec<String> {
    value::list(&text.replace(['"', ' ', '\t'], "\n"))
}

fn token(text: &str, line: u64) -> Result<Token, String> {
    decode(text).map(|play| Token { play, place: line }).map_err(|why| format!("line {line}: {why}"))
}

fn decode(text: &str) -> Result<Play, String> {
    if text.trim().starts_with(['p', 'P']) && text.trim()[1..].bytes().all(|letter| letter.is_ascii_hexdigit()) {
        let id = placement_id::parse(text.trim()).map(|_| Play::Id(text.trim().to_owned()));
        return id.ok_or_else(|| format!("{text:?} is not a placement id. Copy the whole id"));
    }
    let bytes = token_from_text(text.trim()).ok().filter(|bytes| bytes.len() >= TOKEN_BYTES_MIN);
    bytes.map(Play::Token).ok_or_else(|| format!("{text:?} is not a token. Copy the whole token from the placement"))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Reads a file in which `<1>` and `<2>` stand for two tokens.
    fn read(text: &str) -> Result<Vec<(u8, u64)>, String> {
        let tokens = of_file(&text.replace("<1>", &"AQEB".repeat(20)).replace("<2>", &"AgIC".repeat(20)))?;
        let mark = |play: &Play| match play {
            Play::Token(bytes) => bytes[0],
            Play::Id(id) => id.len() as u8,
        };
        Ok(tokens.iter().map(|token| (mark(&token.play), token.place)).collect())
    }

    #[test]
    fn tokens_are_read_from_lists_tables_and_json_with_their_lines() {
        for (text, lines) in [
            ("<1>\n<2>", [1, 2]),
            ("\"<1>\"\n\n \"<2>\" \n", [1, 3]),
            ("<1>, <2>\n", [1, 1]),
            ("token\n<1>\n<2>\n", [2, 3]),
            ("Listener;Token;Note\nanna;<1>;\n;;\nben;<2>;\"a;b\"\n", [2, 4]),
            ("Fraud in March\n\ntoken,kind,stream_ms\n<1>,STREAM,1\n<2>,STREAM,1\n", [4, 5]),
            ("{\"token\": \"<1>\", \"kind\": \"STREAM\"}\n{\"token\": \"<2>\"}\n", [1, 2]),
            ("[\"<1>\",\n\"<2>\"]", [1, 2]),
            ("{\"tokens\": [\"<1>\", \"<2>\"]}", [1, 1]),
            ("{\"events\": [\n{\"token\": \"<1>\"},\n{\"token\": \"<2>\"}]}", [2, 3]),
        ] {
            assert_eq!(read(text), Ok(vec![(1, lines[0]), (2, lines[1])]), "{text}");
        }
        for text in ["\n<id>", "kind,placement_id\nbilling,<id>", "\n{\"placement_id\": \"<id>\"}"] {
            assert_eq!(read(&text.replace("<id>", &format!("p{}", "0a".repeat(41)))), Ok(vec![(83, 2)]), "{text}");
        }
        assert_eq!((read("\n"), read("token\n")), (Ok(vec![]), Ok(vec![])));
    }

    #[test]
    fn one_wrong_entry_refuses_the_whole_input() {
        for (text, expected) in [
            ("<1>\nanna\n", "line 2: \"anna\" is not a token"),
            ("id,listener\n<1>,anna\n", "a header with the column `token`"),
            ("<1>\ntoken\n<2>\n", "line 2: \"token\" is not a token"),
            ("token,listener\n<1>,anna\n,ben\n", "line 3: \"\" is not a token"),
            ("token,listener\n<1>\n", "line 2: expected 2 fields"),
            ("{\"token\": \"<1>\"}\n{\"listener\": \"ben\"}", "line 2, token: the value is missing"),
        ] {
            let error = read(text).expect_err(text);
            assert!(error.contains(expected), "{text}: {error}");
        }
        assert!(typed(&["\"\"".to_owned()]).unwrap_err().contains("the token is empty"));
        assert!(typed(&["fraud.csv".to_owned()]).unwrap_err().ends_with("or read a file with --file"));
    }
}
