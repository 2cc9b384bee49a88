//! Suggests the intended key for an unknown one, for use in warnings.

/// Returns the entry of `names` closest to `wrong`, provided that at most a quarter of the
/// characters or a third of the words differ.
pub fn nearest<'a>(wrong: &str, names: impl Iterator<Item = &'a str>) -> Option<&'a str> {
    // A name longer than any key is not a misspelt one; this also bounds the work.
    if wrong.len() > 100 {
        return None;
    }
    let near = (wrong.len() / 4).max(1);
    names
        .map(|name| (distance(wrong, name), name))
        .filter_map(|(distance, name)| {
            let words = if distance <= near {
                0
            } else {
                words_apart(wrong, name)?
            };
            Some((words, distance, name))
        })
        .min()
        .map(|(_, _, name)| name)
}

/// Counts the words that occur in only one of the names, ignoring order and plurals. Returns `None`
/// if the names share fewer than two words, or less than two thirds of the longer one.
fn words_apart(one: &str, other: &str) -> Option<usize> {
    let words = |name: &str| -> Vec<String> {
        name.split(['.', '_', '-'])
            .map(|word| word.trim_end_matches('s').to_ascii_lowercase())
            .collect()
    };
    let one = words(one);
    let other = words(other);
    let common = one.iter().filter(|word| other.contains(word)).count();
    let longer = one.len().max(other.len());
    let is_near = common >= 2 && 3 * (longer - common.min(longer)) <= longer;
    is_near.then(|| one.len() + other.len() - 2 * common.min(one.len()).min(other.len()))
}

/// Returns the Damerau-Levenshtein distance, ignoring case and treating `.`, `_` and `-` as equal.
fn distance(one: &str, other: &str) -> usize {
    let plain = |text: &str| -> Vec<u8> {
        text.bytes()
            .map(|byte| match byte {
                b'_' | b'-' => b'.',
                other => other.to_ascii_lowercase(),
            })
            .collect()
    };
    let one = plain(one);
    let other = plain(other);
    let mut before: Vec<usize> = Vec::new();
    let mut above: Vec<usize> = (0..=other.len()).collect();
    for i in 0..one.len() {
        let mut row = vec![i + 1];
        for j in 0..other.len() {
            let same = one[i] == other[j];
            let mut least = (above[j] + usize::from(!same))
                .min(above[j + 1] + 1)
                .min(row[j] + 1);
            if i > 0 && j > 0 && one[i] == other[j - 1] && one[i - 1] == other[j] {
                least = least.min(before[j - 1] + 1);
            }
            row.push(least);
        }
        before = std::mem::replace(&mut above, row);
    }
    above[other.len()]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn distance_counts_edits() {
        assert_eq!(distance("", "abc"), 3);
        assert_eq!(distance("kitten", "sitting"), 3);
        assert_eq!(distance("log.dris", "log.dirs"), 1);
        assert_eq!(distance("LOG_DIRS", "log.dirs"), 0);
    }

    #[test]
    fn misspelt_keys_get_a_suggestion_and_unrelated_ones_do_not() {
        let names = ["log.dirs", "log.dir", "num.partitions"];
        assert_eq!(nearest("log.dris", names.into_iter()), Some("log.dirs"));
        assert_eq!(
            nearest("num.partition", names.into_iter()),
            Some("num.partitions")
        );
        assert_eq!(nearest("completely.else", names.into_iter()), None);
        assert_eq!(nearest("log.flush", names.into_iter()), None);
    }

    #[test]
    fn missing_or_reordered_words_get_a_suggestion() {
        let names = [
            "auto.create.topics.enable",
            "default.replication.factor",
            "log.retention.ms",
        ];
        for (wrong, meant) in [
            ("topic.auto.create", names[0]),
            ("replication.factor", names[1]),
            ("log.retention.seconds", names[2]),
        ] {
            assert_eq!(nearest(wrong, names.into_iter()), Some(meant), "{wrong}");
        }
    }
}
