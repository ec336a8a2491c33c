//! Turns one sheet of an `.xlsx` workbook into a CSV table. This code runs only in the process that
//! [`child`](super::child) starts.
//!
//! The library reads the values. `parts` reads the styles and the layout, `format` applies a style to a number, and
//! `grid` holds the cells.

mod format;
mod grid;
mod parts;

use std::io::{self, Cursor, Read as _};

use calamine::{DataRef, Reader as _, SheetType, SheetVisible, Xlsx, XlsxError};
use zip::ZipArchive;

use self::{
    format::Format,
    grid::{Cell, Grid},
    parts::{Layout, Parts, Style},
};
use super::{Choice, Sheet, Trait};

type Workbook<'a> = Xlsx<Cursor<&'a [u8]>>;

pub(super) fn read(bytes: &[u8], bytes_max: u64, unpacked_bytes_max: u64, choice: &Choice) -> Result<Sheet, String> {
    if !unpacks_within(bytes, unpacked_bytes_max).map_err(unreadable)? {
        return Err(format!(
            "the workbook is larger than {unpacked_bytes_max} bytes when it is unpacked. Save the sheet as \"CSV UTF-8\""
        ));
    }
    let mut workbook: Workbook<'_> = Xlsx::new(Cursor::new(bytes)).map_err(unreadable)?;
    let mut parts = Parts::new(bytes).map_err(unreadable)?;
    let all = workbook.sheets_metadata().to_vec();
    let wanted = choice.name.as_deref();
    let is_wanted = |name: &str| wanted.is_some_and(|wanted| wanted.to_lowercase() == name.to_lowercase());
    let (tables, charts): (Vec<_>, Vec<_>) = all.iter().zip(0..).partition(|(one, _)| one.typ == SheetType::WorkSheet);
    let (sheets, hidden): (Vec<_>, Vec<_>) =
        tables.into_iter().partition(|(one, _)| wanted.is_some() || one.visible == SheetVisible::Visible);
    let [names, hidden, charts] =
        [&sheets, &hidden, &charts].map(|sheets| Vec::from_iter(sheets.iter().map(|(one, _)| one.name.as_str())));
    if let Some(chart) = charts.iter().find(|name| is_wanted(name)) {
        return Err(format!("the sheet {chart:?} is a chart. The sheets with cells are {names:?}"));
    }

    let mut chosen = None;
    for (sheet, position) in sheets.iter().filter(|(one, _)| wanted.is_none() || is_wanted(&one.name)) {
        let layout = parts.layout(*position).map_err(unreadable)?;
        let grid = grid(&mut workbook, &parts, &layout, Grid::new(&sheet.name, bytes_max))?;
        let is_match = !grid.is_empty() && (choice.key_columns.is_empty() || grid.has_header(choice));
        if is_match || (chosen.is_none() && !grid.is_empty()) {
            chosen = Some((grid, layout.hides_rows));
        }
        if is_match {
            break;
        }
    }
    let Some((grid, hides_rows)) = chosen else {
        let sheet = wanted.map_or("sheet".to_owned(), |wanted| format!("sheet {wanted:?}"));
        return Err(format!("the workbook has no {sheet} with content. Its sheets are {names:?}"));
    };
    let name = grid.name;
    let notes = [
        (wanted.is_none() && names.len() > 1).then(|| {
            format!("of the workbook's sheets {names:?}, only {name:?} was read. Name another sheet to read that one")
        }),
        (!hidden.is_empty()).then(|| format!("the hidden sheets {hidden:?} were not read")),
        hides_rows.then(|| "the sheet has hidden or filtered rows, which are read like all others".to_owned()),
    ];
    let note = notes.into_iter().flatten().reduce(|first, next| format!("{first}; {next}"));
    Ok(Sheet { note, ..grid.into_sheet()? })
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

/// Fills a grid with the cells of its sheet.
fn grid<'a>(
    workbook: &mut Workbook<'_>,
    parts: &Parts<'_>,
    layout: &Layout,
    mut grid: Grid<'a>,
) -> Result<Grid<'a>, String> {
    let is_1904 = workbook.has_1904_epoch();
    let plain = Style::default();
    let mut values = workbook.worksheet_cells_reader(grid.name).map_err(unreadable)?;
    let mut cells = layout.cells.iter();
    loop {
        let (value, formula) = match values.next_cell_with_formula() {
            Ok(Some(cell)) => (cell.value, cell.formula),
            Ok(None) => break,
            // The library does not know newer errors such as `#SPILL!`, but it can go on with the next cell.
            Err(XlsxError::CellError(error)) => (DataRef::String(error), Some(String::new())),
            Err(error) => return Err(unreadable(error)),
        };
        let (place, style) = cells.next().ok_or_else(|| unreadable("it has cells outside its sheet's data"))?;
        let style = parts.styles.get(*style as usize).unwrap_or(&plain);
        let mut cell = match &formula {
            Some(formula) if lacks_result(&value, parts.needs_calculation) => {
                Cell { text: format!("={formula}"), traits: vec![Trait::Uncalculated] }
            }
            _ => cell(&value, &style.format, is_1904),
        };
        // A line break separates the entries of a list, and a semicolon does the same without shifting the line
        // numbers.
        cell.text = cell.text.trim().replace('\r', "").replace('\n', "; ");
        if !cell.text.is_empty() {
            cell.traits.extend(formula.map(|_| Trait::Formula));
            cell.traits.extend(style.is_struck.then_some(Trait::Struck));
            grid.set(*place, cell)?;
        }
    }
    grid.merge(&layout.merged)?;
    Ok(grid)
}

