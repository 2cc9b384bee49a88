use milena_client::record_json::JsonRecord;
use serde_json::Value;

use super::ColumnType;
use super::table::{Options, Table};
use crate::export::{Exporter, Format};
use crate::record_view::{RecordView, record};

fn records(bytes: &[u8], options: &Options) -> Result<Vec<JsonRecord>, String> {
    let table = Table::parse(bytes.to_vec(), options).map_err(|error| error.to_string())?;
    let rows = table.rows().map(|row| Ok(row?.record()));
    rows.collect::<Result<_, super::table::InvalidCsv>>()
        .map_err(|error| error.to_string())
}

fn values(text: impl AsRef<[u8]>, options: &Options) -> Result<String, String> {
    let values = records(text.as_ref(), options)?.into_iter();
    let values = values.map(|record| String::from_utf8(record.value.unwrap()).unwrap());
    Ok(values.collect::<Vec<_>>().join(" "))
}

#[test]
fn files_of_spreadsheets_give_the_same_values() {
    let expected = r#"{"id":1,"item":"café","total":3.20} {"id":2,"item":"a, b;\nc","total":4.50}"#;
    let utf_16 = "\u{feff}id\titem\ttotal\r\n1\tcafé\t3.20\r\n2\t\"a, b;\nc\"\t4.50\r\n";
    let utf_16 = Vec::from_iter(utf_16.encode_utf16().flat_map(u16::to_le_bytes));
    assert_eq!(values(utf_16, &Options::default()).unwrap(), expected);
    for text in [
        "id,item,total\n1,café,3.20\n2,\"a, b;\nc\",4.50",
        "\u{feff}id;item;total;\r\n1;café;3.20;\r\n;;;\r\n2;\"a, b;\nc\";4.50;\r\n",
        "sep=|\nid|item|total\r1|café|3.20\r\r2|\"a, b;\nc\"|4.50\r",
        "Orders of May,,\n,,\nid,item,total\n1,café,3.20\n2,\"a, b;\nc\",4.50\n\n",
        "Orders, May\n\n\"id\";\"item\";\"total\"\n\"1\";café;3.20\n2;\"a, b;\nc\";4.50\n",
    ] {
        assert_eq!(
            values(text, &Options::default()).as_deref(),
            Ok(expected),
            "{text}"
        );
    }
}

