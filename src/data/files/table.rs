//! Tables with a header, as spreadsheets and programs save them: separated by commas, semicolons or tabs.

use std::{
    collections::{HashSet, VecDeque},
    io::{self, BufRead},
};

mod cells;
mod layout;

use andante_formats::{
    name::{is_same, letters},
    text::{LINE_BYTES_MAX, next_line},
    value::clean,
};
pub use cells::Cells;
use cells::Quoting;
pub use layout::{blank_title, is_total, is_total_word};

/// The most columns of a table. A spreadsheet has no more.
const COLUMNS_MAX: usize = 16_384;
/// A reader that allows a title above the header looks for the header among this many lines.
pub const TITLE_LINES_MAX: usize = 30;

/// The name of a column as [`Table::header`] gives it. A line break counts as a space, also where a workbook's reader
/// has made a semicolon of it.
pub fn column_name(header: &str) -> String {
    let header = header.to_lowercase().replace("; ", " ");
    header.split_whitespace().collect::<Vec<_>>().join("_").replace('-', "_")
}

/// Why a table can't be read further.
#[derive(Debug, thiserror::Error)]
pub enum TableError {
    /// The input can't be read.
    #[error("line {line}: {source}")]
    Io {
        /// The line after the last one that was read.
        line: u64,
        /// The system's error.
        source: io::Error,
    },
    /// Two columns have the same name.
    #[error("line {line}: the header names `{name}` twice")]
    RepeatedColumn {
        /// The header's line, from 1.
        line: u64,
        /// The name of the second column.
        name: String,
    },
    /// The header or a row does not fit. Correct the file.
    #[error("line {line}: {detail}")]
    Row {
        /// Where the row begins, from 1.
        line: u64,
        /// What is wrong, and what would be right.
        detail: String,
    },
}

/// The rows of a table. By default, the first error ends them. Holds one row in memory.
pub struct Table {
    input: Box<dyn BufRead + Send>,
    separator: char,
    header: Vec<String>,
    /// Lines read so far.
    line: u64,
    has_failed: bool,
    skips_bad_rows: bool,
    /// The lines after the first one of the current row.
    continued: Vec<String>,
    /// Lines that a bad row has given back.
    unread: VecDeque<String>,
}

/// A row; not all of its fields are empty.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Row {
    /// The line where it begins, from 1.
    pub line: u64,
    /// As many as the header has, each as [`clean`] leaves it.
    pub fields: Vec<String>,
}

/// A value in a format that has lists, such as Parquet or JSON. A missing value is an empty text.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Field {
    /// A single value.
    One(String),
    /// The entries of a list.
    List(Vec<String>),
}

impl Table {
    /// Reads the header. The input is UTF-8 with `\n` at line ends, as [`read`](andante_formats::text::read) gives it.
    ///
    /// # Errors
    /// There is no header, or it has too many columns, or it names a column twice.
    pub fn new(input: Box<dyn BufRead + Send>) -> Result<Self, TableError> {
        let table = Self::with_any_names(input)?;
        let mut seen = HashSet::new();
        // Numbers are no names: this may be a file without a header.
        let mut names = table.header.iter().filter(|name| name.contains(char::is_alphabetic));
        match names.find(|name| !seen.insert(letters(name).collect::<String>())) {
            Some(name) => Err(TableError::RepeatedColumn { line: table.line.max(1), name: name.clone() }),
            None => Ok(table),
        }
    }

