//! Aligned columns, and `name = value` lists.

use textwrap::core::display_width;

use super::style::{Paint, Style, printable};
use super::{nomad, wrap};

/// The columns that a narrow terminal leaves out, the least useful first.
const LEAST_USEFUL: &[&str] = &[
    "RaftProtocol",
    "Class",
    "Region",
    "Node Pool",
    "DC",
    "Datacenter",
    "Priority",
    "Port",
    "Eval ID",
    "Mode",
    "At",
    "Modified",
    "Submit Date",
    "Created",
    "Unknown",
    "Lost",
    "Placed",
    "Platform",
    "Last Used",
    "Roles",
    "Meta",
    "Submitted",
    "Author",
    "Tags",
    "Node ID",
    "Eligibility",
];

/// The texts of a column are not wrapped to fewer characters than this.
const MIN_WRAPPED_WIDTH: usize = 24;

const GAP: usize = 2;

/// One cell: its text and how to paint it.
#[derive(Debug, Clone)]
pub struct Cell {
    text: String,
    paint: Paint,
}

impl Cell {
    /// A status word in its colour.
    pub fn status(status: &(impl AsRef<str> + ?Sized)) -> Self {
        let status = status.as_ref();
        Self { text: printable(status), paint: Paint::for_status(status) }
    }

    pub fn painted(paint: Paint, text: &str) -> Self {
        Self { text: printable(text), paint }
    }

    /// Replaces the text and keeps the colour.
    pub fn with_text(self, text: &str) -> Self {
        Self { text: printable(text), ..self }
    }

    fn width(&self) -> usize {
        display_width(&self.text)
    }
}

impl From<&str> for Cell {
    fn from(text: &str) -> Self {
        Self { text: printable(text), paint: Paint::Plain }
    }
}

impl From<&String> for Cell {
    fn from(text: &String) -> Self {
        text.as_str().into()
    }
}

impl From<String> for Cell {
    fn from(text: String) -> Self {
        text.as_str().into()
    }
}

macro_rules! cell_from_number {
    ($($number:ty),*) => {
        $(impl From<$number> for Cell {
            fn from(number: $number) -> Self {
                number.to_string().into()
            }
        })*
    };
}
cell_from_number!(u16, u64, i64, bool);

/// Rows under a header, two spaces between columns.
#[derive(Debug, Clone)]
pub struct Table {
    rows: Vec<Vec<Cell>>,
}

impl Table {
    pub fn new<const N: usize>(header: [&str; N]) -> Self {
        let header = header.into_iter().map(|text| Cell { text: text.to_owned(), paint: Paint::Bold }).collect();
        Self { rows: vec![header] }
    }

    pub fn row<const N: usize>(&mut self, cells: [Cell; N]) {
        debug_assert_eq!(N, self.rows[0].len(), "a row has as many cells as the header");
        self.rows.push(cells.into());
    }

    /// Adds a column on the right. `cells` must have one cell for each row.
    pub fn column(&mut self, title: &str, cells: impl IntoIterator<Item = Cell>) {
        let header = Cell { text: title.to_owned(), paint: Paint::Bold };
        for (row, cell) in self.rows.iter_mut().zip(std::iter::once(header).chain(cells)) {
            row.push(cell);
        }
    }

    /// In Nomad's forms, the table with the columns of `layout`: see [`parts`]. Empty cells are `<none>`, so that scripts can count columns.
    pub fn for_nomad(self, layout: &str) -> Self {
        if nomad::is_active() { self.arranged(layout) } else { self }
    }

    fn arranged(&self, layout: &str) -> Self {
        let mut arranged = Self { rows: vec![Vec::new(); self.rows.len()] };
        for (title, source, is_optional) in parts(layout) {
            let found = self.rows[0].iter().position(|header| header.text == source);
            if found.is_some() || !is_optional {
                let cell = |row: &Vec<Cell>| found.map(|column| row[column].clone()).filter(|cell| !cell.text.is_empty());
                arranged.column(title, self.rows[1..].iter().map(|row| cell(row).unwrap_or_else(|| "<none>".into())));
            }
        }
        arranged
    }

    /// True when there is nothing under the header.
    pub fn is_empty(&self) -> bool {
        self.rows.len() == 1
    }

    /// As [`Self::render`], or `empty` when there is nothing under the header.
    pub fn render_or(&self, empty: &str, style: Style) -> String {
        if self.is_empty() { empty.to_owned() } else { self.render(style) }
    }

