//! Generates the API reference, `src/docs/reference/api.md`, from the `.proto` files, the table of roles and the error reasons.
//! Only the introduction above the table of contents is written by hand.
//!
//! To write the page again: `ANDANTE_GENERATE=1 cargo test --test program api_reference`

use std::{collections::BTreeMap, fs, path::Path};

use andante_api::{reason, v1};
use andante_base::{metrics::code_name, rpc::Method};
use prost::Message as _;
use prost_types::{
    DescriptorProto, FieldDescriptorProto, FileDescriptorProto, FileDescriptorSet, MethodDescriptorProto,
    field_descriptor_proto::Label,
};

/// The generated part begins with this heading.
const CONTENTS: &str = "## Contents";

/// The chapters in reading order, each with its `.proto` file.
const CHAPTERS: [(&str, &str); 16] = [
    ("Slates and scores", "score"),
    ("Outcomes", "outcome"),
    ("Campaigns", "campaign"),
    ("Opt-ins", "opt_in"),
    ("Forecasts", "forecast"),
    ("The track register", "track"),
    ("Owners", "owner"),
    ("Reports", "report"),
    ("Lift", "lift"),
    ("The feed and the decision log", "feed"),
    ("Node information", "server"),
    ("Cluster status and settings", "cluster"),
    ("Cluster operations", "operation"),
    ("Recent activity and diagnostics", "activity"),
    ("Access control", "access"),
    ("Backup and restore", "backup"),
];

// Field numbers in `descriptor.proto`. A comment is stored under the path of numbers and positions that leads to its
// item.
const MESSAGE: i32 = 4;
const ENUM: i32 = 5;
const SERVICE: i32 = 6;
/// A field of a message, a value of an enum, or an RPC of a service.
const MEMBER: i32 = 2;
const ONEOF: i32 = 8;

const COLUMNS: usize = 120;

/// The files of `andante.v1`, in the order of the chapters.
fn files() -> Vec<FileDescriptorProto> {
    let mut files = FileDescriptorSet::decode(v1::FILE_DESCRIPTOR_SET).expect("decodes").file;
    files.retain(|file| file.package() == "andante.v1");
    files.sort_by_key(|file| {
        let chapter = CHAPTERS.iter().position(|(_, name)| file.name() == format!("andante/v1/{name}.proto"));
        chapter.unwrap_or_else(|| panic!("{} needs a chapter", file.name()))
    });
    files
}

/// The paragraphs of an item's comment. Every item must have one.
fn comment(file: &FileDescriptorProto, path: &[i32]) -> Vec<String> {
    let mut locations = file.source_code_info.iter().flat_map(|info| &info.location);
    let location = locations.find(|location| location.path == path).expect("every item has a location");
    let text = location.leading_comments();
    assert!(!text.trim().is_empty(), "{}, line {} needs a comment", file.name(), location.span[0] + 1);
    text.split("\n\n").map(one_line).collect()
}

fn one_line(text: &str) -> String {
    text.split_whitespace().collect::<Vec<_>>().join(" ")
}

fn wrapped(paragraph: &str) -> String {
    let mut lines: Vec<String> = Vec::new();
    for word in paragraph.split(' ') {
        match lines.last_mut() {
            Some(line) if line.len() + 1 + word.len() <= COLUMNS => *line += &format!(" {word}"),
            _ => lines.push(word.to_owned()),
        }
    }
    lines.join("\n")
}

fn link(heading: &str) -> String {
    format!("[{heading}](#{})", heading.to_lowercase().replace(' ', "-"))
}

fn table<const N: usize>(header: [&str; N], rows: impl IntoIterator<Item = [String; N]>) -> String {
    let rows = rows.into_iter().map(|row| format!("\n| {} |", row.map(|cell| cell.replace('|', "\\|")).join(" | ")));
    format!("| {} |\n|{}{}", header.join(" | "), "---|".repeat(N), rows.collect::<String>())
}

/// A link to a type of `andante.v1`, or the name of another type.
fn named_type(name: &str) -> String {
    name.strip_prefix(".andante.v1.").map_or_else(|| format!("`{}`", name.trim_start_matches('.')), link)
}

fn field_type(message: &DescriptorProto, field: &FieldDescriptorProto) -> String {
    let scalar = |field: &FieldDescriptorProto| field.r#type().as_str_name().trim_start_matches("TYPE_").to_lowercase();
    if let Some(entry) = message.nested_type.iter().find(|nested| field.type_name().ends_with(nested.name())) {
        assert!(entry.options.as_ref().is_some_and(|options| options.map_entry()), "nested types need a section");
        return format!("map from {} to {}", scalar(&entry.field[0]), scalar(&entry.field[1]));
    }
    let name = if field.type_name().is_empty() { scalar(field) } else { named_type(field.type_name()) };
    match field.label() {
        Label::Repeated => format!("repeated {name}"),
        _ if field.proto3_optional() => format!("optional {name}"),
        _ => name,
    }
}

/// The last paragraph of an RPC's comment says whether the call is safe to repeat.
fn is_safe_to_repeat(rpc: &MethodDescriptorProto, comment: &[String]) -> bool {
    let last = comment.last().expect("a comment has a paragraph");
    let is_safe = last.starts_with("Safe to repeat");
    assert!(is_safe || last.starts_with("Not safe to repeat"), "{} must say whether it is safe to repeat", rpc.name());
    is_safe
}

