//! Puts a configuration together: defaults, file, environment, flags.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    net::SocketAddr,
    path::Path,
};

use andante_formats::{text, value};
use clap::ValueEnum;
use serde_json::Value;
use toml::de::{DeTable, DeValue};

use super::{Config, ConfigError, LogFormat, Switch};

/// Prefix of environment variables, in lower case; after it, `__` separates a section from its field.
const PREFIX: &str = "andante_";
/// Variables of the command line, which are no configuration keys.
const OF_THE_COMMAND_LINE: [&str; 6] = ["addr", "config", "token", "token_file", "ca", "feature_level"];
/// Keys with several entries, separated by commas. In the file they may be lists.
const LISTS: [&str; 3] = ["join", "log_filter", "tls_names"];
/// Largest configuration file: all keys with long comments take a few KB.
const FILE_BYTES_MAX: u64 = 1 << 20;

/// A value given on the command line.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Flag {
    /// Key as in the file, e.g. `settings.tick_ms`.
    pub key: String,
    /// Value as typed.
    pub value: String,
    /// Name of the flag, for the explanation.
    pub flag: String,
}

/// A configuration and where its values come from. Not validated yet.
#[derive(Debug, Clone)]
pub struct Loaded {
    /// The configuration.
    pub config: Config,
    /// Source of each value that was set.
    pub(super) origins: BTreeMap<String, String>,
    /// What was ignored, as text for operators.
    pub warnings: Vec<String>,
}

impl Loaded {
    /// The keys that were set, even if to their defaults.
    pub fn set_keys(&self) -> BTreeSet<String> {
        self.origins.keys().cloned().collect()
    }

    /// Like [`Config::validate`], but the error also names the flag, variable or file that set the invalid value.
    ///
    /// # Errors
    /// The first problem.
    pub fn validate(&self) -> Result<(), ConfigError> {
        let mut checked = self.config.validate();
        if let Err(ConfigError::Invalid { field, reason }) = &mut checked
            && let Some(origin) = self.origins.get(field.as_str())
        {
            *reason = format!("{reason} (source: {origin})");
        }
        checked
    }
}

/// A value as somebody wrote it.
struct Given {
    text: String,
    /// Where it comes from.
    origin: String,
    /// The same for errors: with the line of a file.
    place: String,
}

impl Given {
    /// Without spaces and quotation marks around it: not every program takes those of an environment file away.
    fn new(text: &str, origin: String) -> Self {
        let text = text.trim();
        let quoted = ['"', '\''].into_iter().find_map(|quote| text.strip_prefix(quote)?.strip_suffix(quote));
        Self { text: quoted.unwrap_or(text).to_owned(), place: origin.clone(), origin }
    }
}

/// All keys, with their defaults.
type Known = BTreeMap<String, Value>;

/// Loads a configuration: flags win over environment variables, these over the file, and that over the defaults.
///
/// An unknown key in the file or in a flag is an error. An unknown variable is a warning: container platforms set
/// variables of their own for a service named `andante`.
///
/// # Errors
/// The file can't be read, a key is unknown, or a value does not have its type.
pub fn load(file: Option<&Path>, environment: HashMap<String, String>, flags: &[Flag]) -> Result<Loaded, ConfigError> {
    let known = keys_of(&Config::default());
    let mut warnings = Vec::new();
    let mut given = file.map_or_else(|| Ok(BTreeMap::new()), |path| of_file(path, &known))?;

    for (variable, text) in environment.iter().collect::<BTreeMap<_, _>>() {
        let name = variable.to_lowercase();
        let Some(name) = name.strip_prefix(PREFIX) else { continue };
        let key = name.replace("__", ".");
        let value = Given::new(text, format!("environment {variable}"));
        if value.text.is_empty() || OF_THE_COMMAND_LINE.contains(&name) {
            continue;
        }
        if known.contains_key(&key) {
            given.insert(key, value);
        } else {
            let meant = meant(&key, &known).map(|meant| format!("{PREFIX}{}", meant.replace('.', "__")).to_uppercase());
            let hint = meant.map_or_else(String::new, |meant| format!(". Did you mean {meant}?"));
            warnings.push(format!(
                "the environment variable {variable} was ignored because Andante has no such setting{hint}"
            ));
        }
    }

    for Flag { key, value, flag } in flags {
        let key = key.trim();
        if !known.contains_key(key) {
            return Err(unknown(key, flag, &known));
        }
        given.insert(key.to_owned(), Given::new(value, format!("flag {flag}")));
    }

    let home = environment.get("HOME").or_else(|| environment.get("USERPROFILE")).map(String::as_str);
    let mut config = Config::default();
    let mut fields = fields_of(&config);
    for (key, Given { text, place, .. }) in &given {
        let default = &known[key];
        let refused = |why: String| ConfigError::Unreadable(format!("{place}: {key}: {why}{}", example(key, default)));
        let value = typed(key, text, default, home).map_err(refused)?;
        match key.split_once('.') {
            Some((section, field)) => fields[section][field] = value,
            None => fields[key.as_str()] = value,
        }
        // The struct knows how large its numbers may be.
        config = serde_json::from_value(fields.clone()).map_err(|_| refused(format!("{text} is too large")))?;
    }
    let origins = given.into_iter().map(|(key, given)| (key, given.origin)).collect();
    Ok(Loaded { config, origins, warnings })
}

