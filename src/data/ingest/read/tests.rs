//! The same rows are read from every format, from any position, and around any damage.

use std::{io::Write as _, sync::Arc};

use ::parquet::{
    basic::{Compression, Encoding},
    data_type::{ByteArray, ByteArrayType, DataType, FixedLenByteArrayType, Int32Type, Int64Type},
    file::{
        properties::{WriterProperties, WriterVersion},
        writer::SerializedFileWriter,
    },
    schema::parser::parse_message_type,
};
use andante_api::json::token_to_text;
use andante_files::table::Field;
use andante_formats::text::LINE_BYTES_MAX;
use bytes::Bytes;
use proptest::prelude::*;
use serde_json::{Value, json};

use super::*;
use crate::{MappingOptions, ParquetTable, Play};

const TOKEN: [u8; 64] = {
    let mut token = [0xfb; 64];
    token[0] = 3;
    token
};

/// The rows with their lines and meanings, and each position with the number of rows before it.
#[derive(Default)]
struct Seen {
    rows: Vec<(u64, String)>,
    pauses: Vec<(Position, usize)>,
    header: Option<String>,
}

impl Sink for Seen {
    fn row(&mut self, line: u64, entry: Entry) {
        let meaning = match entry {
            Entry::Outcome(event) => {
                assert_eq!(event.token, TOKEN);
                let kind = event.kind().as_str_name().trim_start_matches("OUTCOME_KIND_");
                let last = if event.last { " last" } else { "" };
                let new = if event.new_listener { " new" } else { "" };
                format!("{kind} {}{last}{new}", event.stream_ms)
            }
            Entry::Reversal(Play::Token(token)) => (if token == TOKEN { "reversal" } else { "another" }).to_owned(),
            Entry::Reversal(Play::Id(_)) => "reversal by id".to_owned(),
            Entry::NoToken { .. } => "no token".to_owned(),
            Entry::Ignored => "ignored".to_owned(),
            Entry::Bad(bad) => format!("bad {}{}", bad.field.map(|field| field + ": ").unwrap_or_default(), bad.why),
        };
        self.rows.push((line, meaning));
    }

    fn pause(&mut self, position: Position, header: Option<&str>) -> bool {
        self.header = header.map(str::to_owned);
        self.pauses.push((position, self.rows.len()));
        true
    }
}

fn mapping(options: Value) -> Result<Mapping, String> {
    Mapping::new(&serde_json::from_value::<MappingOptions>(options).expect("has known keys"))
}

fn filled(text: &str) -> String {
    let standard = token_to_text(&TOKEN).replace('-', "+").replace('_', "/") + "==";
    text.replace("<T>", &token_to_text(&TOKEN))
        .replace("<URL>", &standard.replace('+', "%2B").replace('/', "%2F").replace('=', "%3D"))
        .replace("<STANDARD>", &standard)
        .replace("<HEX>", &TOKEN.map(|byte| format!("{byte:02X}")).concat())
        .replace("<ID>", &format!("p{}", "0a".repeat(41)))
}

/// The blocks are small, so that the reader pauses often.
fn read_from(bytes: &[u8], from: Position, is_complete: bool, options: Value) -> (Seen, Result<(), Unfinished>) {
    let bytes = Bytes::copy_from_slice(bytes);
    let mut seen = Seen::default();
    let size = bytes.len() as u64;
    let block_bytes = 50 + bytes.len() as u64 / 50;
    let content = Content::new(
        size,
        block_bytes,
        Box::new(move |range| Ok(bytes.slice(range.start as usize..range.end as usize))),
    );
    let start = Start { position: from, header: None, ending: if is_complete { Ending::Final } else { Ending::Open } };
    let ended = file(&content, start, &mapping(options).expect("is valid"), &mut seen);
    (seen, ended)
}

