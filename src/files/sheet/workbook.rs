//! Turns one sheet of an `.xlsx` workbook into a CSV table. This code runs only in the process that
//! [`child`](super::child) starts.

use std::io::{self, BufRead as _, BufReader, Cursor, Read as _};

use calamine::{DataRef, ExcelDateTime, Reader as _, SheetVisible, Xlsx};
use zip::ZipArchive;

use super::Sheet;

/// The rows that a sheet can have, and the columns that are read of it.
const ROWS_MAX: u32 = 1 << 20;
const COLUMNS_MAX: u32 = 256;
/// A spreadsheet keeps this many digits of a number. Further digits of a double are rounding noise.
const DIGITS: usize = 15;

type Workbook = Xlsx<Cursor<Vec<u8>>>;

pub(super) fn read(
    bytes: Vec<u8>,
    bytes_max: u64,
    unpacked_bytes_max: u64,
    wanted: Option<&str>,
) -> Result<Sheet, String> {
    if !unpacks_within(&bytes, unpacked_bytes_max).map_err(unreadable)? {
        return Err(format!(
            "the workbook is larger than {unpacked_bytes_max} bytes when it is unpacked. Save the sheet as \"CSV UTF-8\""
        ));
    }
    let hides_rows = hides_rows(&bytes).map_err(unreadable)?;
    let mut workbook: Workbook = Xlsx::new(Cursor::new(bytes)).map_err(unreadable)?;
    let sheets = workbook.sheets_metadata().iter().map(|sheet| (sheet.name.clone(), sheet.visible));
    let (sheets, hidden): (Vec<_>, Vec<_>) =
        sheets.partition(|(_, visible)| wanted.is_some() || *visible == SheetVisible::Visible);
    let [names, hidden] = [sheets, hidden].map(|sheets| sheets.into_iter().map(|(name, _)| name).collect::<Vec<_>>());
    let mut chosen =
        names.iter().filter(|name| wanted.is_none_or(|wanted| wanted.to_lowercase() == name.to_lowercase()));
    let mut tables = chosen.by_ref().map(|name| table(&mut workbook, name, bytes_max).map(|text| (name, text)));
    let Some((name, text)) = tables.find(|table| !matches!(table, Ok((_, text)) if text.is_empty())).transpose()?
    else {
        let sheet = wanted.map_or("sheet".to_owned(), |wanted| format!("sheet {wanted:?}"));
        return Err(format!("the workbook has no {sheet} with content. Its sheets are {names:?}"));
    };
    let notes = [
        (wanted.is_none() && names.len() > 1).then(|| {
            format!("of the workbook's sheets {names:?}, only {name:?} was read. Name another sheet to read that one")
        }),
        (!hidden.is_empty()).then(|| format!("the hidden sheets {hidden:?} were not read")),
        hides_rows.then(|| "the workbook has hidden or filtered rows, which are read like all others".to_owned()),
    ];
    Ok(Sheet { text, note: notes.into_iter().flatten().reduce(|first, next| format!("{first}; {next}")) })
}

/// Whether any sheet has a hidden row. The reader of the cells does not say so.
fn hides_rows(bytes: &[u8]) -> io::Result<bool> {
    let mut archive = ZipArchive::new(Cursor::new(bytes))?;
    let mut tag = Vec::new();
    for position in 0..archive.len() {
        let part = archive.by_index(position)?;
        if !part.name().starts_with("xl/worksheets/") {
            continue;
        }
        let mut part = BufReader::new(part);
        while part.read_until(b'<', &mut tag)? > 0 {
            let is_hidden = |word: &[u8]| word.starts_with(b"hidden=\"1\"") || word.starts_with(b"hidden=\"true\"");
            if tag.starts_with(b"row ") && tag.split(u8::is_ascii_whitespace).any(is_hidden) {
                return Ok(true);
            }
            tag.clear();
        }
    }
    Ok(false)
}

