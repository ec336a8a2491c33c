//! Scheduled backups in S3-compatible storage. The program `moto` plays the storage service.

use std::{
    fmt::Write as _,
    fs::{self, File},
    io::{Read as _, Write as _},
    net::{SocketAddr, TcpStream},
    path::{Path, PathBuf},
    process::Command,
};

use andante_testkit::{
    cluster::{Cluster, Setup, until},
    skip::or_skip,
};
use serde_json::json;

use crate::{
    clients::python_environment,
    common::{
        ANDANTE, Killed, SECRET, andante,
        backups::{kept, listed, names, path, results, run},
        repository,
    },
};

/// This many campaigns make a shard's file larger than one upload part. Each has 500 tracks with ids of 64 bytes.
const LARGE_CAMPAIGNS: usize = 280;
const PART_BYTES: u64 = 8 << 20;

/// A server with storage, on this machine only.
pub(crate) struct Storage {
    pub(crate) address: SocketAddr,
    log: PathBuf,
    _server: Killed,
}

impl Storage {
    /// With a bucket called `music`.
    pub(crate) fn start(program: &Path, dir: &Path) -> Self {
        let log = dir.join("storage.log");
        let file = File::create(&log).expect("creates");
        let mut server = Command::new(program);
        server.args(["-H", "127.0.0.1", "-p", "0"]).stdout(file.try_clone().expect("a second handle")).stderr(file);
        let server = Killed(server.spawn().expect("starts"));
        let address = until("the storage", || {
            let text = fs::read_to_string(&log).ok()?;
            let (address, _) = text.split_once("Running on http://")?.1.split_once('\n')?;
            address.trim().parse().ok()
        });
        let storage = Self { address, log, _server: server };
        storage.request("PUT", "/music");
        storage
    }

    /// Stores an object without Andante.
    pub(crate) fn put(&self, path: &str, content: &str) {
        self.send("PUT", path, content);
    }

    fn request(&self, method: &str, path: &str) {
        self.send(method, path, "");
    }

    /// Sends a request without Andante. The server requires credentials but does not check them.
    fn send(&self, method: &str, path: &str, body: &str) {
        let mut stream = TcpStream::connect(self.address).expect("connects");
        let end = "authorization: AWS4-HMAC-SHA256 Credential=any/20260101/us-east-1/s3/aws4_request\r\nconnection: close\r\n\r\n";
        let head = format!(
            "{method} {path} HTTP/1.1\r\nhost: {}\r\ncontent-length: {}\r\n{end}{body}",
            self.address,
            body.len()
        );
        stream.write_all(head.as_bytes()).expect("sends");
        let mut answer = String::new();
        stream.read_to_string(&mut answer).expect("answers");
        let status = answer.split(' ').nth(1).expect("a status");
        assert!(status.starts_with("20"), "{answer}");
    }

    /// How many requests began like this.
    fn count(&self, begin: &str) -> usize {
        fs::read_to_string(&self.log).expect("reads").matches(begin).count()
    }
}

/// A command that makes one backup in storage.
fn once<'a>(place: &[&'a str], staging: &'a Path) -> Vec<&'a str> {
    [&["backup", "run"][..], place, &["--keep", "1", "--once", "--staging", path(staging)]].concat()
}

/// Installs the server, and returns its path or why that failed. Several tests may call this at once.
pub(crate) fn install() -> Result<PathBuf, String> {
    let versions = [repository("tests/backups/requirements.txt")];
    let python = python_environment("storage", &["--requirement".as_ref(), versions[0].as_ref()], &versions)?;
    Ok(python.with_file_name("moto_server"))
}

