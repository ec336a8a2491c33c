//! Reads what the library for workbooks does not report: the formats of cells, hidden rows, and whether formulas were
//! calculated. The names of the elements are those of ECMA-376, part 1, chapter 18.

use std::{
    collections::HashMap,
    io::{self, BufReader, Cursor},
};

use quick_xml::{
    Reader, XmlVersion,
    events::{BytesStart, Event},
};
use zip::ZipArchive;

use super::format::Format;

/// The row and the column of a cell, both from 0.
pub(super) type Place = (u32, u32);

#[derive(Debug, Clone, Default)]
pub(super) struct Style {
    pub(super) format: Format,
    pub(super) is_struck: bool,
}

/// The parts of a workbook.
pub(super) struct Parts<'a> {
    archive: Archive<'a>,
    /// The path of each sheet, in the order of the workbook.
    sheet_paths: Vec<String>,
    pub(super) styles: Vec<Style>,
    /// Whether the program that wrote the file asks for all formulas to be calculated when it is opened.
    pub(super) needs_calculation: bool,
}

/// The layout of one sheet.
#[derive(Default)]
pub(super) struct Layout {
    /// The place and the style of every cell, in the order of the file.
    pub(super) cells: Vec<(Place, u32)>,
    /// The first and the last cell of each merged range.
    pub(super) merged: Vec<(Place, Place)>,
    pub(super) hides_rows: bool,
}

impl<'a> Parts<'a> {
    pub(super) fn new(bytes: &'a [u8]) -> io::Result<Self> {
        let mut archive = Archive::new(bytes)?;
        let mut folder = "xl/".to_owned();
        archive.each("_rels/.rels", |_, link| {
            if link.get("Type").is_some_and(|kind| kind.ends_with("/officeDocument")) {
                folder = link.get("Target").unwrap_or_default();
                folder.truncate(folder.rfind('/').map_or(0, |slash| slash + 1));
            }
        })?;
        let mut targets = HashMap::new();
        archive.each(&format!("{folder}_rels/workbook.xml.rels"), |_, link| {
            let path = |target: String| if target.starts_with('/') { target } else { format!("{folder}{target}") };
            targets.extend(link.get("Id").zip(link.get("Target").map(path)));
        })?;
        let mut sheet_paths = Vec::new();
        let mut needs_calculation = false;
        archive.each(&format!("{folder}workbook.xml"), |_, element| match element.name() {
            "sheet" => sheet_paths.push(element.get("id").and_then(|id| targets.get(&id).cloned()).unwrap_or_default()),
            "calcPr" => needs_calculation = element.flag("fullCalcOnLoad").unwrap_or(false),
            _ => {}
        })?;
        let styles = styles(&mut archive, &format!("{folder}styles.xml"))?;
        Ok(Self { archive, sheet_paths, styles, needs_calculation })
    }

    /// The layout of the sheet at this position in the workbook.
    pub(super) fn layout(&mut self, position: usize) -> io::Result<Layout> {
        let mut layout = Layout::default();
        let mut rows = 0_u32;
        let mut column = 0_u32;
        let path = self.sheet_paths.get(position).map_or("", String::as_str);
        // A row or a cell without an address follows the previous one.
        self.archive.each(path, |section, element| match (section, element.name()) {
            ("sheetData", "row") => {
                (rows, column) = (element.number("r").unwrap_or(rows.saturating_add(1)), 0);
                layout.hides_rows |= element.flag("hidden").unwrap_or(false);
            }
            ("sheetData", "c") => {
                let at = element.get("r").and_then(|address| place(&address));
                let at = at.unwrap_or((rows.saturating_sub(1), column));
                layout.cells.push((at, element.number("s").unwrap_or(0)));
                column = at.1.saturating_add(1);
            }
            ("mergeCells", "mergeCell") => {
                let range = element.get("ref").unwrap_or_default();
                layout.merged.extend(range.split_once(':').and_then(|(first, last)| place(first).zip(place(last))));
            }
            _ => {}
        })?;
        Ok(layout)
    }
}