/// The values in a file.
fn of_file(path: &Path, known: &Known) -> Result<BTreeMap<String, Given>, ConfigError> {
    let text = text::read(path, FILE_BYTES_MAX)
        .map_err(|error| ConfigError::Unreadable(format!("configuration file: {error}")))?;
    let place = |at: usize| {
        let line = text.bytes().take(at).filter(|byte| *byte == b'\n').count() + 1;
        format!("configuration file {}, line {line}", path.display())
    };
    let document = DeTable::parse(&text).map_err(|error| {
        let place = place(error.span().map_or(0, |span| span.start));
        let why = error.message();
        ConfigError::Unreadable(format!("{place}: {why}. A valid line looks like grpc = \"127.0.0.1:7400\""))
    })?;
    let mut entries = Vec::new();
    for (name, value) in document.get_ref().iter() {
        let name = name.get_ref();
        if let DeValue::Table(section) = value.get_ref() {
            entries.extend(section.iter().map(|(field, value)| (format!("{name}.{}", field.get_ref()), value)));
        } else {
            entries.push((name.to_string(), value));
        }
    }
    let mut given = BTreeMap::new();
    for (key, value) in entries {
        let place = place(value.span().start);
        let Some(default) = known.get(&key) else { return Err(unknown(&key, &place, known)) };
        let Some(text) = plain(&key, value.get_ref()) else {
            let example = example(&key, default);
            return Err(ConfigError::Unreadable(format!(
                "{place}: {key}: takes a single value, not a list or a table{example}"
            )));
        };
        let origin = format!("file {}", path.display());
        given.insert(key, Given { text: text.trim().to_owned(), origin, place });
    }
    Ok(given)
}

/// A value of a file as text; `None`: it has parts, which only [`LISTS`] may have.
fn plain(key: &str, value: &DeValue<'_>) -> Option<String> {
    Some(match value {
        DeValue::String(text) => text.to_string(),
        DeValue::Integer(number) => match i128::from_str_radix(number.as_str(), number.radix()) {
            Ok(number) => number.to_string(),
            Err(_) => number.as_str().to_owned(),
        },
        // Here a point is always a decimal one.
        DeValue::Float(number) => match number.as_str().parse::<f64>() {
            Ok(number) => number.to_string(),
            Err(_) => number.as_str().to_owned(),
        },
        DeValue::Boolean(truth) => truth.to_string(),
        DeValue::Datetime(time) => time.to_string(),
        DeValue::Array(entries) if LISTS.contains(&key) => {
            entries.iter().map(|entry| plain("", entry.get_ref())).collect::<Option<Vec<_>>>()?.join(",")
        }
        DeValue::Array(_) | DeValue::Table(_) => return None,
    })
}

/// A value in the type of its field, or why it can't have it.
fn typed(key: &str, text: &str, default: &Value, home: Option<&str>) -> Result<Value, String> {
    match (key, default) {
        ("grpc" | "http" | "peer", _) => address(text).map(Value::from),
        ("tls" | "auth", _) => one_of::<Switch>(text).map(Value::from),
        ("log_format", _) => one_of::<LogFormat>(text).map(Value::from),
        // Errors never show it.
        ("join_token", _) => Ok(Value::from(text)),
        ("shards", _) => value::whole(text).map(Value::from),
        (_, Value::Bool(_)) => truth(text).map(Value::from),
        (_, Value::Number(number)) if number.is_f64() => value::decimal(text).map(Value::from),
        (_, Value::Number(_)) => value::whole(text).map(Value::from),
        _ => expanded(text, home).map(Value::from),
    }
}

