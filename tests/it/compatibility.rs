//! Checks that docs/reference/protocol.md lists exactly the supported requests.

use milena::api::table::{API_TABLE, Row};

const PAGE: &str = include_str!("../../docs/reference/protocol.md");

fn line(row: &Row) -> String {
    let name = row.name.strip_suffix("Request").unwrap_or(row.name);
    let versions = match (row.min, row.max) {
        (min, max) if min == max => min.to_string(),
        (min, max) => format!("{min}–{max}"),
    };
    format!("| {} | {name} | {versions} |\n", row.key)
}

#[test]
fn the_page_lists_every_request_with_its_versions() {
    let rows: String = API_TABLE.iter().map(line).collect();
    let table = format!("| key | request | versions |\n|---|---|---|\n{rows}");
    assert!(
        PAGE.contains(&format!("\n{table}\n")),
        "docs/reference/protocol.md should have this table:\n\n{table}"
    );
}