#[track_caller]
fn assert_means(text: &str, options: Value, expected: &[(u64, &str)]) {
    let (seen, ended) = read_from(filled(text).as_bytes(), Position::default(), true, options);
    assert_eq!((ended, seen.rows.len()), (Ok(()), expected.len()), "{:?}", seen.rows);
    for ((line, meaning), (expected_line, expected)) in seen.rows.iter().zip(expected) {
        let is_that = expected
            .strip_prefix("bad ")
            .map_or(meaning == expected, |why| meaning.starts_with("bad ") && meaning.contains(why));
        assert!(
            is_that && line == expected_line,
            "line {line} is {meaning:?}, not line {expected_line} with {expected:?}"
        );
    }
}

fn gzip(bytes: &[u8]) -> Vec<u8> {
    let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    encoder.write_all(bytes).expect("writes");
    encoder.finish().expect("writes")
}

fn zstd(bytes: &[u8]) -> Vec<u8> {
    let mut encoder = zstd::Encoder::new(Vec::new(), 1).expect("begins");
    encoder.include_checksum(true).expect("is known");
    encoder.write_all(bytes).expect("writes");
    encoder.finish().expect("writes")
}

#[test]
fn rows_mean_what_their_mapping_says() {
    let cases: Value = serde_json::from_str(include_str!("cases.json")).expect("is JSON");
    for case in cases["mappings"].as_array().expect("a list") {
        let rows = case["rows"].as_array().expect("a list").iter();
        let (texts, meanings): (Vec<_>, Vec<_>) =
            rows.map(|row| (row[0].as_str().unwrap(), row[1].as_str().unwrap())).unzip();
        assert_means(&texts.join("\n"), case["mapping"].clone(), &(1..).zip(meanings).collect::<Vec<_>>());
    }
    for case in cases["refused"].as_array().expect("a list") {
        let error = mapping(case[0].clone()).expect_err("is refused");
        assert!(error.contains(case[1].as_str().expect("a text")), "{error}");
    }
}

#[test]
fn a_broken_row_takes_no_other_row_with_it() {
    let save = "{\"token\": \"<T>\", \"kind\": \"save\"}";
    let long = "x".repeat(2 * LINE_BYTES_MAX);
    let json =
        format!("en\": \"<T>\"}}\n{save}\n{{\"a\": [1,\nrubbish\n\u{feff}{save}\n{{\"a\": \"{long}\"}}\n\0\0{save}");
    let expected =
        [(1, "bad expected a JSON object"), (2, "SAVE 0"), (3, "bad cut off"), (4, "bad rubbish"), (5, "SAVE 0")];
    assert_means(&json, json!({}), &[&expected[..], &[(6, "bad longer than"), (7, "SAVE 0")]].concat());

    let table = format!(
        "Plays of March\n\nnote,token,kind\n\"a\nb\",<T>,save\n\"cut\nx,<T>,save\nx,<T>\nnote,token,kind\n{long}\n,,\n\
         \"a\"b\",<T>,save\nx,\\N,\n\"q\",<T>,save,\n\"open"
    );
    let expected =
        [(4, "SAVE 0"), (6, "bad never closed"), (7, "SAVE 0"), (8, "bad expected 3 fields"), (10, "bad longer")];
    let more = [(12, "bad doubled"), (13, "no token"), (14, "SAVE 0"), (15, "bad never closed")];
    assert_means(&table, json!({}), &[&expected[..], &more].concat());
    let nested = "kind;payload\nsave;\"{\"\"promo\"\": \"\"<T>\"\"}\"\nsave;\n";
    assert_means(nested, json!({"token_field": "payload.promo"}), &[(2, "SAVE 0"), (3, "no token")]);
}

