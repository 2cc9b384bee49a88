//! The pages of the manual that contain runbooks, and those to which runbooks refer. They are part
//! of the binary, so that the console and `milena runbook` can show them without the repository.

macro_rules! pages {
    ($($path:literal)*) => { &[$((concat!("docs/", $path), include_str!(concat!("docs/", $path))),)*] };
}

/// The page that lists the runbooks.
pub const INDEX: &str = "docs/operations/runbooks.md";

const PAGES: &[(&str, &str)] = pages! {
    "guarantees.md" "limitations.md"
    "operations/backup.md" "operations/balancing.md" "operations/broker.md" "operations/cluster.md"
    "operations/monitoring.md" "operations/quorum-recovery.md" "operations/runbooks.md"
    "operations/security.md" "operations/tier-restore.md" "operations/tiered-storage.md"
    "operations/upgrading.md"
    "reference/audit-log.md" "reference/consumer-lag.md" "reference/deletion-hold.md"
    "reference/health.md" "reference/limits.md" "reference/log-directories.md" "reference/mirrors.md"
    "reference/replication.md" "reference/schema-registry.md" "reference/share-groups.md"
};

/// Returns the Markdown of the page at a path in the repository.
pub fn page(path: &str) -> Option<&'static str> {
    PAGES
        .iter()
        .find(|(known, _)| *known == path)
        .map(|(_, text)| *text)
}

/// Returns the Markdown of a page, or of the section that follows a `#`.
pub fn section(target: &str) -> Option<&'static str> {
    let Some((path, wanted)) = target.split_once('#') else {
        return page(target);
    };
    let text = page(path)?;
    let mut headings = headings(text).skip_while(|(_, _, title)| anchor(title) != wanted);
    let (start, level, _) = headings.next()?;
    let end = headings.find(|(_, other, _)| *other <= level);
    Some(&text[start..end.map_or(text.len(), |(position, ..)| position)])
}

/// Returns the position, the level and the title of each heading outside code blocks.
pub(crate) fn headings(text: &str) -> impl Iterator<Item = (usize, usize, &str)> {
    let mut end = 0;
    let mut is_in_code = false;
    text.split_inclusive('\n').filter_map(move |line| {
        end += line.len();
        is_in_code ^= line.trim_start().starts_with("```");
        let title = line.trim_start_matches('#');
        let level = line.len() - title.len();
        (level > 0 && !is_in_code).then(|| (end - line.len(), level, title.trim()))
    })
}

/// Returns the name by which links refer to a heading.
pub(crate) fn anchor(title: &str) -> String {
    let is_kept = |character: &char| character.is_alphanumeric() || " -_".contains(*character);
    let kept: String = title.to_lowercase().chars().filter(is_kept).collect();
    kept.replace(' ', "-")
}

#[cfg(test)]
mod tests {
    use super::*;
    use milena_wire::model::health::Kind;

    #[test]
    fn the_runbook_of_every_problem_is_included_and_ends_before_the_next() {
        for kind in Kind::ALL {
            let text = section(kind.runbook()).unwrap_or_else(|| panic!("{kind:?}"));
            let levels = Vec::from_iter(headings(text).map(|(_, level, _)| level));
            assert!(
                levels[1..].iter().all(|level| *level > levels[0]),
                "{kind:?}"
            );
        }
        assert_eq!(section("docs/limitations.md#absent"), None);
    }
}