#[test]
fn backups_go_to_storage_in_parts_and_what_is_there_is_not_sent_again() {
    let test = "backups_go_to_storage_in_parts_and_what_is_there_is_not_sent_again";
    let Some(program) = or_skip(test, install()) else { return };
    let cluster = Cluster::start(Setup::new(ANDANTE, 1, 1));
    let storage = Storage::start(&program, cluster.dir());
    let tracks: Vec<String> = (0..500).map(|track| format!("t{track:063}")).collect();
    let mut campaigns = String::new();
    for i in 0..LARGE_CAMPAIGNS {
        let campaign = json!({
            "name": format!("large-{i}"), "owner": "northlight", "track_ids": tracks, "end_ms": "+2h",
            "budget_micros": 5_000_000, "price_micros": 2_000
        });
        writeln!(campaigns, "{campaign}").expect("writing to a string failed");
    }
    let file = cluster.dir().join("campaigns.jsonl");
    fs::write(&file, campaigns).expect("writes");
    cluster.command(0, &["campaign", "import", path(&file)]);

    let endpoint = format!("http://{}", storage.address);
    let place = ["s3://music/andante", "--endpoint", &endpoint];
    let [staging, other, fetched] = ["staging", "other", "fetched"].map(|name| cluster.dir().join(name));
    let made = results(&cluster, &once(&place, &staging));
    let all = names(&made);
    let [name] = &all[..] else { panic!("{made:?}") };
    assert!(made[0]["bytes"].as_u64().expect("a number") > PART_BYTES, "{made:?}");
    assert_eq!(listed(&cluster, &place), [name.as_str()]);
    let uploads = format!("POST /music/andante/{name}/");
    assert_eq!(storage.count(&uploads), 2, "one begin and one end");

    let fetch = [&["backup", "fetch"][..], &place, &[path(&fetched)]].concat();
    assert_eq!(results(&cluster, &fetch)[0]["digest"], made[0]["digest"]);
    // As if the process had been killed before it stored the manifest.
    storage.request("DELETE", &format!("/music/andante/{name}/manifest.json"));
    assert!(listed(&cluster, &place).is_empty());
    fs::rename(&fetched, staging.join("making")).expect("renames");
    let finished = names(&results(&cluster, &once(&place, &staging)));
    assert_eq!((finished.len(), &finished[0]), (2, name));
    assert_eq!(storage.count(&uploads), 2, "it was there");
    assert_eq!(listed(&cluster, &place), finished);

    // A finished run gives up its turn, but a scheduler that keeps running does not.
    let latest = names(&results(&cluster, &once(&place, &other)));
    assert_eq!(listed(&cluster, &place), kept(&[finished, latest].concat(), 1));
    let forever =
        [&["backup", "run"][..], &place, &["--every", "1m", "--keep", "1", "--staging", path(&other)]].concat();
    let scheduler = Killed(andante(&cluster, &forever).spawn().expect("starts"));
    let node = &cluster.members[0];
    until("its report", || node.metric("andante_backup_interval_seconds").filter(|seconds| *seconds == 60.0));
    let stands_by = run(&cluster, &once(&place, &staging));
    let said = String::from_utf8_lossy(&stands_by.stderr).into_owned();
    assert!(
        stands_by.status.code() == Some(7) && stands_by.stdout.is_empty() && said.contains("no backup was made"),
        "{said}"
    );
    let late = "campaign create late --owner northlight --track nl-01 --end +2h --budget 5 --price 0.002";
    until("the archive to begin", || {
        results(&cluster, &[&["backup", "verify"][..], &place].concat())[0]["archive_files"].as_u64().filter(|n| *n > 0)
    });
    cluster.command(0, &Vec::from_iter(late.split(' ')));
    until("the archive to have the campaign", || {
        let verified = results(&cluster, &[&["backup", "verify"][..], &place].concat());
        (verified[0]["campaigns"] == LARGE_CAMPAIGNS + 1).then_some(())
    });
    drop(scheduler);
    let new = Cluster::start(Setup::new(ANDANTE, 1, 2));
    results(&new, &[&["backup", "restore"][..], &place].concat());
    new.command(0, &["campaign", "get", "late"]);

    // Google Cloud Storage has the same XML interface.
    let google = ["gs://music/google", "--endpoint", &endpoint];
    let made = results(&cluster, &once(&google, &staging));
    assert_eq!(listed(&cluster, &google), names(&made));
    let fetch = [&["backup", "fetch"][..], &google, &[path(&fetched)]].concat();
    assert_eq!(results(&cluster, &fetch)[0]["digest"], made[0]["digest"]);

    let nowhere = run(&cluster, &["backup", "list", "s3://nowhere", "--endpoint", &endpoint]);
    let said = String::from_utf8_lossy(&nowhere.stderr).into_owned();
    assert!(nowhere.status.code() == Some(4) && said.contains("NoSuchBucket"), "{said}");
    assert!(!said.contains(SECRET) && !said.contains("X-Amz"), "{said}");
}
