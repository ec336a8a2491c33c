use std::io::Write as _;

use proptest::prelude::*;

use super::*;

fn lines(numbers: std::ops::Range<u32>) -> String {
    numbers.map(|number| format!("{},{number}\n", number.wrapping_mul(2_654_435_761))).collect()
}

fn finished(compression: Compression, text: &str) -> Vec<u8> {
    if compression == Compression::Zstandard {
        return ruzstd::encoding::compress_to_vec(text.as_bytes(), ruzstd::encoding::CompressionLevel::Fastest);
    }
    let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    encoder.write_all(text.as_bytes()).expect("writes");
    encoder.finish().expect("writes")
}

fn flushed(compression: Compression, text: &str) -> Vec<u8> {
    if compression == Compression::Zstandard {
        return [b"\x28\xb5\x2f\xfd\x04\x58", &(text.len() << 3).to_le_bytes()[..3], text.as_bytes()].concat();
    }
    let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    encoder.write_all(text.as_bytes()).and_then(|()| encoder.flush()).expect("writes");
    encoder.get_ref().clone()
}

fn read(compression: Compression, parts: &[&[u8]]) -> (String, Option<ErrorKind>) {
    let bytes = parts.concat();
    let mut text = Vec::new();
    let error = compression.decode(Box::new(&bytes[..])).read_to_end(&mut text).err();
    (String::from_utf8_lossy(&text).into_owned(), error.map(|error| error.kind()))
}

const BOTH: [Compression; 2] = [Compression::Gzip, Compression::Zstandard];

#[test]
fn a_part_that_was_flushed_and_never_finished_loses_nothing() {
    for way in BOTH {
        let open = flushed(way, &lines(0..50));
        let closed = finished(way, &lines(50..90));
        assert_eq!(read(way, &[&open]), (lines(0..50), None));
        assert_eq!(read(way, &[&open, &closed, &[0; 700]]), (lines(0..90), None));
        let expected = (format!("a,18\u{fffd}\n{}", lines(50..90)), Some(ErrorKind::UnexpectedEof));
        assert_eq!(read(way, &[&flushed(way, "a,18"), &closed]), expected);
    }
}

#[test]
fn a_wrong_checksum_shows_where_the_damaged_part_begins() {
    for way in BOTH {
        let first = finished(way, &lines(0..50));
        let mut second = finished(way, &lines(50..90));
        assert_eq!(way.find_damage(Box::new(&[&first[..], &second[..20]].concat()[..])), None);
        *second.last_mut().expect("has bytes") ^= 1;
        assert_eq!(way.find_damage(Box::new(&[&first[..], &second].concat()[..])), Some(first.len() as u64));
    }
}

proptest! {
    #[test]
    fn a_part_that_is_cut_anywhere_invents_no_line_and_costs_no_later_part(cut: prop::sample::Index, is_gzip: bool) {
        let way = BOTH[usize::from(is_gzip)];
        let text = lines(0..300);
        let first = finished(way, &text);
        // The headers stay whole, as they do in any real write.
        let kept = 10 + cut.index(first.len() - 10);
        let (read, error) = read(way, &[&first[..kept], &finished(way, &lines(300..400))]);
        let before = read.strip_suffix(&lines(300..400)).map(|before| before.trim_end_matches("\u{fffd}\n"));
        prop_assert!(before.is_some_and(|before| text.starts_with(before)), "{way:?} cut at {kept}: {read}");
        prop_assert_eq!(error, Some(ErrorKind::UnexpectedEof));
    }
}