    /// Like [`Table::new`], for a reader that uses only some columns, and checks them with [`Table::check_unique`].
    ///
    /// # Errors
    /// There is no header, or it has too many columns.
    pub fn with_any_names(input: Box<dyn BufRead + Send>) -> Result<Self, TableError> {
        let mut table = Table {
            input,
            separator: ',',
            header: Vec::new(),
            line: 0,
            has_failed: false,
            skips_bad_rows: false,
            continued: Vec::new(),
            unread: VecDeque::new(),
        };
        let mut first = loop {
            let Some(line) = table.next_line()? else {
                return Err(table.error("the table is empty. Its first row must name the columns".into()));
            };
            let text = line.trim_matches(|c: char| c.is_whitespace() || ",;\"".contains(c)).to_lowercase();
            // Some spreadsheets begin with a line that tells the separator: the header shows it, too.
            if !text.is_empty() && !text.starts_with("sep=") {
                break line;
            }
        };
        let start = first.trim();
        if matches!(start, "{" | "[") || ["{\"", "[{"].iter().any(|json| start.starts_with(json)) {
            return Err(table.error("this is JSON, but a table with column names in its first row is needed".into()));
        }
        // If the first name has a line break, the separator comes on a later line.
        let mut is_open = start.starts_with('"') && !start[1..].contains('"');
        while is_open
            && first.len() <= LINE_BYTES_MAX
            && let Some(next) = table.next_line()?
        {
            is_open = !next.contains('"');
            first.extend(["\n", &next]);
        }
        table.separator = separator(&first);
        let names = table.row(&first)?.fields;
        if names.len() > COLUMNS_MAX {
            return Err(table.error(format!("the header has more than {COLUMNS_MAX} columns")));
        }
        table.header = names.iter().map(|name| column_name(name)).collect();
        Ok(table)
    }

    /// Checks that no other column has the name of this one.
    ///
    /// # Errors
    /// One has.
    pub fn check_unique(&self, column: usize) -> Result<(), TableError> {
        let name = &self.header[column];
        match self.header.iter().filter(|other| is_same(other, name)).count() {
            1 => Ok(()),
            _ => Err(TableError::RepeatedColumn { line: self.line.max(1), name: name.clone() }),
        }
    }

    /// Lets the rows go on after a bad one. A bad row costs only its first line, so an open quote swallows no other row.
    pub fn skipping_bad_rows(self) -> Self {
        Self { skips_bad_rows: true, ..self }
    }

    /// The names of the columns: trimmed, in lower case, spaces and dashes as `_`. Columns without a name are empty.
    pub fn header(&self) -> &[String] {
        &self.header
    }

    /// The position of a column; `budgetMicros` is `budget_micros`, too.
    pub fn column(&self, name: &str) -> Option<usize> {
        self.header.iter().position(|column| is_same(column, name))
    }

    /// What separates its fields: `,`, `;` or a tab. Where it is `;`, numbers have decimal commas.
    pub fn separator(&self) -> char {
        self.separator
    }

    fn error(&self, detail: String) -> TableError {
        TableError::Row { line: self.line.max(1), detail }
    }

    fn next_line(&mut self) -> Result<Option<String>, TableError> {
        let line = self.unread.pop_front().map_or_else(|| next_line(&mut self.input), |line| Ok(Some(line)));
        let line = line.map_err(|source| TableError::Io { line: self.line + 1, source })?;
        self.line += u64::from(line.is_some());
        Ok(line)
    }

    /// The row that begins with this line.
    fn row(&mut self, first_line: &str) -> Result<Row, TableError> {
        let line = self.line;
        let error = |detail: &str| TableError::Row { line, detail: detail.to_owned() };
        let mut cells = Cells::new(self.separator);
        let mut is_whole = match cells.add(first_line) {
            Ok(is_whole) => is_whole,
            Err(why) => {
                return self.otherwise_quoted(first_line).map(|fields| Row { line, fields }).ok_or_else(|| error(why));
            }
        };
        let mut bytes = first_line.len();
        while !is_whole {
            let next = self.next_line()?;
            self.continued.extend(next.clone());
            let next = next.filter(|next| bytes + next.len() <= LINE_BYTES_MAX);
            let Some(next) = next else { return Err(error("a quote is opened and never closed")) };
            is_whole = cells.add(&next).map_err(error)?;
            bytes += next.len();
        }
        Ok(Row { line, fields: cells.fields() })
    }

    /// The fields of a line with backslashes before its quotes, or with tabs and no quoting.
    fn otherwise_quoted(&self, line: &str) -> Option<Vec<String>> {
        let mut cells = Cells::with_quoting(self.separator, Quoting::Backslash);
        let escaped = (cells.add(line) == Ok(true)).then(|| cells.fields());
        let plain = (self.separator == '\t').then(|| line.split('\t').map(clean).collect());
        escaped.into_iter().chain(plain).find(|fields| fields.len() == self.header.len())
    }

