//! Refuses a length of time without a unit, where a mistake would go unnoticed.
//!
//! A plain number means milliseconds, but somebody who types `--min-stream 30` probably means seconds.

use std::ffi::OsString;

/// Options whose range would not catch a number that was meant as seconds.
const OPTIONS: [&str; 3] = ["--min-stream", "--length", "--timeout"];

/// The message for the first of these options that has a number without a unit.
pub(crate) fn missing(args: &[OsString]) -> Option<String> {
    let words: Vec<&str> =
        args.iter().map(|arg| arg.to_str().unwrap_or_default()).take_while(|word| *word != "--").collect();
    words.iter().enumerate().find_map(|(at, word)| {
        let (option, value) = word.split_once('=').or_else(|| Some((*word, *words.get(at + 1)?)))?;
        let number = andante_formats::value::whole(value).ok().filter(|number| *number > 0)?;
        OPTIONS.contains(&option).then(|| format!("{option} {value} has no unit. Write {number}s or {number}ms"))
    })
}

#[cfg(test)]
mod tests {
    use clap::{Arg, Command};

    #[test]
    fn a_number_without_a_unit_is_refused() {
        for (line, is_valid) in [
            ("campaign create c --min-stream 30", false),
            ("campaign create c --min-stream=30", false),
            ("campaign create c --min-stream 30s", true),
            ("outcome t --kind stream --length 187", false),
            ("outcome t --kind stream --length 187000ms", true),
            ("outcome t --kind skip --length 0", true),
            ("cluster status --timeout 5", false),
            ("bench --timeout 1s", true),
        ] {
            let error = crate::parse(format!("andante {line}").split(' ').map(Into::into)).err();
            assert_eq!(error.is_none(), is_valid, "{line}: {error:?}");
            assert!(error.is_none_or(|error| error.to_string().contains("has no unit. Write ")), "{line}");
        }
    }

    #[test]
    fn no_option_that_takes_a_unit_has_one_in_its_name() {
        fn check(command: &Command) {
            for arg in command.get_arguments().filter(|arg| arg.get_long().is_some_and(|long| long.ends_with("-ms"))) {
                let alone = Command::new("alone").arg(Arg::new("value").value_parser(arg.get_value_parser().clone()));
                assert!(alone.try_get_matches_from(["alone", "30s"]).is_err(), "{:?} takes 30s", arg.get_long());
            }
            command.get_subcommands().for_each(check);
        }
        check(&crate::command(""));
    }
}