#[test]
fn a_column_is_only_numbers_if_that_changes_no_value() {
    for (cells, expected) in [
        ("10115\n01067", r#"{"a":"10115"} {"a":"01067"}"#),
        (
            "1\n9007199254740993",
            r#"{"a":"1"} {"a":"9007199254740993"}"#,
        ),
        ("1\n1E5", r#"{"a":"1"} {"a":"1E5"}"#),
        ("+49\n#1001", r##"{"a":"+49"} {"a":"#1001"}"##),
        (
            "-1.50\n0.30000000000000004",
            r#"{"a":-1.50} {"a":0.30000000000000004}"#,
        ),
        ("TRUE\nfalse", r#"{"a":true} {"a":false}"#),
        ("null\n'tis", r#"{"a":"null"} {"a":"'tis"}"#),
        ("'007\n=\"008\"", r#"{"a":"007"} {"a":"008"}"#),
    ] {
        assert_eq!(
            values(format!("a\n{cells}"), &Options::default()).unwrap(),
            expected
        );
    }
    let nested = values("c.id,No.,c.name,x\n1,2,K,", &Options::default());
    assert_eq!(nested.unwrap(), r#"{"c":{"id":1,"name":"K"},"No.":2}"#);
}

#[test]
fn an_ambiguous_or_broken_file_is_rejected_with_its_line_and_cause() {
    for (text, expected) in [
        (
            &b"a;b\n1;2\n2;3,20"[..],
            "line 3: “3,20” in the column b may have a decimal comma",
        ),
        (
            b"a;b\r1;1.234",
            "line 2: “1.234” in the column b may have a dot",
        ),
        (b"a,b\r\n\r\n1,caf\xe9", "line 3: the text is not UTF-8"),
        (b"a,b\n\"x\ny\",1\n1,2,3", "line 4: “3” is in column 3"),
        (b"a,b\n1", "line 2: the header in line 1 has 2 cells"),
        (b"a,b\n1,\"x\n2,y", "line 2: a quotation mark"),
        (b"a,b\n1,x\n2,\"y\n", "line 3: a quotation mark"),
        (b"a,b\n1,\"x\n2,y\n3,\"z\n4,w", "line 2: a quotation mark"),
        (
            b"a\nx\n1 High St, Leeds, UK\n2 Low St, Hull, UK",
            "line 3: “Leeds” is in column 2",
        ),
        (
            b"a,b\n1,\"1,200\"",
            "line 2: “1,200” in the column b may have a comma between",
        ),
        (b"a,a\n1,2", "line 1: two columns"),
        (b"1,x\n2,y", "line 1: “1” looks like data"),
        (b"a,b\n1,2\na,b", "line 3: the header is repeated"),
        (b"a,a.b\n1,2", "line 2: both a and a.b"),
        (
            b"%key,zip\nk,'01067\nk,10115",
            "line 3: “10115” in the column zip is not text",
        ),
        (
            b"a,b\nThe export is incomplete. Timeout",
            "line 2: records are missing",
        ),
        (b"{\"a\":1}", "line 1: the input is JSON"),
        (b"PK\x03\x04", "line 1: the file is a workbook"),
        (b"", "line 1: the input is empty"),
    ] {
        let error = values(text, &Options::default()).unwrap_err();
        assert!(error.starts_with(expected), "{error}");
    }
}

#[test]
fn options_decide_on_ambiguous_columns() {
    let options = Options {
        has_decimal_comma: true,
        types: vec![("a".to_owned(), ColumnType::Text)],
        ..Options::default()
    };
    assert_eq!(
        values("a;b\n1;3,20", &options).unwrap(),
        r#"{"a":"1","b":3.20}"#
    );
    assert!(
        values("x;b\n1;3", &options)
            .unwrap_err()
            .contains("no column “a”")
    );
}

#[test]
fn dates_with_words_and_long_fractions_are_marked() {
    for (json, expected) in [
        (r#""Sep-2""#, "'Sep-2"),
        (r#""10:30 AM""#, "'10:30 AM"),
        (r#""order 5""#, "order 5"),
        ("1769860800.123456", "#1769860800.123456"),
        ("0.000123456789012345", "0.000123456789012345"),
    ] {
        assert_eq!(super::cell::from_json(json), expected);
    }
}

#[test]
fn an_export_has_no_formulas_and_is_imported_as_the_same_records() {
    let originals = [
        (
            Some("=1+1"),
            Some(r#"{"id":9007199254740993,"zip":"01067","a":{"b c":"-x","d.e":[1,"@"]}}"#),
        ),
        (
            Some("42"),
            Some(r#"{"id":1,"zip":"'1","a":null,"%key":"","=cmd":1.0E-7}"#),
        ),
        (Some(""), Some(r#"{"zip":"null","late":{"x":true}}"#)),
        (Some("null"), Some("null")),
        (None, Some("+ text;\t=1\n")),
        (Some("\0"), Some("\0")),
        (Some(r#"{"id":1}"#), Some("{}")),
        (Some(r#"{"id": 4}"#), Some(r#"{"base64":"gAA="}"#)),
        (Some(r#"{"base64":"gAA="}"#), Some(r#"{"zip":"a\u0000b"}"#)),
        (Some("gone"), None),
    ];
    let mut exporter = Exporter::new(Format::Csv, None);
    let mut file = String::new();
    for (index, (key, value)) in originals.into_iter().enumerate() {
        let mut record = record(key, value);
        record.headers = vec![("trace".to_owned(), None)];
        exporter
            .write(&RecordView::new(&record, [None, None]), &mut file)
            .unwrap();
        if index == 1 {
            exporter.flush(&mut file);
        }
    }
    let mut reader = csv::ReaderBuilder::new()
        .has_headers(false)
        .from_reader(file.as_bytes());
    for cell in reader
        .records()
        .flat_map(|row| Vec::from_iter(row.unwrap().iter().map(str::to_owned)))
    {
        assert!(
            !cell.starts_with(['=', '+', '-', '@']) && !cell.starts_with("01"),
            "{cell}"
        );
    }
    let imported = records(file.as_bytes(), &Options::default()).unwrap();
    assert_eq!(imported.len(), originals.len());
    let meaning = |bytes: &[u8]| serde_json::from_slice::<Value>(bytes).map_err(|_| bytes.to_vec());
    for (copy, (key, value)) in imported.iter().zip(originals) {
        assert_eq!(copy.key.as_deref(), key.map(str::as_bytes), "{file}");
        assert_eq!(
            copy.value.as_deref().map(meaning),
            value.map(str::as_bytes).map(meaning),
            "{file}"
        );
        assert_eq!((copy.partition, copy.headers.len()), (Some(0), 1));
    }
}