    fn next_row(&mut self) -> Result<Option<Row>, TableError> {
        loop {
            let Some(line) = self.next_line()? else { return Ok(None) };
            self.continued.clear();
            let mut row = self.row(&line)?;
            let columns = self.header.len();
            let fields = row.fields.len();
            // A stray quote can be closed by another one, and the field then holds the rows in between.
            let holds_rows =
                |field: &String| field.contains('\n') && field.matches(self.separator).count() + 1 >= columns;
            let is_row = |line: &String| columns > 2 && line.split(self.separator).count() == columns;
            let is_stray = || self.skips_bad_rows || is_row(&line) && self.continued.iter().all(is_row);
            if !self.continued.is_empty() && row.fields.iter().any(holds_rows) && is_stray() {
                return Err(TableError::Row { line: row.line, detail: "a quote is not closed in its row".into() });
            }
            if row.fields.iter().all(String::is_empty) {
                continue;
            }
            // Some programs end each row with a separator.
            if row.fields.iter().skip(columns).all(String::is_empty) {
                row.fields.truncate(columns);
            }
            if row.fields.len() != columns {
                let detail = wrong_width(self.separator, columns, fields);
                return Err(TableError::Row { line: row.line, detail });
            }
            return Ok(Some(row));
        }
    }
}

impl Iterator for Table {
    type Item = Result<Row, TableError>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.has_failed {
            return None;
        }
        let row = self.next_row().transpose();
        match row {
            Some(Err(TableError::Row { .. })) if self.skips_bad_rows => {
                self.line -= self.continued.len() as u64;
                self.continued.drain(..).rev().for_each(|line| self.unread.push_front(line));
            }
            _ => self.has_failed = matches!(row, Some(Err(_))),
        }
        row
    }
}

/// The message for a row that has another number of fields than the header has columns.
pub fn wrong_width(separator: char, columns: usize, fields: usize) -> String {
    let hint = match separator {
        ',' if fields > columns => ". If a value contains a comma, put it in quotes, like \"0,5\"",
        _ => "",
    };
    format!("expected {columns} fields as in the header, got {fields}{hint}")
}

/// What separates the columns: the most frequent of the separators outside quotes.
fn separator(header: &str) -> char {
    let unquoted: String = header.split('"').step_by(2).collect();
    // Of equals the last one counts.
    ['\t', ';', ','].into_iter().max_by_key(|separator| unquoted.matches(*separator).count()).unwrap_or(',')
}

#[cfg(test)]
mod tests {
    use std::io::Cursor;

    use proptest::prelude::*;

    use super::*;

    fn read(text: &str) -> Result<(Vec<String>, Vec<Row>), String> {
        let table = Table::new(Box::new(Cursor::new(text.to_owned()))).map_err(|e| e.to_string())?;
        let header = table.header().to_vec();
        let rows = table.collect::<Result<Vec<Row>, _>>().map_err(|e| e.to_string())?;
        Ok((header, rows))
    }

    #[test]
    fn a_table_is_the_same_however_it_is_saved() {
        let plain = read("name,price_micros\na,5\n\"b, c\",7\n").expect("is a table");
        assert_eq!(plain.0, ["name", "price_micros"]);
        for text in [
            "name;price_micros\na;5\nb, c;7",
            "name\tprice_micros\na\t5\nb, c\t7\n",
            "\"name\",\"price_micros\"\n\"a\",\"5\"\n\"b, c\",\"7\"\n",
            " Name , Price Micros \n a , 5 \n \"b, c\" , 7 \n",
            "name,\"Price\nmicros\"\na,5\n\"b, c\",7\n",
            "\"name\n\";\"Price; micros\"\na;5\nb, c;7\n",
            "NAME,Price-Micros\na,5\n\"b, c\",7\n",
            "name,price_micros\na,5,\n\"b, c\",7,,\n",
            "sep=;\nname;price_micros\na;5\nb, c;7\n",
        ] {
            let (header, rows) = read(text).unwrap_or_else(|e| panic!("{text:?}: {e}"));
            let fields = |rows: &[Row]| rows.iter().map(|row| row.fields.clone()).collect::<Vec<_>>();
            assert_eq!((header, fields(&rows)), (plain.0.clone(), fields(&plain.1)), "{text:?}");
        }
    }