/// An address to listen on. Of names only the one that means the same everywhere is known.
fn address(text: &str) -> Result<String, String> {
    let local = text.strip_prefix("localhost:").map(|port| format!("127.0.0.1:{port}"));
    let address = local.as_deref().unwrap_or(text).parse::<SocketAddr>();
    address.map(|address| address.to_string()).map_err(|_| {
        format!(
            "{text:?} is not an IP address with a port. Use the IP address 0.0.0.0 to listen on all addresses of \
                 this machine"
        )
    })
}

/// The name of one of the variants.
fn one_of<T: ValueEnum>(text: &str) -> Result<String, String> {
    let variants: Vec<_> = T::value_variants().iter().filter_map(T::to_possible_value).collect();
    match variants.iter().find(|variant| variant.matches(text, true)) {
        Some(found) => Ok(found.get_name().to_owned()),
        None => {
            let names: Vec<&str> = variants.iter().map(|variant| variant.get_name()).collect();
            Err(format!("{text:?} is not one of {}", names.join(", ")))
        }
    }
}

fn truth(text: &str) -> Result<bool, String> {
    match text.to_lowercase().as_str() {
        "true" | "on" | "yes" | "1" => Ok(true),
        "false" | "off" | "no" | "0" => Ok(false),
        _ => Err(format!("{text:?} is neither true nor false")),
    }
}

/// A text, with the home folder for `~`. What only a shell would expand is refused: it would name a folder `$HOME`.
fn expanded(text: &str, home: Option<&str>) -> Result<String, String> {
    match (text.strip_prefix('~'), home) {
        (Some(rest), Some(home)) if rest.is_empty() || rest.starts_with('/') => Ok(format!("{home}{rest}")),
        (Some(_), _) => {
            Err(format!("{text:?} refers to a home directory that the node cannot resolve. Write the full path"))
        }
        (None, _) if text.starts_with('$') => {
            Err(format!("{text:?} is a variable, and the node does not expand variables. Write its value"))
        }
        (None, _) => Ok(text.to_owned()),
    }
}

/// How a value may look, as the end of an error.
fn example(key: &str, default: &Value) -> String {
    match default {
        Value::Null if key == "shards" => ". Example: shards = 16".to_owned(),
        Value::Null => String::new(),
        default => format!(". Example: {key} = {default}"),
    }
}

/// All keys of a configuration with their values, sections joined by dots.
pub(super) fn keys_of(config: &Config) -> Known {
    let mut keys = BTreeMap::new();
    if let Value::Object(fields) = fields_of(config) {
        for (key, value) in fields {
            match value {
                Value::Object(section) => keys.extend(section.into_iter().map(|(f, v)| (format!("{key}.{f}"), v))),
                value => drop(keys.insert(key, value)),
            }
        }
    }
    keys
}

fn fields_of(config: &Config) -> Value {
    // The struct has only plain fields.
    serde_json::to_value(config).expect("a configuration can't be serialised")
}

fn unknown(key: &str, place: &str, known: &Known) -> ConfigError {
    let hint = match meant(key, known) {
        Some(meant) if key.contains('.') && !meant.contains('.') => {
            format!(". Put `{meant}` above the first [section]")
        }
        Some(meant) => format!(". Did you mean `{meant}`?"),
        None => format!(". The valid keys are {}", known.keys().map(String::as_str).collect::<Vec<_>>().join(", ")),
    };
    ConfigError::Unreadable(format!("{place}: unknown key `{key}`{hint}"))
}