    /// One line per row, without a line break at the end. On a narrow terminal, columns are left out and long texts are wrapped.
    pub fn render(&self, style: Style) -> String {
        let Some(columns) = self.layout(style.width) else { return self.render_records(style) };
        let mut lines: Vec<String> = self.rows.iter().flat_map(|row| render_row(row, &columns, style)).collect();
        let is_shown = |position: usize| columns.iter().any(|column| column.position == position);
        let missed = (0..self.rows[0].len()).filter(|position| !is_shown(*position) && self.is_informative(*position));
        let hidden: Vec<&str> = missed.map(|position| self.rows[0][position].text.as_str()).collect();
        if !hidden.is_empty() {
            lines.push(wrap::after("(", &format!("a wider terminal or a pipe also shows {})", hidden.join(", ")), style.width));
        }
        lines.join("\n")
    }

    /// Nobody misses a column of little use that has the same text in all rows.
    fn is_informative(&self, position: usize) -> bool {
        self.rows[1..].windows(2).any(|pair| pair[0][position].text != pair[1][position].text)
    }

    /// Each row as a list, which loses nothing.
    fn render_records(&self, style: Style) -> String {
        let record = |row: &Vec<Cell>| {
            let rows = self.rows[0].iter().zip(row).map(|(title, cell)| (title.text.clone(), cell.clone())).collect();
            Pairs { rows }.render(style)
        };
        self.rows[1..].iter().map(record).collect::<Vec<_>>().join("\n\n")
    }

    /// The columns that fit into `width`. `None` if the useful ones do not.
    fn layout(&self, width: Option<usize>) -> Option<Vec<Column>> {
        let cells = |position: usize| self.rows.iter().map(move |row| &row[position]);
        let whole = |position| Column { position, width: cells(position).map(Cell::width).max().unwrap_or(0) };
        let mut columns: Vec<Column> = (0..self.rows[0].len()).map(whole).collect();
        let Some(width) = width else { return Some(columns) };
        let excess = |columns: &[Column]| columns.iter().map(|column| column.width + GAP).sum::<usize>().saturating_sub(width + GAP);
        for title in LEAST_USEFUL {
            if excess(&columns) > 0 {
                columns.retain(|column| column.position == 0 || self.rows[0][column.position].text != *title);
            }
        }
        if excess(&columns) == 0 {
            return Some(columns);
        }
        let wrapped = |position: usize| {
            let lines = cells(position).flat_map(|cell| wrap::lines(&cell.text, MIN_WRAPPED_WIDTH));
            Column { position, width: lines.map(|line| display_width(&line)).max().unwrap_or(0) }
        };
        let mut narrow: Vec<Column> = columns.iter().map(|column| wrapped(column.position)).collect();
        if excess(&narrow) > 0 {
            return None;
        }
        let mut spare = (width + GAP).saturating_sub(narrow.iter().map(|column| column.width + GAP).sum());
        for column in &mut narrow {
            let added = spare.min(whole(column.position).width.saturating_sub(column.width));
            column.width += added;
            spare -= added;
        }
        Some(narrow)
    }
}

struct Column {
    /// Among all columns of the table.
    position: usize,
    width: usize,
}

fn render_row(row: &[Cell], columns: &[Column], style: Style) -> Vec<String> {
    let lines_of = |column: &Column| match &row[column.position] {
        cell if cell.width() <= column.width => vec![cell.text.clone()],
        cell => wrap::lines(&cell.text, column.width),
    };
    let texts: Vec<Vec<String>> = columns.iter().map(lines_of).collect();
    let line = |number: usize| {
        let mut line = String::new();
        for (column, lines) in columns.iter().zip(&texts) {
            let text = lines.get(number).map_or("", String::as_str);
            line += &style.paint(row[column.position].paint, text);
            line += &" ".repeat(column.width.saturating_sub(display_width(text)) + GAP);
        }
        line.trim_end().to_owned()
    };
    (0..texts.iter().map(Vec::len).max().unwrap_or(0)).map(line).collect()
}

/// `name = value` lines with aligned equals signs. An empty value is shown as `<none>`.
#[derive(Debug, Clone, Default)]
pub struct Pairs {
    rows: Vec<(String, Cell)>,
}

impl Pairs {
    pub fn add(&mut self, name: &str, value: impl Into<Cell>) {
        self.push(name, value.into());
    }

    fn push(&mut self, name: &str, value: Cell) {
        self.rows.push((name.to_owned(), value));
    }

    /// In Nomad's forms, the pairs of `layout`: see [`parts`].
    pub fn for_nomad(self, layout: &str) -> Self {
        if nomad::is_active() { self.arranged(layout) } else { self }
    }