fn unreadable(error: impl ToString) -> String {
    format!(
        "the file is an archive, but not a readable .xlsx workbook ({}). Save it as .xlsx or CSV",
        error.to_string()
    )
}

/// Unpacks all parts without keeping them, because the sizes that an archive states may be wrong.
fn unpacks_within(bytes: &[u8], bytes_max: u64) -> io::Result<bool> {
    let mut archive = ZipArchive::new(Cursor::new(bytes))?;
    if archive.decompressed_size().is_some_and(|stated| stated > bytes_max.into()) {
        return Ok(false);
    }
    let mut left = bytes_max.saturating_add(1);
    for position in 0..archive.len() {
        left -= io::copy(&mut archive.by_index(position)?.take(left), &mut io::sink())?;
    }
    Ok(left > 0)
}

/// The sheet as CSV. It is empty if the sheet has no content.
fn table(workbook: &mut Workbook, name: &str, bytes_max: u64) -> Result<String, String> {
    let mut cells = workbook.worksheet_cells_reader(name).map_err(unreadable)?;
    // Each row so far, with the column in which it ends.
    let (mut rows, mut bytes): (Vec<(String, u32)>, u64) = (Vec::new(), 0);
    let too_large = || format!("the sheet {name:?} is larger than {bytes_max} bytes as a CSV table");
    while let Some(cell) = cells.next_cell_with_formula().map_err(unreadable)? {
        // A program may have written a formula without its result. Such a cell must not count as empty.
        let formula = cell.formula.filter(|_| cell.value == DataRef::Empty);
        let ((row, column), text) =
            (cell.pos, formula.map_or_else(|| text(&cell.value), |formula| format!("={formula}")));
        if text.is_empty() {
            continue;
        }
        if row >= ROWS_MAX || column >= COLUMNS_MAX {
            return Err(format!(
                "row {}: the sheet has content beyond its first {COLUMNS_MAX} columns",
                u64::from(row) + 1
            ));
        }
        rows.resize(rows.len().max(row as usize + 1), Default::default());
        let (line, ends) = &mut rows[row as usize];
        let bytes_before = line.len();
        let gap = column.checked_sub(*ends).filter(|gap| *gap > 0 || line.is_empty());
        line.extend(std::iter::repeat_n(',', gap.ok_or_else(|| unreadable("its cells are out of order"))? as usize));
        // A line break separates the entries of a list, and a semicolon does the same without shifting the line
        // numbers.
        line.push_str(&format!("\"{}\"", text.trim().replace('"', "\"\"").replace('\r', "").replace('\n', "; ")));
        *ends = column;
        bytes += (line.len() - bytes_before) as u64;
        if bytes > bytes_max {
            return Err(too_large());
        }
    }
    let last = rows.iter().map(|(_, ends)| *ends).max().unwrap_or(0);
    let padding = |(line, ends): &(String, u32)| if line.is_empty() { 0 } else { (last - ends) as usize };
    // One far cell makes every row wide.
    bytes += rows.iter().map(|row| padding(row) as u64 + 1).sum::<u64>();
    if bytes > bytes_max {
        return Err(too_large());
    }
    let mut table = String::with_capacity(bytes as usize);
    for row in rows {
        table.extend([&row.0, &",".repeat(padding(&row)), "\n"]);
    }
    Ok(table)
}

/// A cell's value, written so that it can be read in only one way.
fn text(value: &DataRef<'_>) -> String {
    match value {
        DataRef::Empty => String::new(),
        DataRef::String(text) | DataRef::DurationIso(text) => text.clone(),
        DataRef::SharedString(text) => (*text).to_owned(),
        DataRef::DateTimeIso(text) => text.trim_end_matches("T00:00:00").replace('T', " "),
        DataRef::Bool(truth) => truth.to_string(),
        DataRef::Int(number) => number.to_string(),
        DataRef::Float(number) => decimal(*number),
        DataRef::DateTime(time) => moment(time),
        DataRef::Error(error) => error.to_string(),
    }
}

