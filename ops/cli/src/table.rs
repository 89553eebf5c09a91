//! Tables with one line per row, fitted to the terminal.
//!
//! A table that is too wide first drops optional columns, then shortens text. Ids are never shortened, because users
//! copy them.

use comfy_table::presets::NOTHING;
use comfy_table::{Attribute, Cell, CellAlignment, Color, ContentArrangement, Row, Table};
use unicode_width::UnicodeWidthStr;

use crate::text::{Style, Tone, shorten};

/// Spaces between columns.
const GAP: usize = 2;

type TableRow = Vec<TableCell>;

#[derive(Clone, Copy, Debug)]
pub(crate) struct TableColumn<'a> {
    title: &'a str,
    rank: u8,
    least: Option<usize>,
    right: bool,
}

impl<'a> TableColumn<'a> {
    /// Creates a column that is always shown in full.
    pub(crate) const fn new(title: &'a str) -> Self {
        Self { title, rank: 0, least: None, right: false }
    }

    /// Lets a narrow table drop the column. The highest `rank` is dropped first.
    pub(crate) const fn optional(self, rank: u8) -> Self {
        Self { rank, ..self }
    }

    /// Lets a narrow table shorten the column to `least` cells.
    pub(crate) const fn shrinks(self, least: usize) -> Self {
        Self { least: Some(least), ..self }
    }

    /// Aligns the column to the right.
    pub(crate) const fn right(self) -> Self {
        Self { right: true, ..self }
    }
}

/// The content of a cell. The text is clean (see [`crate::text::clean`]).
#[derive(Clone, Debug, Default)]
pub(crate) struct TableCell {
    text: String,
    tone: Option<Tone>,
}

impl TableCell {
    pub(crate) fn toned(text: impl Into<String>, tone: Tone) -> Self {
        Self { text: text.into(), tone: Some(tone) }
    }

    pub(crate) fn number(number: Option<impl ToString>) -> Self {
        number.map(|number| number.to_string()).into()
    }
}

impl From<String> for TableCell {
    fn from(text: String) -> Self {
        Self { text, tone: None }
    }
}

impl From<&'static str> for TableCell {
    fn from(text: &'static str) -> Self {
        text.to_owned().into()
    }
}

impl From<Option<String>> for TableCell {
    fn from(text: Option<String>) -> Self {
        text.unwrap_or_default().into()
    }
}

/// Renders a table. Each row must have one field per column. Optional columns that are empty in all
/// rows are omitted.
pub(crate) fn render(columns: &[TableColumn<'_>], rows: impl IntoIterator<Item = TableRow>, style: &Style) -> String {
    let rows = Vec::from_iter(rows);
    let shown = fit(columns, &rows, style.width);
    let mut table = Table::new();
    table.load_style(NOTHING).set_content_arrangement(ContentArrangement::Disabled).force_no_tty();
    if style.colors {
        table.enforce_styling();
    }
    table.set_header(shown.iter().map(|&(index, width)| {
        let title = Cell::new(shorten(columns[index].title, width));
        if style.colors { title.add_attribute(Attribute::Bold) } else { title }
    }));
    for row in rows {
        let cells = shown.iter().map(|&(index, width)| {
            let cell = Cell::new(shorten(&row[index].text, width));
            match row[index].tone {
                Some(tone) if style.colors => toned(cell, tone),
                _ => cell,
            }
        });
        table.add_row(Row::from(cells.collect::<Vec<_>>()));
    }
    for (position, &(index, _)) in shown.iter().enumerate() {
        let last = position + 1 == shown.len();
        if let Some(column) = table.column_mut(position) {
            column.set_padding((0, if last { 0 } else { GAP as u16 }));
            if columns[index].right {
                column.set_cell_alignment(CellAlignment::Right);
            }
        }
    }
    let mut out = String::new();
    for line in table.lines() {
        out.push_str(line.trim_end());
        out.push('\n');
    }
    out
}

/// Renders the table, or the sentence `empty` if it has no rows.
pub(crate) fn render_or(
    empty: &str,
    columns: &[TableColumn<'_>],
    rows: impl ExactSizeIterator<Item = TableRow>,
    style: &Style,
) -> String {
    if rows.len() == 0 { format!("{empty}\n") } else { render(columns, rows, style) }
}

/// Renders an indented line for each label that has a value. Labels are padded to `width` columns.
pub(crate) fn facts<'a>(width: usize, facts: impl IntoIterator<Item = (&'a str, Option<String>)>) -> String {
    let present = facts.into_iter().filter_map(|(label, value)| Some((label, value.filter(|it| !it.is_empty())?)));
    present.map(|(label, value)| format!("  {label:<width$}{value}\n")).collect()
}