#[test]
fn text_in_fields_that_are_not_mapped_neither_costs_nor_invents_a_play() {
    let head = "token,kind,stream_ms,title";
    let long = "context_traits_subscription_plan_renewal_day";
    for (text, rows) in [
        (format!("{head}\n<T>,stream,7,\"x\n<T>,stream,8,y\nz\"\n<T>,stream,7,\"a\nsun, sea, sand, salt\"\n"), [2, 5]),
        (format!("{head},id,_id,{long}\n<T>,stream,7,Token,kind,stream_ms,title\n<T>,stream,7,,,,\n"), [2, 3]),
        (format!("{head}\n<T>,stream,7,a\ntitle;stream_ms;kind;token;new\n9;7;stream;<T>;\n"), [2, 4]),
        (
            "{\"token\": \"<T>\", \"kind\": 2, \"stream_ms\": 7, \"a\": [NaN, -Infinity, \"\\\"NaN\"]}\n".repeat(2),
            [1, 2],
        ),
    ] {
        assert_means(&text, json!({}), &rows.map(|line| (line, "STREAM 7")));
    }
    for renamed in ["token,track,played\n<T>,2,1\n", "played,track,token\n1,2,<T>\n"] {
        let text = format!("token,stream_ms,track_ms\n{renamed}");
        assert_means(&text, json!({"as": "last-stream"}), &[(3, "bad stream_ms: the value is missing")]);
    }
    let valid = "token,title,kind,stream_ms\n<T>,\"sun, sea, sand\nsalt, wind\",stream,7\n";
    assert_means(valid, json!({}), &[(2, "STREAM 7")]);
    let mixed = "token,title,kind,stream_ms\n<T>,\"Heroes,stream,4\n,Mix 12\",stream,187000\n";
    assert_means(mixed, json!({}), &[(2, "bad further rows")]);
    assert_means("token,kind,a,b\ntoken,event,a,b\n<T>,save,,\n", json!({}), &[(3, "bad new header")]);
}

#[test]
fn a_quote_outside_the_standard_costs_only_its_own_row() {
    for (title, separator, why) in [
        ("\"12\\\" Mix\"", ",", "bad doubled"),
        ("\"Mix 12\\\"\"", ",", "bad never closed"),
        ("\"Tides\" (Live)", "\t", "bad doubled"),
        ("\"Heroes", "\t", "bad never closed"),
    ] {
        let text = format!("token,kind,title\n<T>,save,{title}\n<T>,save,a\n<T>,save,b\n").replace(',', separator);
        assert_means(&text, json!({}), &[(2, why), (3, "SAVE 0"), (4, "SAVE 0")]);
    }
    let paired = "token\tkind\ttitle\n<T>\tsave\t\"Heroes\n<T>\tsave\tMix 12\"\n";
    assert_means(paired, json!({}), &[(2, "bad never closed"), (3, "SAVE 0")]);
}

#[test]
fn a_row_that_is_not_utf8_is_rejected_and_the_others_are_read() {
    let object = "{\"token\": \"<T>\", \"kind\": \"save\", \"title\": \"Caf#\"}\n";
    for (text, line) in [
        ("token,kind,title\n<T>,save,Caf#\n<T>,save,Tide\n".to_owned(), 2),
        ("token,kind,title\n<T>,save,\"Caf#, Bar\"\n<T>,save,Tide\n".to_owned(), 2),
        (object.to_owned() + &object.replace('#', "e"), 1),
    ] {
        let bytes: Vec<u8> = filled(&text).bytes().map(|byte| if byte == b'#' { 0xe9 } else { byte }).collect();
        let (seen, ended) = read_from(&bytes, Position::default(), true, json!({}));
        let expected = vec![(line, format!("bad {}", text::NOT_UTF8)), (line + 1, "SAVE 0".to_owned())];
        assert_eq!((ended, seen.rows), (Ok(()), expected));
    }
}