fn styles(archive: &mut Archive<'_>, path: &str) -> io::Result<Vec<Style>> {
    let mut formats = HashMap::new();
    let mut struck_fonts = Vec::new();
    let mut ids = Vec::new();
    archive.each(path, |section, element| match (section, element.name()) {
        ("numFmts", "numFmt") => {
            formats.extend(element.number("numFmtId").zip(element.get("formatCode").map(|code| Format::new(&code))));
        }
        ("fonts", "font") => struck_fonts.push(false),
        ("fonts", "strike") => {
            struck_fonts.last_mut().into_iter().for_each(|font| *font = element.flag("val").unwrap_or(true));
        }
        ("cellXfs", "xf") => ids.push(["numFmtId", "fontId"].map(|name| element.number(name).unwrap_or(0))),
        _ => {}
    })?;
    let style = |[format, font]: [u32; 2]| Style {
        format: formats.get(&format).cloned().unwrap_or_else(|| Format::built_in(format)),
        is_struck: struck_fonts.get(font as usize) == Some(&true),
    };
    Ok(ids.into_iter().map(style).collect())
}

/// Reads an address such as `AB12`.
fn place(address: &str) -> Option<Place> {
    let address = address.replace('$', "");
    let (letters, digits) = address.split_at(address.find(|c: char| !c.is_ascii_alphabetic())?);
    let column = letters
        .bytes()
        .try_fold(0_u32, |sum, letter| sum.checked_mul(26)?.checked_add((letter.to_ascii_uppercase() - b'@').into()))?;
    Some((digits.parse::<u32>().ok()?.checked_sub(1)?, column.checked_sub(1)?))
}

struct Archive<'a> {
    zip: ZipArchive<Cursor<&'a [u8]>>,
    /// The position of each part, by its [`plain`] path.
    positions: HashMap<String, usize>,
}

/// Programs differ in the case and the slashes of a path.
fn plain(path: &str) -> String {
    path.replace('\\', "/").trim_start_matches('/').to_ascii_lowercase()
}

impl<'a> Archive<'a> {
    fn new(bytes: &'a [u8]) -> io::Result<Self> {
        let zip = ZipArchive::new(Cursor::new(bytes))?;
        let positions = (0..zip.len()).filter_map(|at| Some((plain(&zip.name_for_index(at)?.ok()?), at))).collect();
        Ok(Self { zip, positions })
    }

    /// Visits each element of a part with the name of its section, which is the child of the root that contains it. A
    /// missing part has no elements.
    fn each(&mut self, path: &str, mut visit: impl FnMut(&str, Element<'_>)) -> io::Result<()> {
        let Some(position) = self.positions.get(&plain(path)) else { return Ok(()) };
        let mut reader = Reader::from_reader(BufReader::new(self.zip.by_index(*position)?));
        let config = reader.config_mut();
        (config.expand_empty_elements, config.check_end_names) = (true, false);
        let mut buffer = Vec::new();
        let mut section = String::new();
        let mut depth = 0_usize;
        loop {
            buffer.clear();
            match reader.read_event_into(&mut buffer).map_err(io::Error::other)? {
                Event::Start(tag) => {
                    depth += 1;
                    if depth == 2 {
                        section = tag.local_name().into_inner().to_owned();
                    }
                    visit(&section, Element { tag });
                }
                Event::End(_) => depth = depth.saturating_sub(1),
                Event::Eof => return Ok(()),
                _ => {}
            }
        }
    }
}

struct Element<'a> {
    tag: BytesStart<'a>,
}

impl Element<'_> {
    fn name(&self) -> &str {
        self.tag.local_name().into_inner()
    }

    /// The attribute with this name, in any namespace.
    fn get(&self, name: &str) -> Option<String> {
        let mut all = self.tag.attributes();
        let found = all.with_checks(false).flatten().find(|one| one.key.local_name().into_inner() == name)?;
        Some(found.normalized_value(XmlVersion::Implicit1_0).ok()?.into_owned())
    }

    fn number(&self, name: &str) -> Option<u32> {
        self.get(name)?.parse().ok()
    }

    fn flag(&self, name: &str) -> Option<bool> {
        self.get(name).map(|value| matches!(value.as_str(), "1" | "true"))
    }
}
