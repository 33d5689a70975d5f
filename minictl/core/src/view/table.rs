//! Text tables. A column is as wide as its widest cell. Three spaces separate columns, and lines have no trailing
//! spaces.

use super::text;

/// A header and rows.
#[derive(Debug, Clone, Default)]
pub struct Table {
    header: Vec<String>,
    rows: Vec<Vec<String>>,
    widths: Vec<usize>,
}

impl Table {
    /// Creates a table without rows.
    pub fn new(header: &[impl AsRef<str>]) -> Table {
        let header: Vec<String> = header.iter().map(|title| title.as_ref().to_owned()).collect();
        let widths = header.iter().map(|title| title.chars().count()).collect();
        Table { header, rows: Vec::new(), widths }
    }

    /// Returns a table without rows that has one more column on the left. This column is at least `width` characters
    /// wide.
    pub(crate) fn with_first_column(&self, title: &str, width: usize) -> Table {
        let header: Vec<&str> = std::iter::once(title).chain(self.header.iter().map(String::as_str)).collect();
        let mut table = Table::new(&header);
        table.widths.iter_mut().take(1).for_each(|first| *first = width.max(*first));
        table
    }

    /// Adds a row. Escapes the control characters in its cells.
    pub fn row(&mut self, cells: impl IntoIterator<Item = String>) {
        let row: Vec<String> = cells.into_iter().map(|cell| text::line(&cell).into_owned()).collect();
        for (width, cell) in self.widths.iter_mut().zip(&row) {
            *width = (*width).max(cell.chars().count());
        }
        self.rows.push(row);
    }

    /// Whether the table has no rows.
    pub fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }

    /// The line with the column titles.
    pub fn header(&self) -> String {
        self.line(&self.header)
    }

    /// Removes the rows and returns them as lines. The widths stay, so that later rows line up with them.
    pub(crate) fn take_rows(&mut self) -> Vec<String> {
        let rows = std::mem::take(&mut self.rows);
        rows.iter().map(|row| self.line(row)).collect()
    }

    /// The whole table. Each line ends with a line break.
    pub fn render(&self, with_header: bool) -> String {
        let lines = with_header.then_some(&self.header).into_iter().chain(&self.rows);
        lines.map(|row| self.line(row) + "\n").collect()
    }

    fn line(&self, cells: &[String]) -> String {
        let mut line = String::new();
        for (index, (cell, width)) in cells.iter().zip(&self.widths).enumerate() {
            line.push_str(cell);
            if index + 1 < cells.len() {
                let padding = width.saturating_sub(cell.chars().count()) + 3;
                line.extend(std::iter::repeat_n(' ', padding));
            }
        }

        line.truncate(line.trim_end().len());
        line
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn columns_line_up() {
        let mut table = Table::new(&["NAME", "S"]);
        table.row(["a".into(), "Running".into()]);
        table.row(["longer\u{1b}[1m".into(), String::new()]);
        assert_eq!(table.render(true), "NAME              S\na                 Running\nlonger\\u{1b}[1m\n");
        assert_eq!(table.take_rows().len(), 2);
        table.row(["b".into(), "x".into()]);
        assert_eq!(table.render(false), "b                 x\n");
    }
}
