//! The keys of the live table, and the pages to which they lead.

use quorate_tools::inspection::{Grouping, SortKey, TrafficRow, View};

/// One table, with the position of the cursor.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Page {
    pub(super) below: String,
    pub(super) view: View,
    /// The name of the row with the cursor, which follows that row when the order changes; `None` for the first row.
    pub(super) selected: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Key {
    Up,
    Down,
    Descend,
    Back,
    Group(Grouping),
    Sort(SortKey),
    Quit,
}

/// The keys, as the last line of the screen names them.
pub(super) const LEGEND: &str = "↑↓ select  → descend  ← back  by: p c u  sort: a r w b v e s t  q quit";

/// Decodes the bytes that a terminal has sent.
pub(super) fn keys(mut bytes: &[u8]) -> Vec<Key> {
    let mut keys = Vec::new();
    loop {
        // An arrow key sends an escape sequence, which is mapped to vi's key for that direction.
        let (byte, rest) = match bytes {
            [0x1b, b'[' | b'O', arrow @ b'A'..=b'D', rest @ ..] => (b"kjlh"[usize::from(arrow - b'A')], rest),
            [byte, rest @ ..] => (*byte, rest),
            [] => return keys,
        };
        bytes = rest;

        keys.push(match byte {
            b'k' => Key::Up,
            b'j' => Key::Down,
            b'l' | b'\r' | b'\n' => Key::Descend,
            b'h' | 0x7f => Key::Back,
            b'p' => Key::Group(Grouping::Path),
            b'c' => Key::Group(Grouping::Client),
            b'u' => Key::Group(Grouping::User),
            b'a' => Key::Sort(SortKey::Requests),
            b'r' => Key::Sort(SortKey::Reads),
            b'w' => Key::Sort(SortKey::Writes),
            b'b' => Key::Sort(SortKey::Bytes),
            b'v' => Key::Sort(SortKey::Events),
            b'e' => Key::Sort(SortKey::Errors),
            b's' => Key::Sort(SortKey::Slowest),
            b't' => Key::Sort(SortKey::Watches),
            // Ctrl-C and Ctrl-D.
            b'q' | 3 | 4 => Key::Quit,
            _ => continue,
        });
    }
}

/// The current page, and those from which it was reached.
pub(super) struct Navigation {
    pub(super) page: Page,
    earlier: Vec<Page>,
}

impl Page {
    /// Returns the index of the row with the cursor.
    pub(super) fn cursor(&self, rows: &[TrafficRow]) -> usize {
        rows.iter().position(|row| Some(&row.name) == self.selected.as_ref()).unwrap_or(0)
    }

    /// Returns the page with the details of a row: the children of a path, the paths of a client, the clients of a
    /// user.
    fn details(&self, name: &str) -> Option<Page> {
        let mut page = Page { selected: None, ..self.clone() };
        match self.view.by {
            _ if name == TrafficRow::OTHER => return None,
            Grouping::Path if name == self.below => page.view.by = Grouping::Client,
            Grouping::Path => page.below = name.to_owned(),
            Grouping::Client => (page.view.by, page.view.client) = (Grouping::Path, Some(name.to_owned())),
            Grouping::User => (page.view.by, page.view.user) = (Grouping::Client, Some(name.to_owned())),
        }
        Some(page)
    }
}

impl Navigation {
    pub(super) fn new(page: Page) -> Navigation {
        Navigation { page, earlier: Vec::new() }
    }

    /// Handles a key, given the rows on the screen.
    pub(super) fn on_key(&mut self, key: Key, rows: &[TrafficRow]) {
        let cursor = self.page.cursor(rows);
        match key {
            Key::Up | Key::Down => {
                let next = if key == Key::Up { cursor.saturating_sub(1) } else { cursor + 1 };
                self.page.selected = rows.get(next).or(rows.last()).map(|row| row.name.clone());
            }
            Key::Descend => {
                if let Some(details) = rows.get(cursor).and_then(|row| self.page.details(&row.name)) {
                    self.earlier.push(std::mem::replace(&mut self.page, details));
                }
            }
            Key::Back => match self.earlier.pop() {
                Some(page) => self.page = page,
                None => self.page.below.truncate(self.page.below.rfind('/').unwrap_or(0).max(1)),
            },
            Key::Group(by) => (self.page.view.by, self.page.selected) = (by, None),
            Key::Sort(sort) => {
                self.page.view.sort_by(sort);
                self.page.selected = None;
            }
            Key::Quit => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_navigate_into_client_paths_and_back() {
        let mut navigation =
            Navigation::new(Page { below: "/app".to_owned(), view: View::default(), selected: None });
        let mut press = |bytes: &[u8], names: [&str; 2]| {
            let rows = names.map(|name| TrafficRow { name: name.to_owned(), ..TrafficRow::default() });
            keys(bytes).into_iter().for_each(|key| navigation.on_key(key, &rows));
            let Page { below, view, .. } = navigation.page.clone();
            (below, view.by, view.client.unwrap_or_default())
        };
        let page = |below: &str, by, client: &str| (below.to_owned(), by, client.to_owned());

        assert_eq!(press(b"\x1b[B\x1b[B\r", ["/app/a", "/app/b"]), page("/app/b", Grouping::Path, ""));
        assert_eq!(press(b"c\x1bOC", ["h:1", "h:2"]), page("/app/b", Grouping::Path, "h:1"));
        assert_eq!(press(b"hh", ["", ""]), page("/app", Grouping::Path, ""));
        assert_eq!(press(b"hh", ["", ""]), page("/", Grouping::Path, ""));
    }
}
