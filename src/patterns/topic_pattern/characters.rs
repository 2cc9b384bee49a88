//! Character classes, restricted to the characters that are legal in topic names.
//!
//! Invariant: a set never contains other characters, so negation is relative to the legal ones.

use std::fmt::{self, Display, Write};
use std::ops::{BitOr, BitOrAssign, Not};

/// A set of legal topic name characters. Bit n represents the ASCII character n.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Characters(u128);

const LOWER: Characters = Characters::between(b'a', b'z');
const UPPER: Characters = Characters::between(b'A', b'Z');
const LETTERS: Characters = Characters(LOWER.0 | UPPER.0);
const DIGITS: Characters = Characters::between(b'0', b'9');
const HEX_DIGITS: Characters =
    Characters(DIGITS.0 | Characters::between(b'a', b'f').0 | Characters::between(b'A', b'F').0);
const UNDERSCORE: Characters = Characters::between(b'_', b'_');
const DASH: Characters = Characters::between(b'-', b'-');
const DOT: Characters = Characters::between(b'.', b'.');
const PUNCTUATION: Characters = Characters(UNDERSCORE.0 | DASH.0 | DOT.0);
const WORD: Characters = Characters(LETTERS.0 | DIGITS.0 | UNDERSCORE.0);

/// Non-ASCII characters that case-fold to an ASCII letter: the long s and the Kelvin sign.
const FOLDED_TO_ASCII: [(u32, u8); 2] = [(0x17f, b's'), (0x212a, b'k')];

impl Characters {
    pub(super) const NONE: Characters = Characters(0);
    pub(super) const ALL: Characters = Characters(LETTERS.0 | DIGITS.0 | PUNCTUATION.0);

    /// Returns an inclusive range, which must contain only legal characters.
    const fn between(first: u8, last: u8) -> Characters {
        Characters((2 << last) - (1 << first))
    }

    /// Returns the legal characters in an inclusive range of code points.
    pub(super) fn range(first: u32, last: u32, ignore_case: bool) -> Characters {
        let contains = |code_point: u32| (first..=last).contains(&code_point);
        let mut set = Characters::NONE;
        for character in Characters::ALL.iter() {
            if contains(character.into()) || ignore_case && contains(swap_case(character).into()) {
                set.0 |= 1 << character;
            }
        }
        for (other, letter) in FOLDED_TO_ASCII {
            if ignore_case && contains(other) {
                set.0 |= 1 << letter | 1 << swap_case(letter);
            }
        }
        set
    }

    /// Returns the Perl class for the letter after a backslash, as in `\d`.
    pub(super) fn perl(letter: char) -> Option<Characters> {
        Some(match letter {
            'd' => DIGITS,
            'D' => !DIGITS,
            'w' => WORD,
            'W' => !WORD,
            's' => Characters::NONE,
            'S' => Characters::ALL,
            _ => return None,
        })
    }

    /// Returns a POSIX class, as in `[:alpha:]`.
    pub(super) fn posix(name: &str, ignore_case: bool) -> Option<Characters> {
        if let Some(negated) = name.strip_prefix('^') {
            return Characters::posix(negated, ignore_case).map(Not::not);
        }
        Some(match name {
            "lower" | "upper" if ignore_case => LETTERS,
            "lower" => LOWER,
            "upper" => UPPER,
            "alpha" => LETTERS,
            "digit" => DIGITS,
            "alnum" => LETTERS | DIGITS,
            "xdigit" => HEX_DIGITS,
            "word" => WORD,
            "punct" => PUNCTUATION,
            "ascii" | "graph" | "print" => Characters::ALL,
            "blank" | "cntrl" | "space" => Characters::NONE,
            _ => return None,
        })
    }

    /// Returns a Unicode category or script, as in `\p{Lu}`.
    pub(super) fn unicode(name: &str, ignore_case: bool) -> Option<Characters> {
        Some(match name {
            "Any" => Characters::ALL,
            "Lu" if ignore_case => LETTERS,
            "Lu" => UPPER,
            // RE2/J adds only these two, by folding the Kelvin sign and the long s.
            "Ll" if ignore_case => LOWER | Characters((1 << b'K') | (1 << b'S')),
            "Ll" => LOWER,
            "L" | "Latin" => LETTERS,
            "N" | "Nd" => DIGITS,
            "P" => PUNCTUATION,
            "Pc" => UNDERSCORE,
            "Pd" => DASH,
            "Po" => DOT,
            "Common" => DIGITS | PUNCTUATION,
            _ if EMPTY_CATEGORIES.contains(&name) || EMPTY_SCRIPTS.contains(&name) => {
                Characters::NONE
            }
            _ => return None,
        })
    }