    #[test]
    fn a_quote_is_also_read_as_databases_write_it() {
        for text in ["a\tb\n1\t\"Tides\" (Live)\n", "a,b\n1,\"\\\"Tides\\\" (Live)\"\n"] {
            assert_eq!(read(text).expect(text).1[0].fields, ["1", "\"Tides\" (Live)"]);
        }
    }

    #[test]
    fn rows_know_their_lines_and_empty_ones_are_skipped() {
        let (_, rows) = read("\n,,\na,b\n\n1,2\n,\n\"x\n\ny \"\"z\"\"\",3\n \n4,5\n,,\n").expect("is a table");
        let row = |line, fields: [&str; 2]| Row { line, fields: fields.map(str::to_owned).into() };
        assert_eq!(rows, [row(5, ["1", "2"]), row(7, ["x\n\ny \"z\"", "3"]), row(11, ["4", "5"])]);
    }

    #[test]
    fn columns_are_found_in_every_spelling() {
        let table = Table::new(Box::new(Cursor::new("budgetMicros,,Track URI,\n"))).expect("is a table");
        for (name, position) in [("budget_micros", Some(0)), ("track_uri", Some(2)), ("name", None)] {
            assert_eq!(table.column(name), position, "{name}");
        }
        assert_eq!(table.header()[2], "track_uri");
    }

    #[test]
    fn what_fits_no_column_is_refused_with_its_line() {
        for (text, expected) in [
            ("", "line 1: the table is empty"),
            ("\n ,,\n", "line 2: the table is empty"),
            (&format!("a{}", ",".repeat(COLUMNS_MAX)), "line 1: the header has more than 16384 columns"),
            ("a,b,A\n", "line 1: the header names `a` twice"),
            ("a,b\n1,2\n0,5,1\n", "line 3: expected 2 fields as in the header, got 3. If a value contains a comma"),
            ("a,b,c\n1,2,\"x\n3,4,y\n5,6,12\"\n", "line 2: a quote is not closed in its row"),
            ("a,b\n\n1\n", "line 3: expected 2 fields as in the header, got 1"),
            ("a,b\n1,\"x\n2,3\n", "line 2: a quote is opened and never closed"),
            ("a,b\n1,\"x\n2,\"y\"\n", "line 2: a quote inside a quoted field must be doubled"),
            ("a,b\n1,\"12\" vinyl\"\n", "line 2: a quote inside a quoted field must be doubled"),
        ] {
            let error = read(text).expect_err(text);
            assert!(error.starts_with(expected), "{text:?}: {error}");
        }
        let mut table = Table::new(Box::new(Cursor::new("a,b\n1\n1,2\n"))).expect("is a table");
        assert!(table.next().is_some_and(|row| row.is_err()));
        assert!(table.next().is_none(), "an error ends the rows");
    }

    #[test]
    fn an_open_quote_does_not_fill_the_memory() {
        let text = format!("a,b\n1,\"x\n{}", "2,3\n".repeat(LINE_BYTES_MAX));
        assert_eq!(read(&text).expect_err("is open"), "line 2: a quote is opened and never closed");
    }

    proptest! {
        #[test]
        fn any_text_has_rows_as_wide_as_its_header_or_an_error_with_a_line(text in "[a-c,;\t\n\" é]{0,24}") {
            match read(&text) {
                Ok((header, rows)) => prop_assert!(rows.iter().all(|row| row.fields.len() == header.len())),
                Err(error) => prop_assert!(error.starts_with("line "), "{error}"),
            }
        }

        #[test]
        fn a_quoted_field_comes_back(field in "[a,;\t\n\" é]{0,12}") {
            let (_, rows) = read(&format!("a,b\n1,\"{}\"\n", field.replace('"', "\"\""))).expect("is a table");
            prop_assert_eq!(rows, [Row { line: 2, fields: vec!["1".to_owned(), clean(&field)] }]);
        }
    }
}
