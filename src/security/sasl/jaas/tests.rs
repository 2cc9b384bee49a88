use proptest::prelude::*;
use proptest::test_runner::{Config, RngSeed};

use super::*;

#[test]
fn a_login_is_read_as_java_reads_it() {
    let text = r#" org.apache.kafka.common.security.plain.PlainLoginModule Required
        username="admin" password = "a \"b\" \\ ;=,"
        user_alice=secret1 user_o_o="" ; "#;
    let jaas = Jaas::parse(text).unwrap();
    assert_eq!(jaas.module, "PlainLoginModule");
    let options = [
        ("password", r#"a "b" \ ;=,"#),
        ("user_alice", "secret1"),
        ("user_o_o", ""),
        ("username", "admin"),
    ];
    let found: Vec<_> = jaas.options.iter().map(|(k, v)| (&**k, &**v)).collect();
    assert_eq!(found, options);
    assert!(!format!("{jaas:?}").contains("secret1"));
}

#[test]
fn syntax_errors_do_not_show_secrets() {
    for (text, expected) in [
        ("", "no login module"),
        ("M", "`required` is missing"),
        ("M user=secret;", "`required` is missing"),
        ("M required user=secret", "semicolon at its end"),
        ("M required user=\"secret", "not closed"),
        ("M required secret;", "no value"),
        ("M required user=;", "no value"),
        ("M required =secret;", "no option"),
        ("M required user='secret;", "not closed"),
        ("M required /* user=secret;", "comment is not closed"),
        ("M required user=“secret”;", "typographic"),
        ("M required; M required;", "follows the semicolon"),
    ] {
        let error = Jaas::parse(text).unwrap_err().to_string();
        assert!(error.contains(expected), "{text}: {error}");
        assert!(!error.contains("secret"), "{error}");
    }
}

#[test]
fn quotes_comments_and_escapes_are_those_of_java() {
    for (options, expected) in [
        ("p='secret'", "secret"),
        (r#"p='a"b\'c'"#, r#"a"b'c"#),
        (r#"p="a'b""#, "a'b"),
        ("p='a//b/*c*/'", "a//b/*c*/"),
        ("/* p=old; */ p/**/=/**/new/* q=r */", "new"),
        ("p=new// p=old;\n", "new"),
        ("p=new // p=old;\r", "new"),
        (r"p='\101\60x\477\a\b\f\v\q'", "A0x'7\u{7}\u{8}\u{c}\u{b}q"),
        ("p=https://issuer/a", "https://issuer/a"),
        ("p=1{it's}", "1{it's}"),
    ] {
        let jaas = Jaas::parse(&format!("M required {options}; // end")).unwrap();
        assert_eq!(jaas.option("p"), Some(expected), "{options}");
        assert_eq!(jaas.options.len(), 1, "{options}");
    }
}

#[test]
fn a_file_has_sections_with_several_modules() {
    let text = r#"// users
        KafkaServer{ a.Plain required user_a="first" user_b="${pw}!"; a.Scram optional;
            a.Plain required user_a="second" user_c="c"; };
        inside.KafkaServer { };"#;
    let properties = BTreeMap::from([("pw".to_owned(), "b".to_owned())]);
    let file = JaasFile::parse(text, &properties).unwrap();
    let plain = file.module("KafkaServer", "Plain").unwrap();
    let values: Vec<_> = plain.options.values().collect();
    assert_eq!(values, ["first", "b!", "c"]);
    assert!(file.module("KafkaServer", "Scram").is_some());
    assert!(file.has_section("inside.KafkaServer"));
    assert_eq!(file.module("inside.KafkaServer", "Plain"), None);
}

#[test]
fn an_error_in_a_file_has_its_line_and_no_secret() {
    for (text, expected) in [
        ("A {\r\nM required p=secret\r\n};", "line 3: the semicolon"),
        ("A {\nM required p=\"secret;\nq=\"x\";};", "line 2: a quote"),
        ("A {};\nA {};", "line 2: an earlier section"),
        ("A { M required p='${secret}'; };", "line 1: a value"),
        ("M required p=secret;", "line 1: expected a section"),
        ("A { M required;", "line 1: expected a login module"),
    ] {
        let error = JaasFile::parse(text, &BTreeMap::new()).unwrap_err();
        let error = error.to_string();
        assert!(error.starts_with(expected), "{text}: {error}");
        assert!(!error.contains("secret"), "{error}");
    }
}

/// Text that is dense in the characters with a meaning.
const SYNTAX: &str = r#"([\\"'/*;={}$:\n\r 0-7aé]|\$\{|M required |A \{){0,30}"#;
/// Whitespace and comments between two tokens.
const GAP: &str = r#"( |\t|\r\n|/\*[a"';= ]{0,5}\*/|//[a"';= ]{0,5}\n){1,3}"#;

proptest! {
    #![proptest_config(Config {
        cases: 512,
        rng_seed: RngSeed::Fixed(1),
        failure_persistence: None,
        ..Config::default()
    })]

    #[test]
    fn no_text_causes_a_panic(text in SYNTAX, prefix in "(A \\{ )?(M required p=)?") {
        let text = prefix + &text;
        let _ = Jaas::parse(&text);
        let _ = JaasFile::parse(&text, &BTreeMap::new());
    }

    #[test]
    fn any_options_survive_serialization(
        options in prop::collection::btree_map(SYNTAX, SYNTAX, 0..4),
    ) {
        let jaas = Jaas { module: "M".to_owned(), options };
        let text = jaas.to_config_value();
        prop_assert!(!text.contains('$'));
        prop_assert_eq!(Jaas::parse(&text), Ok(jaas));
    }

    #[test]
    fn comments_and_quote_style_do_not_change_a_value(
        value in r#"[\\"'/*;={}: aé]{0,12}"#,
        quote in "[\"']",
        gap in GAP,
    ) {
        let escaped = value.replace('\\', r"\\").replace(&quote, &format!("\\{quote}"));
        let quoted = format!("{quote}{escaped}{quote}");
        let text = ["", "a.M", "required", "p", "=", &quoted, ";", ""].join(&gap);
        let jaas = Jaas::parse(&text).unwrap();
        prop_assert_eq!(jaas.option("p"), Some(&*value));
        let file = JaasFile::parse(&format!("A {{{text}}};"), &BTreeMap::new()).unwrap();
        prop_assert_eq!(file.module("A", "M"), Some(jaas));
    }
}
