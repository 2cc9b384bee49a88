//! The files that a schema can import without a reference.
//!
//! `prost-reflect` provides `google/protobuf/`. The other files are reduced to the names, numbers
//! and types that determine their records.

use std::sync::LazyLock;

use prost_reflect::DescriptorPool;
use prost_reflect::prost_types::descriptor_proto::ExtensionRange;
use prost_reflect::prost_types::{DescriptorProto, FileDescriptorProto};

pub(super) const GOOGLE_TYPES: [(&str, &str); 17] = [
    (
        "calendar_period",
        "enum CalendarPeriod { CALENDAR_PERIOD_UNSPECIFIED = 0; DAY = 1; WEEK = 2; FORTNIGHT = 3;
           MONTH = 4; QUARTER = 5; HALF = 6; YEAR = 7; }",
    ),
    (
        "color",
        "import 'google/protobuf/wrappers.proto';
         message Color { float red = 1; float green = 2; float blue = 3;
           google.protobuf.FloatValue alpha = 4; }",
    ),
    (
        "date",
        "message Date { int32 year = 1; int32 month = 2; int32 day = 3; }",
    ),
    (
        "datetime",
        "import 'google/protobuf/duration.proto';
         message DateTime { int32 year = 1; int32 month = 2; int32 day = 3; int32 hours = 4;
           int32 minutes = 5; int32 seconds = 6; int32 nanos = 7;
           oneof time_offset { google.protobuf.Duration utc_offset = 8; TimeZone time_zone = 9; } }
         message TimeZone { string id = 1; string version = 2; }",
    ),
    (
        "dayofweek",
        "enum DayOfWeek { DAY_OF_WEEK_UNSPECIFIED = 0; MONDAY = 1; TUESDAY = 2; WEDNESDAY = 3;
           THURSDAY = 4; FRIDAY = 5; SATURDAY = 6; SUNDAY = 7; }",
    ),
    ("decimal", "message Decimal { string value = 1; }"),
    (
        "expr",
        "message Expr { string expression = 1; string title = 2; string description = 3;
           string location = 4; }",
    ),
    (
        "fraction",
        "message Fraction { int64 numerator = 1; int64 denominator = 2; }",
    ),
    (
        "interval",
        "import 'google/protobuf/timestamp.proto';
         message Interval { google.protobuf.Timestamp start_time = 1;
           google.protobuf.Timestamp end_time = 2; }",
    ),
    (
        "latlng",
        "message LatLng { double latitude = 1; double longitude = 2; }",
    ),
    (
        "localized_text",
        "message LocalizedText { string text = 1; string language_code = 2; }",
    ),
    (
        "money",
        "message Money { string currency_code = 1; int64 units = 2; int32 nanos = 3; }",
    ),
    (
        "month",
        "enum Month { MONTH_UNSPECIFIED = 0; JANUARY = 1; FEBRUARY = 2; MARCH = 3; APRIL = 4;
           MAY = 5; JUNE = 6; JULY = 7; AUGUST = 8; SEPTEMBER = 9; OCTOBER = 10; NOVEMBER = 11;
           DECEMBER = 12; }",
    ),
    (
        "phone_number",
        "message PhoneNumber { message ShortCode { string region_code = 1; string number = 2; }
           oneof kind { string e164_number = 1; ShortCode short_code = 2; }
           string extension = 3; }",
    ),
    (
        "postal_address",
        "message PostalAddress { int32 revision = 1; string region_code = 2;
           string language_code = 3; string postal_code = 4; string sorting_code = 5;
           string administrative_area = 6; string locality = 7; string sublocality = 8;
           repeated string address_lines = 9; repeated string recipients = 10;
           string organization = 11; }",
    ),
    (
        "quaternion",
        "message Quaternion { double x = 1; double y = 2; double z = 3; double w = 4; }",
    ),
    (
        "timeofday",
        "message TimeOfDay { int32 hours = 1; int32 minutes = 2; int32 seconds = 3;
           int32 nanos = 4; }",
    ),
];

const META: &str = "import 'google/protobuf/descriptor.proto';
    message Meta { string doc = 1; map<string, string> params = 2; repeated string tags = 3;
      repeated Rule rules = 4; }
    message Rule { string name = 1; string doc = 2; string expr = 3; string sql = 4; }
    extend google.protobuf.FileOptions { Meta file_meta = 1088; }
    extend google.protobuf.MessageOptions { Meta message_meta = 1088; }
    extend google.protobuf.FieldOptions { Meta field_meta = 1088; }
    extend google.protobuf.EnumOptions { Meta enum_meta = 1088; }
    extend google.protobuf.EnumValueOptions { Meta enum_value_meta = 1088; }";

