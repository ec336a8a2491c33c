//! The tokens to reverse, from the command line or from a file.
//!
//! A reversal cannot be undone. The whole input is therefore checked before the first token is sent.

use std::path::Path;

use andante_formats::value;
use andante_ingest::{Play, read_reversals};
use andante_ui_shared::{input::refused, json};

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Token {
    pub(super) play: Play,
    /// Its line in a file, or its position on the command line, from 1.
    pub(super) place: u64,
}

/// Reads the tokens on the command line. An empty argument is an error, because it usually is an unset shell variable.
pub(super) fn typed(typed: &[String]) -> Result<Vec<Token>, String> {
    // `jq` prints a token with quotation marks.
    let entries = value::list(&typed.join("\n").replace(['"', ' ', '\t'], "\n"));
    if entries.is_empty() {
        return Err("the token is empty, so nothing was reversed".to_owned());
    }
    let token = |(text, place): (&String, u64)| match text.parse() {
        Ok(play) => Ok(Token { play, place }),
        Err(why) if text.contains('.') || Path::new(text).is_file() => {
            Err(format!("{why}, or read a file with --file"))
        }
        Err(why) => Err(why),
    };
    json::all(entries.iter().zip(1..).map(token))
}

/// Reads JSON in any layout, a table with a column of tokens, or a list. An error names the line.
pub(super) fn of_file(path: &Path, reason: &str) -> anyhow::Result<Vec<Token>> {
    let plays = read_reversals(path, reason).map_err(refused)?;
    Ok(plays.into_iter().map(|(place, play)| Token { play, place }).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Reads a file in which `<1>` and `<2>` stand for two tokens.
    fn read(text: &str) -> Result<Vec<(u8, u64)>, String> {
        let file = tempfile::NamedTempFile::new().expect("a file");
        std::fs::write(&file, text.replace("<1>", &"AQEB".repeat(20)).replace("<2>", &"AgIC".repeat(20)))
            .expect("writes");
        let tokens = of_file(file.path(), "fraud").map_err(|error| error.to_string())?;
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
            ("{\"tokens\": [\"<1>\",\n\"<2>\"], \"placement_ids\": [], \"reason\": \"fraud\"}", [1, 2]),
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
            ("token,listener\n<1>,anna\n,ben\n", "line 3, token: the value is missing"),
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