#[test]
fn a_list_is_read_once_it_is_closed() {
    let list = filled("\n[\n{\"token\": \"<T>\",\n \"kind\": \"save\", \"gain\": NaN},\n7\n]");
    let (begun, ended) = read_from(&list.as_bytes()[..list.len() - 1], Position::default(), false, json!({}));
    assert!(matches!(&ended, Err(Unfinished::Cut(why)) if why.starts_with("line 6: EOF")), "{ended:?}");
    assert_eq!(begun.rows, []);

    let (seen, ended) = read_from(list.as_bytes(), Position::default(), false, json!({}));
    let expected = vec![(3, "SAVE 0".to_owned()), (5, "bad expected a JSON object {…}, got \"7\"".to_owned())];
    assert_eq!((ended, seen.rows), (Ok(()), expected));
    let (rest, ended) = read_from(list.as_bytes(), seen.pauses.last().expect("has paused").0, true, json!({}));
    assert_eq!((ended, rest.rows), (Ok(()), vec![]));
}

#[test]
fn a_line_above_a_list_costs_none_of_its_rows() {
    let list = "// Plays of March\n[\n{\"token\": \"<T>\",\n\"kind\": \"save\"}\n]\n";
    assert_means(list, json!({}), &[(1, "bad expected a JSON object"), (3, "SAVE 0")]);
}

#[test]
fn an_endless_list_does_not_fill_the_memory() {
    let endless = b"[".chain(io::repeat(b' '));
    let ended = stream(Box::new(endless), &mapping(json!({})).expect("is valid"), &mut Seen::default());
    assert!(matches!(&ended, Err(Unfinished::Unreadable(why)) if why.contains("larger than 64 MiB")), "{ended:?}");
}

#[test]
fn a_row_without_a_line_end_releases_no_token() {
    for (text, options, expected) in [
        ("token,stream_ms\n<T>,18", json!({"as": "last-skip"}), "STREAM 18"),
        ("stream_ms,token\n18,<T>", json!({"as": "last-skip"}), "SKIP 18 last"),
        ("token,kind\n<T>,5", json!({"kinds": {"5": "not-used", "51": "save"}}), "bad the row has no line end"),
        ("token,kind\n<T>,not-used", json!({}), "NOT_USED 0"),
    ] {
        let (seen, ended) = read_from(filled(text).as_bytes(), Position::default(), true, options);
        assert_eq!(ended, Ok(()));
        assert!(matches!(&seen.rows[..], [(2, meaning)] if meaning.starts_with(expected)), "{text}: {:?}", seen.rows);
    }
}