fn signature(rpc: &MethodDescriptorProto) -> String {
    let method = Method::ALL.iter().find(|method| method.name() == rpc.name()).expect("the node has every RPC");
    let role = method.role().map_or_else(|| "any".to_owned(), |role| format!("`{role}`"));
    let side =
        |is_stream: bool, name: &str| format!("{}{}", if is_stream { "stream of " } else { "" }, named_type(name));
    let request = side(rpc.client_streaming(), rpc.input_type());
    let response = side(rpc.server_streaming(), rpc.output_type());
    table(["request", "response", "required role"], [[request, response, role]])
}

/// The blocks of Markdown for one file.
fn chapter(file: &FileDescriptorProto) -> Vec<String> {
    let mut blocks = Vec::new();
    let prose = |path: &[i32]| comment(file, path).into_iter().map(|paragraph| wrapped(&paragraph));
    let cell = |path: &[i32]| comment(file, path).join(" ");
    for (at, service) in (0..).zip(&file.service) {
        blocks.push(format!("### {}", service.name()));
        blocks.extend(prose(&[SERVICE, at]));
        for (member, rpc) in (0..).zip(&service.method) {
            blocks.extend([format!("#### {}", rpc.name()), signature(rpc)]);
            blocks.extend(prose(&[SERVICE, at, MEMBER, member]));
        }
    }
    for (at, message) in (0..).zip(&file.message_type) {
        blocks.push(format!("### {}", message.name()));
        blocks.extend(prose(&[MESSAGE, at]));
        // The compiler adds a oneof, whose name starts with an underscore, for each optional field.
        for (oneof, _) in (0..).zip(&message.oneof_decl).filter(|(_, oneof)| !oneof.name().starts_with('_')) {
            blocks.extend(prose(&[MESSAGE, at, ONEOF, oneof]));
        }
        let rows = (0..).zip(&message.field).map(|(member, field)| {
            [format!("`{}`", field.name()), field_type(message, field), cell(&[MESSAGE, at, MEMBER, member])]
        });
        let has_fields = !message.field.is_empty();
        blocks.push(if has_fields {
            table(["field", "type", "meaning"], rows)
        } else {
            "It has no fields.".to_owned()
        });
    }
    for (at, of) in (0..).zip(&file.enum_type) {
        blocks.push(format!("### {}", of.name()));
        blocks.extend(prose(&[ENUM, at]));
        let rows = (0..).zip(&of.value).map(|(member, value)| {
            [format!("`{}`", value.name()), value.number().to_string(), cell(&[ENUM, at, MEMBER, member])]
        });
        blocks.push(table(["value", "number", "meaning"], rows));
    }
    blocks
}

fn generated() -> String {
    let mut contents = Vec::new();
    let mut blocks = Vec::new();
    for ((title, _), file) in CHAPTERS.iter().zip(files()) {
        contents.push(format!("- {}", link(title)));
        let rpcs = file.service.iter().flat_map(|service| &service.method);
        contents.extend(rpcs.map(|rpc| format!("  - {}", link(rpc.name()))));
        blocks.push(format!("## {title}"));
        blocks.extend(chapter(&file));
    }
    contents.push(format!("- {}", link("Error reasons")));
    let reasons = reason::ALL.iter().map(|reason| {
        let codes: Vec<&str> = reason.codes.iter().map(|code| code_name(*code)).collect();
        [format!("`{}`", reason.name), codes.join(" or "), one_line(reason.advice)]
    });
    blocks.extend(["## Error reasons".to_owned(), table(["reason", "gRPC code", "meaning and what to do"], reasons)]);
    format!("{CONTENTS}\n\n{}\n\n{}\n", contents.join("\n"), blocks.join("\n\n"))
}

#[test]
fn the_page_is_current() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("src/docs/reference/api.md");
    let page = fs::read_to_string(&path).expect("the page exists");
    let (introduction, _) = page.split_once(CONTENTS).expect("the page has a table of contents");
    let current = format!("{introduction}{}", generated());
    if std::env::var_os("ANDANTE_GENERATE").is_some() {
        fs::write(&path, current).expect("writes");
    } else {
        assert!(page == current, "{} is out of date; see the top of this file", path.display());
    }
}

#[test]
fn clients_retry_exactly_the_calls_that_are_described_as_safe_to_repeat() {
    let config: serde_json::Value =
        serde_json::from_str(include_str!("../../src/client/service-config.json")).expect("is JSON");
    let mut retries = BTreeMap::new();
    for rule in config["methodConfig"].as_array().expect("a list") {
        for name in rule["name"].as_array().expect("a list") {
            let service = name["service"].as_str().expect("a service").trim_start_matches("andante.v1.");
            retries.insert(name["method"].as_str().unwrap_or(service), rule["retryPolicy"].is_object());
        }
    }
    for file in files() {
        for (at, service) in (0..).zip(&file.service) {
            for (member, rpc) in (0..).zip(&service.method) {
                let is_retried = *retries.get(rpc.name()).unwrap_or(&retries[service.name()]);
                let is_safe = is_safe_to_repeat(rpc, &comment(&file, &[SERVICE, at, MEMBER, member]));
                assert_eq!(is_retried, is_safe, "{}", rpc.name());
            }
        }
    }
}