/// Whether this value of a formula is only a placeholder. A program that cannot calculate writes either no value or 0.
fn lacks_result(value: &DataRef<'_>, needs_calculation: bool) -> bool {
    *value == DataRef::Empty || (needs_calculation && number(value) == Some(0.0))
}

fn number(value: &DataRef<'_>) -> Option<f64> {
    match value {
        DataRef::Int(number) => Some(*number as f64),
        DataRef::Float(number) => Some(*number),
        DataRef::DateTime(time) => Some(time.as_f64()),
        _ => None,
    }
}

fn cell(value: &DataRef<'_>, format: &Format, is_1904: bool) -> Cell {
    let (text, traits) = match value {
        DataRef::String(text) | DataRef::DurationIso(text) => (text.clone(), Vec::new()),
        DataRef::SharedString(text) => ((*text).to_owned(), Vec::new()),
        DataRef::DateTimeIso(text) => {
            let day = text.split_once("T00:00:00").filter(|(_, rest)| rest.chars().all(|c| matches!(c, '.' | '0')));
            let day = day.filter(|_| *format != Format::Date { has_clock: true });
            (day.map_or_else(|| text.replace('T', " "), |(day, _)| day.to_owned()), vec![Trait::Time])
        }
        DataRef::Bool(truth) => (truth.to_string(), Vec::new()),
        DataRef::Error(error) => (error.to_string(), Vec::new()),
        _ => number(value).map(|number| format.show(number, is_1904)).unwrap_or_default(),
    };
    Cell { text, traits }
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use zip::{ZipWriter, write::SimpleFileOptions};

    use super::*;

    fn read_bytes(bytes: &[u8], name: Option<&str>) -> Result<Sheet, String> {
        read(bytes, 1 << 20, 1 << 20, &Choice { name: name.map(str::to_owned), ..Choice::default() })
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
        assert_eq!(read_bytes(&bytes, Some("other")), Ok(Sheet::from("\"7\"\n".to_owned())));
        let error = read_bytes(&bytes, Some("March")).expect_err("there is no such sheet");
        assert!(error.contains(r#"Its sheets are ["Empty", "Plan", "Other"]"#), "{error}");
    }

    #[test]
    fn the_cells_after_an_error_that_the_library_does_not_know_keep_their_places() {
        let rows = r#"<row><c t="e"><f>A2:A9</f><v>#SPILL!</v></c><c s="1"><v>46477</v></c></row>"#;
        let sheet = read_bytes(&workbook(&[("Plan", rows)]), None).expect("it is a workbook");
        assert_eq!(sheet.text, "\"#SPILL!\",\"2027-03-31\"\n");
        assert_eq!(sheet.traits.0, [(1, 0, Trait::Formula), (1, 1, Trait::Time)]);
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
        let read =
            |unpacked_bytes_max| read(&workbook(&[("Plan", &rows)]), 1_000, unpacked_bytes_max, &Choice::default());
        assert_eq!(read(16_000).expect("it is small enough").text, "\"7\"\n");
        let error = read(8_000).expect_err("it unpacks to more");
        assert!(error.contains("8000 bytes when it is unpacked"), "{error}");
    }

    #[test]
    fn the_limit_of_the_text_counts_empty_cells_and_rows() {
        let near = r#"<c r="A1"><v>7</v></c>"#;
        let far = r#"<c r="IV900"><v>7</v></c>"#;
        let bytes = workbook(&[("Plan", &format!(r#"<row r="1">{near}</row><row r="900">{far}</row>"#))]);
        let text_bytes = 2 * ("\"7\"".len() + 255) + 900;
        let read = |bytes_max: usize| {
            read(&bytes, bytes_max as u64, 1 << 20, &Choice::default()).map(|sheet| sheet.text.len())
        };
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