    fn contains(self, character: u8) -> bool {
        self.0 >> character & 1 == 1
    }

    fn iter(self) -> impl Iterator<Item = u8> {
        (0..128).filter(move |character| self.contains(*character))
    }
}

fn swap_case(character: u8) -> u8 {
    if character.is_ascii_alphabetic() {
        character ^ 0x20
    } else {
        character
    }
}

impl BitOr for Characters {
    type Output = Characters;

    fn bitor(self, other: Characters) -> Characters {
        Characters(self.0 | other.0)
    }
}

impl BitOrAssign for Characters {
    fn bitor_assign(&mut self, other: Characters) {
        *self = *self | other;
    }
}

impl Not for Characters {
    type Output = Characters;

    fn not(self) -> Characters {
        Characters(!self.0 & Characters::ALL.0)
    }
}

/// Formats the set in the syntax of the `regex` crate.
impl Display for Characters {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if *self == Characters::ALL {
            return f.write_char('.');
        }
        if *self == Characters::NONE {
            return f.write_str("[a&&b]");
        }
        f.write_char('[')?;
        let mut from = 0;
        while let Some(first) = (from..128).find(|c| self.contains(*c)) {
            let last = (first..128).take_while(|c| self.contains(*c)).last();
            let last = last.unwrap_or(first);
            write!(f, r"\x{first:02x}")?;
            if last > first {
                write!(f, r"-\x{last:02x}")?;
            }
            from = last + 1;
        }
        f.write_char(']')
    }
}

/// Unicode categories that contain no legal topic name character.
const EMPTY_CATEGORIES: &[&str] = &[
    "C", "Cc", "Cf", "Co", "Cs", "Lm", "Lo", "Lt", "M", "Mc", "Me", "Mn", "Nl", "No", "Pe", "Pf",
    "Pi", "Ps", "S", "Sc", "Sk", "Sm", "So", "Z", "Zl", "Zp", "Zs",
];

/// The scripts known to RE2/J that contain no legal topic name character.
const EMPTY_SCRIPTS: &[&str] = &[
    "Arabic",
    "Armenian",
    "Avestan",
    "Balinese",
    "Bamum",
    "Batak",
    "Bengali",
    "Bopomofo",
    "Brahmi",
    "Braille",
    "Buginese",
    "Buhid",
    "Canadian_Aboriginal",
    "Carian",
    "Cham",
    "Cherokee",
    "Coptic",
    "Cuneiform",
    "Cypriot",
    "Cyrillic",
    "Deseret",
    "Devanagari",
    "Egyptian_Hieroglyphs",
    "Ethiopic",
    "Georgian",
    "Glagolitic",
    "Gothic",
    "Greek",
    "Gujarati",
    "Gurmukhi",
    "Han",
    "Hangul",
    "Hanunoo",
    "Hebrew",
    "Hiragana",
    "Imperial_Aramaic",
    "Inherited",
    "Inscriptional_Pahlavi",
    "Inscriptional_Parthian",
    "Javanese",
    "Kaithi",
    "Kannada",
    "Katakana",
    "Kayah_Li",
    "Kharoshthi",
    "Khmer",
    "Lao",
    "Lepcha",
    "Limbu",
    "Linear_B",
    "Lisu",
    "Lycian",
    "Lydian",
    "Malayalam",
    "Mandaic",
    "Meetei_Mayek",
    "Mongolian",
    "Myanmar",
    "New_Tai_Lue",
    "Nko",
    "Ogham",
    "Ol_Chiki",
    "Old_Italic",
    "Old_Persian",
    "Old_South_Arabian",
    "Old_Turkic",
    "Oriya",
    "Osmanya",
    "Phags_Pa",
    "Phoenician",
    "Rejang",
    "Runic",
    "Samaritan",
    "Saurashtra",
    "Shavian",
    "Sinhala",
    "Sundanese",
    "Syloti_Nagri",
    "Syriac",
    "Tagalog",
    "Tagbanwa",
    "Tai_Le",
    "Tai_Tham",
    "Tai_Viet",
    "Tamil",
    "Telugu",
    "Thaana",
    "Thai",
    "Tibetan",
    "Tifinagh",
    "Ugaritic",
    "Unknown",
    "Vai",
    "Yi",
];