fn toned(cell: Cell, tone: Tone) -> Cell {
    match tone {
        Tone::Good => cell.fg(Color::DarkGreen),
        Tone::Calm => cell.fg(Color::DarkCyan),
        Tone::Warning => cell.fg(Color::DarkYellow),
        Tone::Bad => cell.fg(Color::DarkRed),
        Tone::Faint => cell.add_attribute(Attribute::Dim),
        Tone::Strong => cell.add_attribute(Attribute::Bold),
    }
}

/// Returns the index and width of each column to show.
fn fit(columns: &[TableColumn<'_>], rows: &[TableRow], width: Option<usize>) -> Vec<(usize, usize)> {
    let mut shown: Vec<(usize, usize)> = Vec::new();
    for (index, column) in columns.iter().enumerate() {
        let content = rows.iter().map(|row| row[index].text.width()).max().unwrap_or(0);
        if content > 0 || rows.is_empty() || column.rank == 0 {
            shown.push((index, content.max(column.title.width())));
        }
    }
    let Some(width) = width else { return shown };
    let least = |&(index, wide): &(usize, usize)| columns[index].least.map_or(wide, |least| least.min(wide));
    let gaps = |shown: &[(usize, usize)]| GAP * shown.len().saturating_sub(1);
    while shown.iter().map(least).sum::<usize>() + gaps(&shown) > width {
        let last = shown.iter().enumerate().filter(|(_, (index, _))| columns[*index].rank > 0);
        let Some((position, _)) = last.max_by_key(|(_, (index, _))| columns[*index].rank) else { break };
        shown.remove(position);
    }
    // Shrink the widest shrinkable column until the table fits.
    loop {
        let total = shown.iter().map(|(_, wide)| wide).sum::<usize>() + gaps(&shown);
        if total <= width {
            return shown;
        }
        let giving = shown.iter_mut().filter(|column| least(column) < column.1);
        let Some(widest) = giving.max_by_key(|(_, wide)| *wide) else { return shown };
        widest.1 -= 1;
    }
}

#[cfg(test)]
mod tests {
    use std::time::SystemTime;

    use super::*;

    const COLUMNS: &[TableColumn] = &[
        TableColumn::new("ID"),
        TableColumn::new("N").right(),
        TableColumn::new("TARGET").shrinks(6),
        TableColumn::new("AGE").optional(1),
        TableColumn::new("DETAIL").optional(2).shrinks(8),
        TableColumn::new("NONE").optional(3),
    ];

    fn rows() -> Vec<Vec<TableCell>> {
        let row = |cells: [&str; 6]| cells.into_iter().map(|cell| TableCell::from(cell.to_owned())).collect();
        vec![
            row(["inv_1a", "1", "Account/alice", "3m", "something went wrong", ""]),
            row(["inv_1bcd", "20", "B", "4m", "", ""]),
        ]
    }

    fn at(width: Option<usize>) -> String {
        render(COLUMNS, rows(), &Style { width, colors: false, absolute: false, now: SystemTime::UNIX_EPOCH })
    }

    #[test]
    fn table_without_a_width_is_complete() {
        assert_eq!(
            at(None),
            "ID         N  TARGET         AGE  DETAIL\n\
             inv_1a     1  Account/alice  3m   something went wrong\n\
             inv_1bcd  20  B              4m\n"
        );
    }

    #[test]
    fn narrow_table_shortens_and_drops_columns() {
        assert_eq!(
            at(Some(44)),
            "ID         N  TARGET        AGE  DETAIL\n\
             inv_1a     1  Account/ali…  3m   something …\n\
             inv_1bcd  20  B             4m\n"
        );
        assert_eq!(
            at(Some(30)),
            "ID         N  TARGET       AGE\n\
             inv_1a     1  Account/al…  3m\n\
             inv_1bcd  20  B            4m\n"
        );
        assert_eq!(at(Some(5)).lines().nth(1).unwrap(), "inv_1a     1  Accou…");
    }

    #[test]
    fn colours_follow_the_style() {
        let style = Style { width: None, colors: true, absolute: false, now: SystemTime::UNIX_EPOCH };
        let rows = vec![vec![TableCell::toned("paused", Tone::Bad)]];
        assert!(render(&[TableColumn::new("S")], rows.clone(), &style).contains("\u{1b}["));
        let plain = Style { colors: false, ..style };
        assert_eq!(render(&[TableColumn::new("S")], rows, &plain), "S\npaused\n");
    }
}