const LANGUAGE_FEATURES: [(&str, &str); 3] = [
    (
        "cpp_features.proto",
        "extend google.protobuf.FeatureSet { optional CppFeatures cpp = 1000; }
         message CppFeatures { optional bool legacy_closed_enum = 1;
           optional StringType string_type = 2; optional bool enum_name_uses_string_view = 3;
           enum StringType { STRING_TYPE_UNKNOWN = 0; VIEW = 1; CORD = 2; STRING = 3; } }",
    ),
    (
        "java_features.proto",
        "extend google.protobuf.FeatureSet { optional JavaFeatures java = 1001; }
         message JavaFeatures { optional bool legacy_closed_enum = 1;
           optional Utf8Validation utf8_validation = 2; optional bool large_enum = 3;
           optional bool use_old_outer_classname_default = 4; optional Nesting nest_in_file_class = 5;
           enum Utf8Validation { UTF8_VALIDATION_UNKNOWN = 0; DEFAULT = 1; VERIFY = 2; }
           enum Nesting { NEST_IN_FILE_CLASS_UNKNOWN = 0; NO = 1; YES = 2; LEGACY = 3; } }",
    ),
    (
        "go_features.proto",
        "extend google.protobuf.FeatureSet { optional GoFeatures go = 1002; }
         message GoFeatures { optional bool legacy_unmarshal_json_enum = 1;
           optional APILevel api_level = 2; optional StripEnumPrefix strip_enum_prefix = 3;
           enum APILevel { API_LEVEL_UNSPECIFIED = 0; API_OPEN = 1; API_HYBRID = 2; API_OPAQUE = 3; }
           enum StripEnumPrefix { STRIP_ENUM_PREFIX_UNSPECIFIED = 0; STRIP_ENUM_PREFIX_KEEP = 1;
             STRIP_ENUM_PREFIX_GENERATE_BOTH = 2; STRIP_ENUM_PREFIX_STRIP = 3; } }",
    ),
];

/// The library's `FeatureSet` is older than the first edition.
fn update_features(features: &mut DescriptorProto) {
    let values = features.enum_type.iter_mut().flat_map(|it| &mut it.value);
    values
        .filter(|it| it.name() == "NONE")
        .for_each(|it| it.number = Some(3));
    features.extension_range = vec![ExtensionRange {
        start: Some(1_000),
        end: Some(10_001),
        options: None,
    }];
}

pub(super) fn file(path: &str) -> Option<FileDescriptorProto> {
    if let Some(name) = path.strip_prefix("google/protobuf/") {
        if let Some((_, body)) = LANGUAGE_FEATURES.iter().find(|it| it.0 == name) {
            let text = format!("package pb; import 'google/protobuf/descriptor.proto'; {body}");
            return Some(protox_parse::parse(path, &text).expect("the built-in files are valid"));
        }
        let mut file = DescriptorPool::global()
            .get_file_by_name(path)?
            .file_descriptor_proto()
            .clone();
        let messages = file.message_type.iter_mut();
        messages
            .filter(|it| it.name() == "FeatureSet")
            .for_each(update_features);
        return Some(file);
    }
    let (directory, name) = path.strip_suffix(".proto")?.rsplit_once('/')?;
    let body = match (directory, name) {
        ("google/type", _) => GOOGLE_TYPES.iter().find(|(known, _)| *known == name)?.1,
        ("confluent", "meta") => META,
        ("confluent/type", "decimal") => {
            "message Decimal { bytes value = 1; uint32 precision = 2; int32 scale = 3; }"
        }
        ("confluent/type", "variant") => "message Variant { bytes metadata = 1; bytes value = 2; }",
        // Some clients are generated from this path.
        ("confluent/types", "decimal") => "import public 'confluent/type/decimal.proto';",
        _ => return None,
    };
    let text = format!(
        "syntax = 'proto3'; package {}; {body}",
        directory.replace('/', ".")
    );
    Some(protox_parse::parse(path, &text).expect("the built-in files are valid"))
}

/// Returns the declarations of the options that need no import: Protobuf's and Confluent's.
pub(super) fn options() -> &'static DescriptorPool {
    static POOL: LazyLock<DescriptorPool> = LazyLock::new(|| {
        let paths = ["google/protobuf/descriptor.proto", "confluent/meta.proto"];
        let mut pool = DescriptorPool::new();
        pool.add_file_descriptor_protos(paths.into_iter().filter_map(file))
            .expect("the built-in files are valid");
        pool
    });
    &POOL
}
