//! Backups in a bucket that also holds the objects of others.

use std::{
    collections::BTreeMap,
    fmt::Write as _,
    io::{self, BufRead as _, BufReader, Read as _, Write as _},
    net::{TcpListener, TcpStream},
    sync::Arc,
};

use andante_testkit::cluster::{Cluster, Setup};
use parking_lot::Mutex;

use crate::common::{
    ANDANTE,
    backups::{kept, listed, names, path, results},
};

/// The objects of a mock of S3, by key.
type Objects = Mutex<BTreeMap<String, Vec<u8>>>;

/// Keys in one page of a listing. With so few, some pages have only odd keys.
const PAGE_KEYS: usize = 2;

/// One page of a listing. Its token is the number of keys before the next page.
fn page(objects: &BTreeMap<String, Vec<u8>>, query: &str) -> String {
    let value = |name: &str| query.split('&').find_map(|pair| pair.strip_prefix(name)).unwrap_or_default();
    let prefix = value("prefix=").replace("%2F", "/");
    let first = value("continuation-token=").parse().unwrap_or(0);
    let mut matching = objects.iter().filter(|(key, _)| key.starts_with(&prefix)).skip(first);
    let mut text = String::from("<ListBucketResult>");
    for (key, content) in matching.by_ref().take(PAGE_KEYS) {
        let key = key.replace('\u{1}', "&#x1;");
        let size = content.len();
        let modified = "<LastModified>2027-03-14T00:00:00Z</LastModified>";
        write!(text, "<Contents><Key>{key}</Key>{modified}<Size>{size}</Size></Contents>").expect("is a string");
    }
    if matching.next().is_some() {
        write!(text, "<NextContinuationToken>{}</NextContinuationToken>", first + PAGE_KEYS).expect("is a string");
    }
    text + "</ListBucketResult>"
}

fn answer(mut stream: &TcpStream, objects: &Objects) -> io::Result<()> {
    let mut reader = BufReader::new(stream);
    let head: Vec<String> = reader.by_ref().lines().map_while(Result::ok).take_while(|line| !line.is_empty()).collect();
    let length = head.iter().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
    let mut content = vec![0; length.unwrap_or(0)];
    reader.read_exact(&mut content)?;
    let words: Vec<&str> = head.first().ok_or(io::ErrorKind::UnexpectedEof)?.split(' ').collect();
    let key = words[1].trim_start_matches("/music/").to_owned();
    let mut objects = objects.lock();
    let body = match (words[0], words[1].split_once('?')) {
        ("GET", Some((_, query))) => Some(page(&objects, query).into_bytes()),
        ("GET", None) => objects.get(&key).cloned(),
        ("DELETE", _) => objects.remove(&key).map(|_| Vec::new()),
        _ => {
            objects.insert(key, content);
            Some(Vec::new())
        }
    };
    let (status, body) = body.map_or(("404 Not Found", Vec::new()), |body| ("200 OK", body));
    let fixed = "etag: \"1\"\r\nlast-modified: Sun, 14 Mar 2027 00:00:00 GMT\r\nconnection: close";
    write!(stream, "HTTP/1.1 {status}\r\n{fixed}\r\ncontent-length: {}\r\n\r\n", body.len())?;
    stream.write_all(&body)
}

#[test]
fn foreign_objects_neither_stop_nor_mislead_any_command_and_stay_where_they_are() {
    let listener = TcpListener::bind("127.0.0.1:0").expect("listens");
    let objects = Arc::<Objects>::default();
    let endpoint = format!("http://{}", listener.local_addr().expect("an address"));
    let served = objects.clone();
    // A broken connection fails the command that opened it.
    std::thread::spawn(move || listener.incoming().flatten().for_each(|stream| drop(answer(&stream, &served))));
    let cluster = Cluster::start(Setup::new(ANDANTE, 1, 1));
    let [staging, fetched] = ["staging", "fetched"].map(|name| cluster.dir().join(name));
    let place = ["s3://music/andante", "--endpoint", &endpoint];
    let once = [&["backup", "run"][..], &place, &["--keep", "1", "--once", "--staging", path(&staging)]].concat();
    // The first backup of a day always stays, so the foreign objects get the name of the second.
    let [daily, first] = [(); 2].map(|()| names(&results(&cluster, &once)).remove(0));

    let later = first.replacen("20", "21", 1);
    let foreign = [
        String::new(),
        "/notes.txt".to_owned(),
        "../notes.txt".to_owned(),
        "bell\u{1}.txt".to_owned(),
        format!("{first}/"),
        format!("{first}//notes.txt"),
        format!("{first}/notes.txt"),
        format!("{later}/manifest.json/"),
        format!("{later}/manifest.json "),
        "20270314T000000.000Z-copy/manifest.json".to_owned(),
    ];
    let foreign = foreign.map(|key| format!("andante/{key}"));
    objects.lock().extend(foreign.iter().map(|key| (key.clone(), b"not a backup".to_vec())));

    assert_eq!(listed(&cluster, &place), [daily.as_str(), first.as_str()]);
    results(&cluster, &[&["backup", "fetch"][..], &place, &[path(&fetched)]].concat());
    results(&cluster, &["backup", "restore", path(&fetched), "--dry-run"]);
    let kept = kept(&[daily, first, names(&results(&cluster, &once)).remove(0)], 1);
    assert_eq!(listed(&cluster, &place), kept);
    let mut left: Vec<String> = objects.lock().keys().cloned().collect();
    assert!(foreign.iter().all(|key| left.contains(key)), "{left:?}");
    left.retain(|key| !foreign.contains(key) && !kept.iter().any(|name| key.contains(name)));
    assert_eq!(left, [""; 0]);
}
