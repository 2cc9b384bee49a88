//! Selects resources by name or by pattern, as Kafka's tools do.

use regex::bytes::RegexBuilder;

use milena_config::nearest;
use milena_patterns::name_list;

/// Returns the name that equals `text` or, failing that, all names that match it as a regular
/// expression. A comma in the pattern means "or".
pub(super) fn select(names: Vec<String>, text: &str) -> Result<Vec<String>, String> {
    if names.iter().any(|name| name == text) {
        return Ok(vec![text.to_owned()]);
    }
    let pattern = name_list::to_pattern(text.trim().trim_matches(['"', '\'']));
    let pattern = RegexBuilder::new(&format!("^(?:{pattern})$"))
        .unicode(false)
        .build()
        .map_err(|_| {
            format!("`{text}` is neither an existing name nor a valid regular expression")
        })?;
    let fits = |name: &String| pattern.is_match(name.as_bytes());
    Ok(names.into_iter().filter(fits).collect())
}

/// Returns a "does not exist" message that suggests the nearest of `names`.
pub(super) fn missing(kind: &str, text: &str, names: &[String]) -> String {
    let message = format!("{kind} `{text}` does not exist");
    match nearest(text, names.iter().map(String::as_str)) {
        Some(name) => format!("{message}; did you mean `{name}`?"),
        None => message,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn selected(text: &str) -> Vec<String> {
        let names = ["a.b", "axb", "letters", "letters-2"];
        select(names.map(str::to_owned).to_vec(), text).unwrap()
    }

    #[test]
    fn exact_name_takes_precedence_over_a_pattern() {
        assert_eq!(selected("a.b"), ["a.b"]);
        assert_eq!(selected("a.*"), ["a.b", "axb"]);
        assert_eq!(selected("letters,axb"), ["axb", "letters"]);
        assert_eq!(selected("axb, let{1,2}ers"), ["axb", "letters"]);
        assert_eq!(selected("letter"), [""; 0]);
        assert!(select(Vec::new(), "(").is_err());
    }

    #[test]
    fn missing_name_suggests_the_nearest() {
        let names = ["letters".to_owned()];
        let error = missing("topic", "leters", &names);
        assert_eq!(
            error,
            "topic `leters` does not exist; did you mean `letters`?"
        );
        let error = missing("topic", "parcels", &names);
        assert_eq!(error, "topic `parcels` does not exist");
    }
}