fn decimal(number: f64) -> String {
    if number.abs() >= 10_f64.powi(DIGITS as i32) {
        // Readers know this form as a number whose last digits are lost.
        return format!("{number:E}").replace('E', "E+");
    }
    let text = format!("{number:.*e}", DIGITS - 1).parse().unwrap_or(number).to_string();
    // With exactly three decimals, the point could be read as a separator of thousands.
    if text.split_once('.').is_some_and(|(_, decimals)| decimals.len() == 3) { text + "0" } else { text }
}

/// A date, a date with a time, or a length of time in milliseconds.
fn moment(time: &ExcelDateTime) -> String {
    if time.is_duration() || time.as_f64() < 1.0 {
        return format!("{:.0}", time.as_f64() * 86_400_000.0);
    }
    match time.to_ymd_hms_milli() {
        (year, month, day, 0, 0, 0, _) => format!("{year}-{month:02}-{day:02}"),
        (year, month, day, hour, minute, second, _) => {
            format!("{year}-{month:02}-{day:02} {hour:02}:{minute:02}:{second:02}")
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use zip::{ZipWriter, write::SimpleFileOptions};

    use super::*;

    fn read_bytes(bytes: &[u8], name: Option<&str>) -> Result<Sheet, String> {
        read(bytes.to_vec(), 1 << 20, 1 << 20, name)
    }

    /// A workbook with these sheets, each given by its name and its rows in XML. Style 1 is a date, and a sheet
    /// with the name `Hidden` is hidden.
    fn workbook(sheets: &[(&str, &str)]) -> Vec<u8> {
        let each = |entry: fn(usize, &str) -> String| -> String {
            sheets.iter().enumerate().map(|(at, (name, _))| entry(at + 1, name)).collect()
        };
        let listed = each(|at, name| {
            let state = if name == "Hidden" { "hidden" } else { "visible" };
            format!(r#"<sheet name="{name}" sheetId="{at}" state="{state}" r:id="s{at}"/>"#)
        });
        let links =
            each(|at, _| format!(r#"<Relationship Id="s{at}" Type="x/worksheet" Target="worksheets/{at}.xml"/>"#));
        let root = r#"<Relationships><Relationship Id="w" Type="x/relationships/officeDocument" Target="xl/workbook.xml"/></Relationships>"#;
        let styles = r#"<styleSheet><cellXfs><xf numFmtId="0"/><xf numFmtId="14"/></cellXfs></styleSheet>"#;
        let mut parts = vec![
            ("_rels/.rels".to_owned(), root.to_owned()),
            ("xl/workbook.xml".to_owned(), format!("<workbook><sheets>{listed}</sheets></workbook>")),
            ("xl/_rels/workbook.xml.rels".to_owned(), format!("<Relationships>{links}</Relationships>")),
            ("xl/styles.xml".to_owned(), styles.to_owned()),
        ];
        for (at, (_, rows)) in sheets.iter().enumerate() {
            parts.push((
                format!("xl/worksheets/{}.xml", at + 1),
                format!("<worksheet><sheetData>{rows}</sheetData></worksheet>"),
            ));
        }
        let mut archive = ZipWriter::new(Cursor::new(Vec::new()));
        for (name, content) in parts {
            archive.start_file(name, SimpleFileOptions::default()).expect("a part begins");
            archive.write_all(content.as_bytes()).expect("it is written");
        }
        archive.finish().expect("it ends").into_inner()
    }

    #[test]
    fn a_sheet_becomes_a_table_with_the_same_row_numbers() {
        let rows = r#"<row r="2"><c r="B2" t="inlineStr"><is><t>12" vinyl&#10;b</t></is></c><c r="D2" s="1"><v>46477</v></c></row>
            <row r="3"><c r="A3"><v>1.125</v></c><c r="B3"><v>0.30000000000000004</v></c><c r="C3" s="1"><v>46477.5</v></c></row>
            <row r="4"><c r="A4"><v>1234567890123456789</v></c><c r="B4" t="e"><v>#REF!</v></c>
            <c r="C4"><f>A3/30</f><v/></c><c r="D4" t="str"><f>""</f><v></v></c></row>"#;
        let bytes = workbook(&[("Empty", ""), ("Plan", rows), ("Other", r#"<row r="1"><c r="A1"><v>7</v></c></row>"#)]);
        let sheet = read_bytes(&bytes, None).expect("it is a workbook");
        let expected = [
            "",
            r#","12"" vinyl; b",,"2027-03-31""#,
            r#""1.1250","0.3","2027-03-31 12:00:00","#,
            r##""1.2345678901234568E+18","#REF!","=A3/30","##,
        ];
        assert_eq!(sheet.text.lines().collect::<Vec<_>>(), expected);
        assert!(sheet.note.is_some_and(|note| note.contains("only \"Plan\" was read")));
        assert_eq!(read_bytes(&bytes, Some("other")), Ok(Sheet { text: "\"7\"\n".into(), note: None }));
        let error = read_bytes(&bytes, Some("March")).expect_err("there is no such sheet");
        assert!(error.contains(r#"Its sheets are ["Empty", "Plan", "Other"]"#), "{error}");
    }

    #[test]
    fn hidden_rows_and_sheets_are_mentioned() {
        let row = |hidden: &str| format!(r#"<row r="1" hidden="{hidden}"><c r="A1"><v>7</v></c></row>"#);
        let read = |sheets: &[(&str, &str)]| {
            let sheet = read_bytes(&workbook(sheets), None).expect("it is a workbook");
            assert_eq!(sheet.text, "\"7\"\n");
            sheet.note.unwrap_or_default()
        };
        assert_eq!(read(&[("Plan", &row("false"))]), "");
        assert!(read(&[("Plan", &row("1"))]).contains("hidden or filtered rows"));
        assert_eq!(read(&[("Hidden", ""), ("Plan", &row("0"))]), r#"the hidden sheets ["Hidden"] were not read"#);
    }

    #[test]
    fn a_workbook_that_unpacks_to_too_much_is_refused() {
        let rows = format!(r#"<row r="1"><c r="A1"><v>7</v></c></row>{}"#, " ".repeat(10_000));
        let read = |unpacked_bytes_max| read(workbook(&[("Plan", &rows)]), 1_000, unpacked_bytes_max, None);
        assert_eq!(read(16_000).expect("it is small enough").text, "\"7\"\n");
        let error = read(8_000).expect_err("it unpacks to more");
        assert!(error.contains("8000 bytes when it is unpacked"), "{error}");
    }

    #[test]
    fn the_limit_of_the_text_counts_empty_cells_and_rows() {
        let (near, far) = (r#"<c r="A1"><v>7</v></c>"#, r#"<c r="IV900"><v>7</v></c>"#);
        let bytes = workbook(&[("Plan", &format!(r#"<row r="1">{near}</row><row r="900">{far}</row>"#))]);
        let text_bytes = 2 * ("\"7\"".len() + 255) + 900;
        let read =
            |bytes_max: usize| read(bytes.clone(), bytes_max as u64, 1 << 20, None).map(|sheet| sheet.text.len());
        assert_eq!(read(text_bytes), Ok(text_bytes));
        assert_eq!(read(text_bytes - 1), Err("the sheet \"Plan\" is larger than 1415 bytes as a CSV table".into()));
    }

    #[test]
    fn other_archives_and_cut_workbooks_are_refused_with_the_cause() {
        let bytes = workbook(&[("Plan", "")]);
        let error = read_bytes(&bytes[..bytes.len() / 2], None).expect_err("it is incomplete");
        assert!(error.contains("not a readable .xlsx workbook"), "{error}");
    }
}
