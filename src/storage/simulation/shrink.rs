//! Shrinks a failing script to a small one that still fails.

use super::script::{Script, Step};

/// Removes ever smaller runs of steps while `fails` holds, for at most 1,000 attempts.
pub(super) fn shrink(script: &Script, fails: &dyn Fn(&Script) -> bool) -> Script {
    let mut shortest = script.clone();
    let mut tries = 1_000;
    let mut size = script.steps.len().div_ceil(2);
    while size > 0 {
        let mut from = 0;
        let before = shortest.steps.len();
        while from < shortest.steps.len() && tries > 0 {
            tries -= 1;
            let until = (from + size).min(shortest.steps.len());
            let mut shorter = shortest.clone();
            shorter.steps.drain(from..until);
            if fails(&shorter) {
                shortest = shorter;
            } else {
                from = until;
            }
        }
        if shortest.steps.len() == before || tries == 0 {
            size /= 2;
        }
    }
    shortest
}

/// Formats the script as a regression test.
pub(super) fn as_test(script: &Script) -> String {
    let Script {
        disk,
        settings,
        steps,
    } = script;
    let line = |step: &Step| format!("        {step:?},\n");
    let steps: String = steps.iter().map(line).collect();
    format!(
        "#[test]\nfn name_this_regression() {{\n    let settings = {settings:?};\n    assert_passes({disk}, settings, &[\n{steps}    ]);\n}}\n"
    )
}
