//! Formats text tables for the terminal.

/// Formats rows. A column is as wide as its widest cell, two spaces separate columns, and no line ends in a space.
pub fn table<const COLUMNS: usize>(lines: &[[String; COLUMNS]]) -> String {
    let width = |column: usize| lines.iter().map(|line| line[column].chars().count()).max().unwrap_or(0);
    let widths: [usize; COLUMNS] = std::array::from_fn(width);
    let line = |cells: &[String; COLUMNS]| {
        let padded = cells.iter().zip(widths).map(|(cell, width)| format!("{cell:width$}  "));
        format!("{}\n", padded.collect::<String>().trim_end())
    };
    lines.iter().map(line).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn columns_are_as_wide_as_their_widest_cell() {
        let lines = [["ID", "NAME"], ["1", "é"], ["100", ""]].map(|line| line.map(str::to_owned));
        assert_eq!(table(&lines), "ID   NAME\n1    é\n100\n");
    }
}
