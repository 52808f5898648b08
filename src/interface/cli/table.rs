//! Aligned columns, and `name = value` lists.

use super::nomad;
use super::style::{Paint, Style, printable};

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

    /// Replaces the text and keeps the colour.
    pub fn with_text(self, text: &str) -> Self {
        Self { text: printable(text), ..self }
    }

    fn width(&self) -> usize {
        self.text.chars().count()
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

    /// One line per row, without a line break at the end.
    pub fn render(&self, style: Style) -> String {
        let columns = self.rows[0].len();
        let widths: Vec<usize> = (0..columns).map(|column| self.rows.iter().map(|row| row[column].width()).max().unwrap_or(0)).collect();
        let lines = self.rows.iter().map(|row| {
            let mut line = String::new();
            for (column, cell) in row.iter().enumerate() {
                line.push_str(&style.paint(cell.paint, &cell.text));
                if column + 1 < columns {
                    line.push_str(&" ".repeat(widths[column] - cell.width() + 2));
                }
            }
            line.trim_end().to_owned()
        });
        lines.collect::<Vec<_>>().join("\n")
    }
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

    fn arranged(&self, layout: &str) -> Self {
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
            format!("{}{} = {value}", style.bold(name), " ".repeat(width - name.len()))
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

        let colour = Style::detect(false, true, |_| None);
        let painted = table.render(colour);
        assert!(painted.contains("\x1b[32mrunning\x1b[0m  n1"), "{painted:?}");
        assert!(painted.contains("\x1b[31mfailed\x1b[0m"), "{painted:?}");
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