#[test]
fn a_first_object_without_a_line_end_is_read_once() {
    let row = filled(r#"{"token": "<T>", "kind": "save"}"#);
    let begun = read_from(row.as_bytes(), Position::default(), false, json!({})).0;
    let position = begun.pauses.last().expect("has paused").0;
    let rest = read_from(format!("{row}\n{row}\n").as_bytes(), position, true, json!({})).0;
    assert_eq!([begun.rows, rest.rows], [1, 2].map(|line| vec![(line, "SAVE 0".to_owned())]));
}

#[test]
fn no_row_of_a_damaged_compressed_file_is_passed_on() {
    for pack in [gzip, zstd] {
        let first = pack(filled("token,kind\n<T>,save\n").as_bytes());
        let second = pack(filled("<T>,skip\n").as_bytes());
        let mut wrong_checksum = [&first[..], &second].concat();
        *wrong_checksum.last_mut().expect("has bytes") ^= 1;
        let cut = [&first[..], &second[..second.len() - 3]].concat();
        let continued = [&cut[..], &second].concat();
        for (bytes, cause) in [(wrong_checksum, "is damaged"), (cut, "is cut off"), (continued, "is damaged")] {
            let (seen, ended) = read_from(&bytes, Position::default(), true, json!({}));
            assert!(seen.rows.is_empty() && seen.pauses.is_empty(), "{:?}", seen.rows);
            assert!(matches!(&ended, Err(Unfinished::Cut(why)) if why.contains(cause)), "{cause}: {ended:?}");
        }
    }
}

/// pyarrow has written the sample. Each of its columns has 187.5 seconds, in another unit.
#[test]
fn a_length_has_the_unit_that_its_parquet_file_gives_it() {
    for (column, expected) in
        [("s", 187_000), ("ms", 187_500), ("us", 187_500), ("inner.ns", 187_500), ("time", 187_500)]
    {
        let options = json!({"length_field": column, "length_unit": "s", "as": "stream"});
        let (seen, ended) = read_from(include_bytes!("samples/durations.parquet"), Position::default(), true, options);
        assert_eq!((ended, seen.rows), (Ok(()), vec![(1, format!("STREAM {expected}"))]), "{column}");
    }
}

#[test]
fn a_parquet_page_with_a_wrong_count_or_checksum_is_refused() {
    let sample = include_bytes!("samples/durations.parquet");
    let options = json!({"as": "save"});
    // The first page is the dictionary of the tokens, and these bytes precede its count of 1.
    let count_at = 2 + memchr::memmem::find(sample, b"\x3c\x15\x02").expect("has a dictionary");
    let counted = [&sample[..count_at], b"\x7e", &sample[count_at + 1..]].concat();
    let huge = [&sample[..count_at], b"\xfe\xff\xff\xff\x0f", &sample[count_at + 1..]].concat();
    let mut flipped = sample.to_vec();
    flipped[memchr::memmem::find(sample, &TOKEN).expect("has the token") + 9] ^= 1;
    for (bytes, cause) in [(counted, "Parquet data"), (huge, "Parquet"), (flipped, "checksum")] {
        let (seen, ended) = read_from(&bytes, Position::default(), true, options.clone());
        assert!(
            seen.rows.is_empty() && matches!(&ended, Err(Unfinished::Unreadable(why)) if why.contains(cause)),
            "{ended:?}"
        );
    }
}

#[test]
fn lists_may_be_longer_than_a_line_may_be() {
    let count = LINE_BYTES_MAX / 60;
    let json = format!("[{}]", vec!["{\"token\": \"<T>\", \"kind\": \"save\"}"; count].join(","));
    assert_means(&json, json!({}), &vec![(1, "SAVE 0"); count]);
    let reverse = json!({"as": "reversal", "reason": "fraud"});
    assert_means(&vec!["<T>"; count].join(", "), reverse, &vec![(1, "reversal"); count]);
}

#[test]
fn what_is_no_log_is_refused_with_its_cause() {
    let unmarked = |text: &str| filled(text).encode_utf16().flat_map(u16::to_le_bytes).collect();
    let cases: [(Vec<u8>, &str); 13] = [
        (unmarked("token,kind\n<T>,save\n"), "line 1: the file contains binary data, or UTF-16 without"),
        (unmarked("{\"token\": \"<T>\"}\n"), "line 1: the file contains binary data, or UTF-16 without"),
        (b"\ntoken,kind,K\xfcnstler\nAQID,save,a\n".into(), "line 2: the text is not UTF-8"),
        (filled("{\n \"token\": \"<T>\"\n}\n").into(), "line 1: an object spans several lines"),
        (filled("2027-01-05T10:00:00Z stdout F {\"token\": \"<T>\"}\n").into(), "other text before their JSON"),
        (b"promo,event\nx,y\n".into(), "a header with the column `token`. Its columns are \"promo, event\""),
        (b"token,event\n".into(), "no column `kind`"),
        (b"token,kind,Kind\nx,y,z\n".into(), "names `kind` twice"),
        (filled("<T>,save\ntoken,kind\n").into(), "a header with the column `token`"),
        (b"BZh91AY&SY".into(), "compressed with bzip2"),
        (b"\x04\x22\x4d\x18....".into(), "compressed with LZ4"),
        (b"Obj\x01....".into(), "Avro"),
        (gzip(b"PAR1...."), "not compressed as a whole"),
    ];
    for (bytes, cause) in cases {
        let (seen, ended) = read_from(&bytes, Position::default(), true, json!({}));
        assert!(matches!(&ended, Err(Unfinished::Unreadable(why)) if why.contains(cause)), "{cause}: {ended:?}");
        assert!(seen.rows.is_empty());
    }
}

/// Each of the 2,500 rows has its number as its length, in tenths of a second. Every third one has no token.
fn parquet(compression: Compression, version: WriterVersion) -> Vec<u8> {
    let schema =
        "message log { required int64 played (DECIMAL(9,1)); optional group promo { optional binary token; } }";
    let properties = WriterProperties::builder().set_compression(compression).set_writer_version(version);
    let properties = Arc::new(properties.set_data_page_row_count_limit(300).set_write_batch_size(100).build());
    let mut writer =
        SerializedFileWriter::new(Vec::new(), Arc::new(parse_message_type(schema).unwrap()), properties).unwrap();
    for rows in [1..2_201, 2_201..2_501] {
        let rows: Vec<i64> = rows.collect();
        let mut group = writer.next_row_group().unwrap();
        let mut column = group.next_column().unwrap().unwrap();
        column.typed::<Int64Type>().write_batch(&rows, None, None).unwrap();
        column.close().unwrap();
        let levels: Vec<i16> = rows.iter().map(|row| if row % 3 == 0 { (row % 2) as i16 } else { 2 }).collect();
        let token = |row: &i64| if row % 3 == 1 { TOKEN.to_vec() } else { filled("<T>").into_bytes() };
        let tokens: Vec<ByteArray> = rows.iter().filter(|row| *row % 3 != 0).map(|row| token(row).into()).collect();
        let mut column = group.next_column().unwrap().unwrap();
        column.typed::<ByteArrayType>().write_batch(&tokens, Some(&levels), None).unwrap();
        column.close().unwrap();
        group.close().unwrap();
    }
    writer.into_inner().unwrap()
}

/// Writes a file with one column, and reads it back. The entries of a list are joined with semicolons.
fn written_and_read<T: DataType>(
    column: &str,
    encoding: Encoding,
    values: &[T::T],
    repetitions: Option<&[i16]>,
) -> Result<Vec<String>, String> {
    let schema = Arc::new(parse_message_type(&format!("message requests {{ {column}; }}")).unwrap());
    let properties = WriterProperties::builder().set_dictionary_enabled(false).set_encoding(encoding).build();
    let file = tempfile::NamedTempFile::new().unwrap();
    let mut writer = SerializedFileWriter::new(file.as_file(), schema, Arc::new(properties)).unwrap();
    let mut group = writer.next_row_group().unwrap();
    let mut column = group.next_column().unwrap().unwrap();
    let definitions = repetitions.map(|levels| vec![1; levels.len()]);
    column.typed::<T>().write_batch(values, definitions.as_deref(), repetitions).unwrap();
    column.close().unwrap();
    group.close().unwrap();
    writer.close().unwrap();

    let mut texts = Vec::new();
    let mut each = |_, fields: Vec<Field>| {
        match &fields[0] {
            Field::One(text) => texts.push(text.clone()),
            Field::List(entries) => texts.push(entries.join(";")),
        }
        Ok(())
    };
    ParquetTable::open(file.path()).unwrap().unwrap().read(&[0], &mut each)?;
    Ok(texts)
}

#[test]
fn a_parquet_date_is_read_as_a_date_and_not_as_a_number() {
    let days = [20_822, -1, i32::MAX];
    let texts = written_and_read::<Int32Type>("required int32 at_ms (DATE)", Encoding::PLAIN, &days, None);
    assert_eq!(texts.unwrap(), ["2027-01-04", "1969-12-31", ""]);
}

#[test]
fn a_parquet_number_has_a_sign_only_if_its_type_has_one() {
    for (annotation, expected) in [("(UINT_32)", "4294967295"), ("(INTEGER(32,false))", "4294967295"), ("", "-1")] {
        let column = format!("required int32 track_id {annotation}");
        assert_eq!(written_and_read::<Int32Type>(&column, Encoding::PLAIN, &[7, -1], None).unwrap(), ["7", expected]);
    }
    let largest = "18446744073709551615";
    for (annotation, expected) in [("(UINT_64)", largest), ("(INTEGER(64,false))", largest), ("", "-1")] {
        let column = format!("required int64 track_id {annotation}");
        assert_eq!(written_and_read::<Int64Type>(&column, Encoding::PLAIN, &[7, -1], None).unwrap(), ["7", expected]);
    }
}

#[test]
fn a_parquet_float_of_16_bits_is_not_taken_for_a_text() {
    let column = "required fixed_len_byte_array(2) relevance (FLOAT16)";
    let read = written_and_read::<FixedLenByteArrayType>(column, Encoding::PLAIN, &[b"12".to_vec().into()], None);
    assert!(read.unwrap_err().contains("floats of 16 bits"));
}

#[test]
fn a_parquet_list_is_the_same_in_every_encoding() {
    let tracks = ["t1", "t22", "t23", "t4", "t5"].map(ByteArray::from);
    for encoding in [Encoding::PLAIN, Encoding::DELTA_LENGTH_BYTE_ARRAY, Encoding::DELTA_BYTE_ARRAY] {
        let column = "repeated binary track_ids (STRING)";
        let lists = written_and_read::<ByteArrayType>(column, encoding, &tracks, Some(&[0, 1, 1, 0, 1]));
        assert_eq!(lists.unwrap(), ["t1;t22;t23", "t4;t5"], "{encoding}");
    }
}

fn of_parquet() -> Value {
    json!({"token_field": "promo.token", "length_field": "played", "length_unit": "s", "as": "stream"})
}

/// pyarrow has written the samples, which have the first 30 of these rows.
#[test]
fn parquet_is_read_with_every_supported_compression_and_from_any_row() {
    let meaning =
        |row: u64| if row.is_multiple_of(3) { "no token".to_owned() } else { format!("STREAM {}", row * 100) };
    let expected: Vec<_> = (1..=2_500).map(|row| (row, meaning(row))).collect();
    let own =
        [(Compression::SNAPPY, WriterVersion::PARQUET_1_0), (Compression::UNCOMPRESSED, WriterVersion::PARQUET_2_0)];
    for bytes in own.map(|(compression, version)| parquet(compression, version)) {
        for rows in [0, 1, 1_024, 2_200, 2_499, 2_500] {
            let (seen, ended) = read_from(&bytes, Position { lines: rows, ..Position::default() }, true, of_parquet());
            assert_eq!((ended, &seen.rows[..]), (Ok(()), &expected[rows as usize..]));
            assert!(seen.pauses.iter().all(|(position, before)| position.lines == rows + *before as u64));
        }
        let (_, ended) = read_from(&bytes[..bytes.len() - 9], Position::default(), true, of_parquet());
        assert!(matches!(ended, Err(Unfinished::Cut(why)) if why.contains("footer")));
    }
    let foreign: [&[u8]; 2] = [include_bytes!("samples/gzip-v1.parquet"), include_bytes!("samples/zstd-v2.parquet")];
    for bytes in foreign {
        let (seen, ended) = read_from(bytes, Position::default(), true, of_parquet());
        assert_eq!((ended, &seen.rows[..]), (Ok(()), &expected[..30]));
    }
    let (_, ended) = read_from(include_bytes!("samples/brotli-v1.parquet"), Position::default(), true, of_parquet());
    assert!(matches!(&ended, Err(Unfinished::Unreadable(why)) if why.contains("compressed with BROTLI")), "{ended:?}");
}

/// A log of good and bad rows, as JSON lines or as a table.
fn log() -> impl Strategy<Value = String> {
    let json = prop::sample::select(vec![
        "{\"token\": \"<T>\", \"kind\": \"stream\", \"stream_ms\": #}",
        "{\n \"token\": \"<T>\",\n \"kind\": \"stream\",\n \"stream_ms\": #\n}",
        "{\"title\": \"é\"}",
        "{\"token\": \"<T",
        "{\"token\":",
        "",
    ]);
    let table =
        prop::sample::select(vec!["<T>,stream,#,é", "<T>,stream,#,\"a\nb\"", ",,,x", "<T>,stream", "<T>,\"", ""]);
    let joined = |head: &'static str| {
        move |rows: Vec<&str>| {
            let rows = rows.iter().zip(1_000..).map(|(row, number)| row.replace('#', &number.to_string()) + "\n");
            filled(&(head.to_owned() + &rows.collect::<String>()))
        }
    };
    prop_oneof![
        prop::collection::vec(json, 0..12).prop_map(joined("{}\n")),
        prop::collection::vec(table, 0..12).prop_map(joined("token,kind,stream_ms,note\n")),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn a_log_is_the_same_however_it_is_saved_and_wherever_it_is_continued(log in log(), split in any::<prop::sample::Index>()) {
        let plain = read_from(log.as_bytes(), Position::default(), true, json!({})).0.rows;
        let (first, second) = log.as_bytes().split_at(split.index(log.len()));
        let skippable = b"\x50\x2a\x4d\x18\x01\0\0\0x".to_vec();
        for bytes in [
            log.clone().into_bytes(),
            format!("\u{feff}{}", log.replace('\n', "\r\n")).into_bytes(),
            log.replace('\n', "\r").into_bytes(),
            format!("\u{feff}{log}").encode_utf16().flat_map(u16::to_le_bytes).collect(),
            [gzip(first), gzip(second)].concat(),
            [skippable, zstd(first), zstd(second)].concat(),
        ] {
            let (seen, ended) = read_from(&bytes, Position::default(), true, json!({}));
            prop_assert_eq!((ended, &seen.rows), (Ok(()), &plain));
            prop_assert_eq!(seen.header.is_some(), log.starts_with("token"));
            for (position, before) in seen.pauses {
                // A position may lag behind the rows that were passed on, but never runs ahead.
                let rest = read_from(&bytes, position, true, json!({})).0.rows;
                prop_assert!(plain.ends_with(&rest) && before + rest.len() >= plain.len(), "{position:?}");
            }
        }
    }

    #[test]
    fn half_a_row_waits_for_its_other_half(log in log(), cut in any::<prop::sample::Index>()) {
        let whole = read_from(log.as_bytes(), Position::default(), true, json!({})).0.rows;
        let begun = read_from(&log.as_bytes()[..cut.index(log.len())], Position::default(), false, json!({})).0;
        let position = begun.pauses.last().map(|(position, _)| *position).unwrap_or_default();
        let rest = read_from(log.as_bytes(), position, true, json!({})).0.rows;
        prop_assert!(whole.starts_with(&begun.rows) && whole.ends_with(&rest), "{:?}", begun.rows);
        prop_assert!(begun.rows.len() + rest.len() >= whole.len());
    }

    #[test]
    fn any_text_is_read_without_a_panic(text in r#"([\[\]{}:,\n\r 1é"\\]|"token"|"events":|token,kind\n){0,16}"#, is_whole_file: bool) {
        let mut mapping = mapping(json!({"as": "reversal", "reason": "fraud"})).expect("is valid");
        mapping.is_whole_file = is_whole_file;
        let mut seen = Seen::default();
        let _any = stream(Box::new(text.as_bytes()), &mapping, &mut seen);
        prop_assert!(seen.rows.iter().all(|(line, _)| (1..=text.split(['\n', '\r']).count() as u64).contains(line)));
    }
}
