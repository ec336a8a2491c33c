//! One file means the same to the register, to an opt-in and to an import of campaigns.

use super::Reading;
use crate::{
    campaign::sheet,
    json,
    opt_in::{columns::ListReading, file::Listed},
};

/// The tracks that each of the three readers finds.
fn readings(text: &str) -> [Vec<String>; 3] {
    let mut registered = Vec::new();
    let add = |(_, row): super::register::Read| registered.push(row.expect(text).track_id);
    Reading::default().each_of(text.to_owned().into(), add).expect(text);
    let opted_in = listed(text).expect(text).tracks.into_iter().map(|row| row.track).collect();
    [registered, opted_in, promoted(text).expect(text)]
}

fn listed(text: &str) -> Result<Listed, String> {
    Listed::of(text.to_owned().into(), &ListReading::default())
}

/// The tracks that an import of campaigns finds.
fn promoted(text: &str) -> Result<Vec<String>, String> {
    let reading = sheet::Reading::default();
    let mut findings = sheet::Findings::default();
    let campaigns = json::all(sheet::campaigns(text.to_owned().into(), &reading, 0, &mut findings)?)?;
    Ok(campaigns.into_iter().flat_map(|given| given.spec.track_ids).collect())
}

#[test]
fn campaigns_and_opt_ins_agree_on_tracks_beside_isrcs() {
    for (text, track) in [
        ("Name,Track,ISRC\none,Sun,SEABC2700001\n", "SEABC2700001"),
        ("Name,Tracks,ISRCs\none,t1,SEABC2700001\n", "t1"),
    ] {
        assert_eq!(promoted(text).expect(text), [track]);
        assert_eq!(listed(text).expect(text).tracks[0].track, track);
    }
}

#[test]
fn a_doubtful_column_of_a_campaign_sheet_is_refused_with_the_remedy() {
    for (text, remedy) in [
        ("ID,Name,Budget\n1,one,5\n", "--map-column id=track_id"),
        ("Name,Tracks,ISRC\none,t1,SEABC2700001\n", "--map-column tracks=track_id"),
    ] {
        let why = promoted(text).expect_err(text);
        assert!(why.contains("may hold the ids of tracks or") && why.contains(remedy), "{why}");
    }
}

#[test]
fn two_columns_that_could_hold_the_tracks_are_named_with_the_option_that_chooses() {
    for (why, one, other) in [
        (promoted("ID,Name,ISRC\n1,one,SEABC2700001;SEABC2700002\n").err(), "id", "isrc"),
        (promoted("Name,ID,Track,ISRC\none,t1,Sun,SEABC2700001\n").err(), "id", "isrc"),
        (promoted("Name,Tracks,Song ID\none,t1,501\n").err(), "song_id", "tracks"),
        (listed("Song ID,Recording ID\n501,t1\n").err(), "song_id", "recording_id"),
    ] {
        let expected = format!(
            "the columns {one:?} and {other:?} could both hold the tracks. To choose one, import the file with \
             --map-column {one}=track_id or {other}=track_id"
        );
        assert_eq!(why, Some(expected));
    }
}

#[test]
fn a_list_whose_ids_may_be_row_numbers_names_the_other_column() {
    let advises = |text: &str| listed(text).expect(text).notes.concat().contains("--map-column track=track_id");
    assert_eq!(["ID,Track\n1,nl-01\n", "Track ID,Track\nnl-01,Sun\n"].map(advises), [true, false]);
}

#[test]
fn all_three_readers_find_the_same_tracks() {
    let rows = "one,t1,A\nTotal,t2,B\n";
    for text in [
        format!("name,track_id,artist\n{rows}"),
        format!("Name,Song ID,Artist Name(s)\n{rows}"),
        format!("Name*,Track URI:,Artists\n{rows}"),
        format!("Catalogue of May\n\nname,recording_id,artist\n{rows}"),
        format!("sep=,\nname,\"track\nid\",artist\n{rows}"),
        format!("name,track_id,artist\n{rows}Subtotal,,\nSumme,,2\nTotal:,,\nGrand total,,2 artists\n"),
        format!("name,track_id,artist\n{rows}\nPrices are without tax.,,\n"),
        format!("name,track_id,artist\n{rows}").replace(',', ";"),
        format!("name,track_id,Title\n{rows}"),
        format!("name,track_id,Performer\n{rows}"),
        format!("name,track_id,ISRC\n{rows}Total,,2 tracks\n"),
        format!("name,track_id,artist\n{rows}Subtotal,2,\none,Total,\none,Subtotal:,1\n,Total,\n"),
        format!("name,track_id,ID\n{rows}"),
        format!("name,track_id,Track\n{rows}"),
        "Name,Track ID,Track,ISRC\none,t1,Sun,SEABC2700001\ntwo,t2,Moon,SEABC2700002\n".to_owned(),
        "Name,Track ISRC,Track ID\none,SE-ABC-27-00001,t1\ntwo,,t2\n".to_owned(),
        "Name,Track ID,Artist\none,t1,A\nName,Track ID,Artist\ntwo,t2,B\n".to_owned(),
    ] {
        assert_eq!(readings(&text), [["t1", "t2"]; 3], "{text}");
    }
}

#[test]
fn a_second_table_with_other_columns_is_refused() {
    for second in ["title,track_id,artist", "track_id,artist,title"] {
        let text = format!("track_id,title,artist\nt1,One,A\n\n{second}\nt2,t2,t2\n");
        let errors = [Reading::default().each_of(text.clone().into(), drop).err(), listed(&text).err()];
        assert!(
            errors.iter().all(|why| why.as_ref().is_some_and(|why| why.starts_with("line 4 is the header"))),
            "{errors:?}"
        );
    }
}

#[test]
fn a_table_is_not_skipped_as_the_title_of_a_later_one_with_more_known_columns() {
    let text = "track_id,note,artist\nt1,One,A\n\ntrack_id,title,artist\nt2,Two,B\n";
    let why = Reading::default().each_of(text.to_owned().into(), drop).expect_err("the headers differ");
    assert!(why.starts_with("line 4 is the header"), "{why}");
}