/// The key that an unknown one stands for: spelt otherwise, or in another section.
fn meant<'a>(key: &str, known: &'a Known) -> Option<&'a str> {
    let spelt = |key: &str| key.to_lowercase().replace(['-', '.'], "_");
    let field = |key: &str| spelt(key.rsplit_once('.').map_or(key, |(_, field)| field));
    let is_meant = |candidate: &&str| spelt(candidate) == spelt(key) || field(candidate) == field(key);
    known.keys().map(String::as_str).find(is_meant)
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use super::*;

    fn flag(key: &str, value: &str) -> Flag {
        Flag { key: key.to_owned(), value: value.to_owned(), flag: format!("--{key}") }
    }

    fn environment(pairs: &[(&str, &str)]) -> HashMap<String, String> {
        pairs.iter().map(|(k, v)| ((*k).to_owned(), (*v).to_owned())).collect()
    }

    fn file(text: impl AsRef<[u8]>) -> tempfile::NamedTempFile {
        let mut file = tempfile::NamedTempFile::new().unwrap();
        file.write_all(text.as_ref()).unwrap();
        file
    }

    #[test]
    fn without_anything_the_defaults_hold() {
        let loaded = load(None, HashMap::new(), &[]).unwrap();
        assert_eq!(loaded.config, Config::default());
        assert!(loaded.origins.is_empty());
    }

    #[test]
    fn every_default_is_a_value_of_its_key() {
        for (key, default) in keys_of(&Config::default()).into_iter().filter(|(_, default)| !default.is_null()) {
            let text = default.as_str().map_or_else(|| default.to_string(), str::to_owned);
            assert_eq!(typed(&key, &text, &default, None), Ok(default), "{key}");
        }
    }

    #[test]
    fn flags_win_over_the_environment_and_that_over_the_file() {
        let file =
            file("drain_ms = 1\nshards = 4\nmax_connections = 7\n[settings]\ntick_ms = 50\npromoted_share = 0.5\n");
        let environment = environment(&[("ANDANTE_DRAIN_MS", "2"), ("ANDANTE_SETTINGS__TICK_MS", "200")]);
        let loaded = load(Some(file.path()), environment, &[flag("drain_ms", "3")]).unwrap();
        assert_eq!(loaded.config.drain_ms, 3);
        assert_eq!(loaded.config.settings.tick_ms, 200);
        assert_eq!(loaded.config.settings.promoted_share, 0.5);
        assert_eq!(loaded.config.shards, Some(4));
        assert_eq!(loaded.config.max_connections, 7);
        assert_eq!(loaded.origins["drain_ms"], "flag --drain_ms");
        assert_eq!(loaded.origins["settings.tick_ms"], "environment ANDANTE_SETTINGS__TICK_MS");
        assert_eq!(loaded.origins["shards"], format!("file {}", file.path().display()));
        let set = ["drain_ms", "max_connections", "settings.promoted_share", "settings.tick_ms", "shards"];
        assert!(loaded.set_keys().iter().eq(&set), "{:?}", loaded.set_keys());
    }

    #[test]
    fn every_type_can_come_from_the_environment() {
        let loaded = load(
            None,
            environment(&[
                ("ANDANTE_GRPC", "127.0.0.1:9"),
                ("ANDANTE_DATA_DIR", "123"),
                ("ANDANTE_INSECURE", "true"),
                ("ANDANTE_SHARDS", "3"),
                ("ANDANTE_LOG_FORMAT", "json"),
                // As some programs pass it from an environment file.
                ("ANDANTE_OTLP_ENDPOINT", "\"http://h:1\""),
                ("ANDANTE_SETTINGS__PROMOTED_SHARE", "0.25"),
                ("ANDANTE_ZONE", ""),
            ]),
            &[],
        )
        .unwrap();
        assert_eq!(loaded.config.grpc.port(), 9);
        assert_eq!(loaded.config.data_dir, Path::new("123"));
        assert!(loaded.config.insecure);
        assert_eq!(loaded.config.shards, Some(3));
        assert_eq!(loaded.config.log_format, LogFormat::Json);
        assert_eq!(loaded.config.otlp_endpoint.as_deref(), Some("http://h:1"));
        assert_eq!(loaded.config.settings.promoted_share, 0.25);
        assert_eq!(loaded.config.zone, None);
    }

    const PLAIN: &str = "grpc = \"127.0.0.1:9000\"\ntls = \"on\"\ninsecure = true\ndrain_ms = 5000\n\
                         join = \"a:1,b:2\"\nshards = 4\n[settings]\ntick_ms = 50\npromoted_share = 0.5\n";

    fn utf16(text: &str, bytes: fn(u16) -> [u8; 2]) -> Vec<u8> {
        std::iter::once(0xfeff).chain(text.encode_utf16()).flat_map(bytes).collect()
    }

    #[test]
    fn a_file_means_the_same_however_it_is_written() {
        let plain = load(Some(file(PLAIN).path()), HashMap::new(), &[]).unwrap().config;
        assert_eq!((plain.drain_ms, plain.settings.tick_ms, plain.join_addresses().len()), (5_000, 50, 2));
        let with = |from: &str, to: &str| {
            assert!(PLAIN.contains(from), "{from}");
            PLAIN.replace(from, to).into_bytes()
        };
        let section = "[settings]\ntick_ms = 50\npromoted_share = 0.5\n";
        for (name, written) in [
            ("byte-order mark", format!("\u{feff}{PLAIN}").into_bytes()),
            ("UTF-16, little-endian", utf16(PLAIN, u16::to_le_bytes)),
            ("UTF-16, big-endian", utf16(PLAIN, u16::to_be_bytes)),
            ("line ends of Windows", with("\n", "\r\n")),
            ("no line end at the end", PLAIN.trim_end().as_bytes().to_vec()),
            ("spaces and tabs", with(" = ", "\t=   ")),
            ("empty lines", with("\n", "\n\n")),
            ("comments", with("\n", " # so\n")),
            ("single quotes", with("\"", "'")),
            ("numbers in quotes", with("5000", "\"5000\"")),
            ("separated digits", with("5000", "5_000")),
            ("an exponent", with("5000", "5e3")),
            ("needless decimals", with("5000", "5000.0")),
            ("many needless decimals", with("= 50\n", "= 50.000\n")),
            ("another base", with("5000", "0x1388")),
            ("a decimal comma", with("0.5", "\"0,5\"")),
            ("a switch in capitals", with("\"on\"", "\"ON\"")),
            ("true for a switch", with("\"on\"", "true")),
            ("yes for a switch", with("\"on\"", "\"Yes\"")),
            ("yes for true", with("= true", "= \"yes\"")),
            ("1 for true", with("= true", "= 1")),
            ("this machine by name", with("127.0.0.1", "localhost")),
            ("spaces in quotes", with("\"127.0.0.1:9000\"", "\" 127.0.0.1:9000 \"")),
            ("a list", with("\"a:1,b:2\"", "[\"a:1\", \"b:2\"]")),
            ("a list over lines", with("\"a:1,b:2\"", "[\n  \"a:1\",\n  \"b:2\",\n]")),
            ("spaces in a list", with("a:1,b:2", "a:1 , b:2")),
            ("semicolons in a list", with("a:1,b:2", "a:1; b:2")),
            ("dotted keys", with(section, "settings.tick_ms = 50\nsettings.promoted_share = 0.5\n")),
            ("an inline section", with(section, "settings = { tick_ms = 50, promoted_share = 0.5 }\n")),
            ("a section in quotes", with("[settings]", "[\"settings\"]")),
        ] {
            let config = load(Some(file(written).path()), HashMap::new(), &[]).map(|loaded| loaded.config);
            let config = config.unwrap_or_else(|error| panic!("{name}: {error}"));
            assert_eq!(config.join_addresses(), plain.join_addresses(), "{name}");
            assert_eq!(Config { join: plain.join.clone(), ..config }, plain, "{name}");
        }
    }

    #[test]
    fn what_can_not_be_meant_is_refused_with_its_line_and_an_example() {
        for (line, parts) in [
            ("grpc = 0.0.0.0:7400", ["A valid line looks like", "grpc = \"127.0.0.1:7400\""]),
            ("grpc: \"0.0.0.0:7400\"", ["A valid line looks like", "grpc = \"127.0.0.1:7400\""]),
            ("grpc = \"node-1:7400\"", ["grpc: \"node-1:7400\"", "Example: grpc = \"127.0.0.1:7400\""]),
            ("grpc = \":7400\"", ["grpc: \":7400\"", "0.0.0.0 to listen on all"]),
            ("grpc = 7400", ["grpc: \"7400\"", "Example: grpc = \"127.0.0.1:7400\""]),
            ("http = \"http://127.0.0.1:7401\"", ["http: ", "Example: http = \"127.0.0.1:7401\""]),
            ("grpc = [\"127.0.0.1:7400\"]", ["grpc: takes a single value", "Example: grpc = "]),
            ("tls = \"required\"", ["tls: \"required\" is not one of auto, on, off", "Example: tls = \"auto\""]),
            ("log_format = \"xml\"", ["log_format: \"xml\" is not one of text, json", "Example: "]),
            ("insecure = \"maybe\"", ["insecure: \"maybe\" is neither true nor false", "insecure = false"]),
            ("drain_ms = \"10s\"", ["drain_ms: ", "Example: drain_ms = 10000"]),
            ("drain_ms = -1", ["drain_ms: ", "Example: drain_ms = 10000"]),
            ("drain_ms = true", ["drain_ms: ", "Example: drain_ms = 10000"]),
            ("max_connections = 5000000000", ["max_connections: 5000000000 is too large", "max_connections = 16384"]),
            ("shards = \"many\"", ["shards: ", "Example: shards = 16"]),
            ("settings.tick_ms = 50.5", ["settings.tick_ms: ", "Example: settings.tick_ms = 100"]),
            ("settings.promoted_share = \"half\"", ["settings.promoted_share: ", "settings.promoted_share = 1.0"]),
            ("data_dir = \"$HOME/andante\"", ["data_dir: \"$HOME/andante\" is a variable", "Write its value"]),
            ("data_dir = \"~somebody/andante\"", ["data_dir: ", "Write the full path"]),
            ("grcp = \"127.0.0.1:1\"", ["unknown key `grcp`.", "settings.tick_ms"]),
            ("max-connections = 3", ["unknown key `max-connections`", "Did you mean `max_connections`"]),
            ("tick_ms = 50", ["unknown key `tick_ms`", "Did you mean `settings.tick_ms`"]),
            ("[settings]\ngrpc = \"127.0.0.1:1\"", ["3: unknown key", "Put `grpc` above the first [section]"]),
            ("[grpc]\nport = 7400", ["3: unknown key `grpc.port`", "The valid keys are"]),
            ("zone = \"a\"\nzone = \"b\"", ["3: duplicate key", "A valid line looks like"]),
        ] {
            let file = file(format!("# ours\n{line}\n"));
            let error = load(Some(file.path()), environment(&[("HOME", "/home/me")]), &[]).unwrap_err().to_string();
            let place = format!("configuration file {}, line ", file.path().display());
            let why = error.strip_prefix(&place).unwrap_or_else(|| panic!("{line}: {error}"));
            assert!(parts.iter().all(|part| why.contains(part)), "{line}: {error}");
            assert!(!["u64", "u32", "variant", "enum", "struct"].iter().any(|word| why.contains(word)), "{error}");
        }
    }

    #[test]
    fn the_home_folder_is_known_or_the_path_is_refused() {
        let flags = [flag("data_dir", "~/andante")];
        let loaded = load(None, environment(&[("HOME", "/home/me")]), &flags).unwrap();
        assert_eq!(loaded.config.data_dir, Path::new("/home/me/andante"));
        let error = load(None, HashMap::new(), &flags).unwrap_err().to_string();
        assert!(error.contains("data_dir") && error.contains("Write the full path"), "{error}");
    }

    #[test]
    fn an_unknown_variable_is_ignored_with_a_warning() {
        let variables =
            environment(&[("ANDANTE_SERVICE_HOST", "10.0.0.1"), ("ANDANTE_ADDR", "http://x"), ("HOME", "/")]);
        let loaded = load(None, variables, &[]).unwrap();
        assert_eq!(
            loaded.warnings,
            ["the environment variable ANDANTE_SERVICE_HOST was ignored because Andante has no such setting"]
        );
        let loaded = load(None, environment(&[("ANDANTE_SETTINGS_TICK_MS", "50")]), &[]).unwrap();
        assert!(loaded.warnings[0].ends_with("Did you mean ANDANTE_SETTINGS__TICK_MS?"), "{:?}", loaded.warnings);
    }

    #[test]
    fn an_unreadable_value_names_its_key_and_where_it_comes_from() {
        let error = load(None, environment(&[("ANDANTE_SHARDS", "many")]), &[]).unwrap_err().to_string();
        assert!(error.starts_with("environment ANDANTE_SHARDS: shards: "), "{error}");
        let error = load(None, HashMap::new(), &[flag("grpc", "localhost")]).unwrap_err().to_string();
        assert!(error.starts_with("flag --grpc: grpc: "), "{error}");
    }

    #[test]
    fn an_invalid_value_names_where_it_comes_from() {
        let error = |variables: &[(&str, &str)], flags: &[Flag]| {
            load(None, environment(variables), flags).unwrap().validate().unwrap_err().to_string()
        };
        let zero = "shards: must be from 1 to 256, but is 0";
        assert_eq!(error(&[], &[flag("shards", "0")]), format!("{zero} (source: flag --shards)"));
        assert_eq!(error(&[("ANDANTE_SHARDS", "0")], &[]), format!("{zero} (source: environment ANDANTE_SHARDS)"));
        assert_eq!(error(&[], &[flag("tls_cert", "c.pem")]), "tls_key: must be set together with tls_cert");
    }

    #[test]
    fn a_missing_file_is_named() {
        let error = load(Some(Path::new("/nowhere.toml")), HashMap::new(), &[]).unwrap_err().to_string();
        assert!(error.contains("/nowhere.toml"), "{error}");
    }
}