    pub fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }

    /// The pairs of `layout`: see [`parts`].
    pub fn arranged(&self, layout: &str) -> Self {
        let mut arranged = Self::default();
        for (title, source, is_optional) in parts(layout) {
            match self.rows.iter().find(|(name, _)| name == source) {
                Some((_, value)) => arranged.push(title, value.clone()),
                None if is_optional => {}
                None => arranged.add(title, ""),
            }
        }
        arranged
    }

    /// Adds the pair only when there is a value.
    pub fn add_some(&mut self, name: &str, value: &str) {
        if !value.is_empty() {
            self.add(name, value);
        }
    }

    pub fn render(&self, style: Style) -> String {
        let width = self.rows.iter().map(|(name, _)| name.len()).max().unwrap_or(0);
        let lines = self.rows.iter().map(|(name, cell)| {
            let value = if cell.text.is_empty() { "<none>".to_owned() } else { style.paint(cell.paint, &cell.text) };
            wrap::after(&format!("{}{} = ", style.bold(name), " ".repeat(width - name.len())), &value, style.width)
        });
        lines.collect::<Vec<_>>().join("\n")
    }
}

/// Reads a layout such as `ID|Job ID=Job|Canary?`. Yields each title, the title that it has so far, and whether it is left out if it is
/// missing.
fn parts(layout: &str) -> impl Iterator<Item = (&str, &str, bool)> {
    layout.split('|').map(|part| {
        let names = part.trim_end_matches('?');
        let (title, source) = names.split_once('=').unwrap_or((names, names));
        (title, source, part.ends_with('?'))
    })
}

/// A bold title followed by `body`.
pub fn section(style: Style, title: &str, body: &str) -> String {
    format!("\n{}\n{body}\n", style.bold(title))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn columns_are_aligned_by_visible_width() {
        let mut table = Table::new(["ID", "Status", "Node"]);
        table.row(["übung".into(), Cell::status("running"), "n1".into()]);
        table.row(["a".into(), Cell::status("failed"), "".into()]);
        assert_eq!(table.render(Style::PLAIN), "ID     Status   Node\nübung  running  n1\na      failed");

        let colour = Style { has_colour: true, width: None };
        let painted = table.render(colour);
        assert!(painted.contains("\x1b[32mrunning\x1b[0m  n1"), "{painted:?}");
        assert!(painted.contains("\x1b[31mfailed\x1b[0m"), "{painted:?}");
    }

    #[test]
    fn a_narrow_terminal_leaves_out_columns_and_wraps_texts() {
        let mut table = Table::new(["ID", "Priority", "Message", "Checksum", "Status"]);
        table.row([
            "web".into(),
            "50".into(),
            "the task has used more memory than it may".into(),
            "0a1b2c3d".into(),
            Cell::status("failed"),
        ]);
        let lines = |width| table.render(Style { has_colour: false, width: Some(width) }).lines().map(str::to_owned).collect::<Vec<_>>();
        assert_eq!(lines(74).join("\n"), table.render(Style::PLAIN));
        assert_eq!(lines(73)[1..], ["web  the task has used more memory than it may  0a1b2c3d  failed"]);
        assert_eq!(lines(50)[1..3], ["web  the task has used more       0a1b2c3d  failed", "     memory than it may"]);
        assert_eq!(lines(40)[4..], ["Checksum = 0a1b2c3d", "Status   = failed"]);

        table.row(["api".into(), "70".into(), "".into(), "".into(), Cell::status("failed")]);
        let text = table.render(Style { has_colour: false, width: Some(73) });
        assert!(text.ends_with("(a wider terminal or a pipe also shows Priority)"), "{text}");
    }

    #[test]
    fn cells_hold_one_line() {
        let mut table = Table::new(["A", "B"]);
        table.row(["x\ny".into(), 3_u64.into()]);
        assert_eq!(table.render(Style::PLAIN), "A    B\nx y  3");
    }

    #[test]
    fn a_layout_selects_renames_and_fills() {
        let layout = "Job ID=Job|Missing|Absent?|ID?";
        let mut table = Table::new(["ID", "Own", "Job"]);
        table.row(["", "x", "web"].map(Cell::from));
        assert_eq!(table.arranged(layout).render(Style::PLAIN), "Job ID  Missing  ID\nweb     <none>   <none>");
        let mut pairs = Pairs::default();
        pairs.add("Own", "x");
        pairs.add("Job", "web");
        assert_eq!(pairs.arranged(layout).render(Style::PLAIN), "Job ID  = web\nMissing = <none>");
    }

    #[test]
    fn pairs_line_up_and_name_what_is_missing() {
        let mut pairs = Pairs::default();
        pairs.add("ID", "web");
        pairs.add("Node Pool", "");
        pairs.add_some("Meta", "");
        assert_eq!(pairs.render(Style::PLAIN), "ID        = web\nNode Pool = <none>");
    }
}
