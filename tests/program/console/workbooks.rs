//! The child process that reads workbooks, for the console and for the command line.

use std::{
    fs,
    io::{Cursor, Write as _},
    net::TcpStream,
    process::Command,
    time::{Duration, Instant},
};

use andante_api::json::token_to_text;
use andante_testkit::cluster::{Cluster, Setup, until};
use zip::{ZipWriter, write::SimpleFileOptions};

use super::{
    ANDANTE,
    http::{Reply, Visitor},
};

const UPLOAD: &str = "/campaigns/upload?format=json";
const FORM_TYPE: &str = "multipart/form-data; boundary=edge";
/// The node kills any child after this time.
const CHILD_DEADLINE: Duration = Duration::from_secs(90);

/// A workbook whose sheets all have the same rows. `strings` is its list of shared strings.
fn workbook(sheets: usize, strings: &str, rows: &str) -> Vec<u8> {
    workbook_with_path(sheets, strings, rows, "worksheets/1.xml")
}

fn workbook_with_path(sheets: usize, strings: &str, rows: &str, sheet_path: &str) -> Vec<u8> {
    let link = |kind: &str, to: &str| {
        format!(r#"<Relationships><Relationship Id="a" Type="x/relationships/{kind}" Target="{to}"/></Relationships>"#)
    };
    let sheets: String = (1..=sheets).map(|at| format!(r#"<sheet name="s{at}" sheetId="{at}" r:id="a"/>"#)).collect();
    let mut archive = ZipWriter::new(Cursor::new(Vec::new()));
    for (name, content) in [
        ("_rels/.rels", link("officeDocument", "xl/workbook.xml")),
        ("xl/_rels/workbook.xml.rels", link("worksheet", sheet_path)),
        ("xl/workbook.xml", format!("<workbook><sheets>{sheets}</sheets></workbook>")),
        ("xl/sharedStrings.xml", strings.to_owned()),
        ("xl/worksheets/1.xml", format!("<worksheet><sheetData>{rows}</sheetData></worksheet>")),
    ] {
        archive.start_file(name, SimpleFileOptions::default()).expect("a part begins");
        archive.write_all(content.as_bytes()).expect("it is written");
    }
    archive.finish().expect("it ends").into_inner()
}

/// A plan with one campaign. It states that it has so many shared strings, but has none.
fn plan(stated_strings: u64) -> Vec<u8> {
    let cell = |text| format!(r#"<c t="str"><v>{text}</v></c>"#);
    let rows = ["name owner tracks end budget price", "ep north t1 +2d 50.00 0.02"]
        .map(|row| format!("<row>{}</row>", row.split(' ').map(cell).collect::<String>()));
    workbook(1, &format!(r#"<sst uniqueCount="{stated_strings}"></sst>"#), &rows.concat())
}

/// The form that follows a dry run, which has the file as text.
fn form(file: &[u8]) -> String {
    format!("--edge\r\ncontent-disposition: form-data; name=\"carried\"\r\n\r\n{}\r\n--edge--\r\n", token_to_text(file))
}

fn upload(cluster: &Cluster, file: &[u8]) -> Reply {
    Visitor::plain(cluster.members[0].grpc).with("content-type", FORM_TYPE).send("POST", UPLOAD, &form(file))
}

#[track_caller]
fn assert_is_read(reply: &Reply) {
    assert!(reply.status == 200 && reply.body.contains("\"created\": 1"), "{reply:?}");
}

#[test]
fn a_workbook_that_exceeds_a_limit_is_refused_and_the_node_reads_the_next_one() {
    let cluster = Cluster::start(Setup::new(ANDANTE, 1, 1));
    let long_string = format!("<sst><si><t>{}</t></si></sst>", "x".repeat(100_000));
    let repeated = workbook(1, &long_string, &r#"<row><c t="s"><v>0</v></c></row>"#.repeat(100));
    let far_cell = r#"<row r="20001"><c r="IV20001"><v>1</v></c></row>"#;
    let sparse = workbook(1, "<sst></sst>", &("<row><c><v>1</v></c></row>".repeat(20_000) + far_cell));
    for (file, expected) in [
        // The reader copies the long path for each sheet, which takes 400 MB. The limit must hold although the allocator
        // usually reserves more than that at its start.
        (workbook_with_path(4_000, "<sst></sst>", "", &"x".repeat(100_000)), "more than 256 MiB of memory"),
        (workbook(1, "<sst><si>", "<row>"), "not a readable .xlsx workbook"),
        (repeated, "larger than 4194304 bytes"),
        (sparse, "larger than 4194304 bytes"),
    ] {
        let reply = upload(&cluster, &file);
        assert!(reply.status == 400 && reply.body.contains(expected), "{expected}: {reply:?}");
    }
    assert_is_read(&upload(&cluster, &plan(u64::MAX)));

    let path = cluster.dir().join("plan.xlsx");
    let import = |file: Vec<u8>| {
        fs::write(&path, file).expect("the folder can be written");
        let output = cluster.try_command(0, &["campaign", "import", path.to_str().expect("text")]);
        (output.status.code(), String::from_utf8([output.stdout, output.stderr].concat()).expect("text"))
    };
    let (code, said) = import(plan(1 << 45));
    assert!(code == Some(0) && said.starts_with("1 created"), "{code:?}: {said}");
}

#[test]
fn a_node_reads_workbooks_after_an_upgrade_has_replaced_its_program() {
    let folder = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("a folder");
    let program = folder.path().join("andante");
    fs::hard_link(ANDANTE, &program).or_else(|_| fs::copy(ANDANTE, &program).map(drop)).expect("a second name");
    let cluster = Cluster::start(Setup::new(&program, 1, 1));
    fs::remove_file(&program).and_then(|()| fs::write(&program, "another version")).expect("it is replaced");
    assert_is_read(&upload(&cluster, &plan(0)));
}

/// The id of a process's parent, or `None` if the process has ended.
fn parent_of(pid: &str) -> Option<u32> {
    let status = fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
    let field = |name: &str| status.lines().find_map(|line| Some(line.strip_prefix(name)?.trim()));
    field("PPid:")?.parse().ok().filter(|_| field("State:").is_some_and(|state| !state.starts_with('Z')))
}

/// Uploads a workbook that takes far too long to read. Returns the open connection, and the id of the child once it
/// has read its input. The child is stopped, so that its limit on CPU time cannot be what ends it.
fn stalled_upload(cluster: &Cluster) -> (TcpStream, String) {
    let form = form(&workbook(10_000, "<sst></sst>", &"<row><c/></row>".repeat(20_000)));
    let address = cluster.members[0].grpc;
    let bytes = form.len();
    let head = format!("host: {address}\r\ncontent-type: {FORM_TYPE}\r\ncontent-length: {bytes}");
    let mut connection = TcpStream::connect(address).expect("the node listens");
    write!(connection, "POST {UPLOAD} HTTP/1.1\r\n{head}\r\n\r\n{form}").expect("the request is sent");
    let child = until("the child to read", || {
        let mut pids = fs::read_dir("/proc").ok()?.filter_map(|entry| entry.ok()?.file_name().into_string().ok());
        let pid = pids.find(|pid| parent_of(pid) == cluster.members[0].pid())?;
        // The fourteenth field is the CPU time in hundredths of a second. The child needs far less to start.
        let cpu_time: u64 = fs::read_to_string(format!("/proc/{pid}/stat")).ok()?.split(' ').nth(13)?.parse().ok()?;
        (cpu_time > 20).then_some(pid)
    });
    assert!(Command::new("sh").args(["-c", "kill -s STOP $0", &child]).status().expect("a shell").success());
    (connection, child)
}

#[test]
fn the_child_has_limits_and_ends_with_its_request_and_with_its_node() {
    let mut cluster = Cluster::start(Setup::new(ANDANTE, 1, 1));
    let begun = Instant::now();
    let (connection, child) = stalled_upload(&cluster);
    let limits = fs::read_to_string(format!("/proc/{child}/limits")).expect("the child exists");
    let limits = limits.split_whitespace().collect::<Vec<_>>().join(" ");
    for limit in ["cpu time 30 31 ", "data size 268435456 268435456 ", "core file size 0 0 "] {
        assert!(limits.contains(limit), "{limit}: {limits}");
    }
    assert_is_read(&upload(&cluster, &plan(0)));
    drop(connection);
    until("the child to end with its request", || parent_of(&child).is_none().then_some(()));
    assert!(begun.elapsed() < CHILD_DEADLINE, "only its deadline has ended the child");

    let (_connection, child) = stalled_upload(&cluster);
    cluster.kill(0);
    until("the child to end with its node", || parent_of(&child).is_none().then_some(()));
}
