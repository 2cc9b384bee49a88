//! Builds the OAUTHBEARER token with which Amazon MSK authenticates an IAM identity.
//!
//! The token is a URL for the action `kafka-cluster:Connect`, presigned with Signature Version 4.

use std::fmt::{self, Write as _};

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ring::{digest, hmac};

use milena_wire::model::Timestamp;

const SERVICE: &str = "kafka-cluster";
const ALGORITHM: &str = "AWS4-HMAC-SHA256";
const LIFETIME_SECONDS: u32 = 900;

/// The credentials of an AWS identity.
#[derive(Clone, PartialEq, Eq)]
pub struct AwsKeys {
    /// The access key id.
    pub key_id: String,
    /// The secret access key.
    pub secret: String,
    /// Set for temporary credentials.
    pub session_token: Option<String>,
}

impl fmt::Debug for AwsKeys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("AwsKeys")
    }
}

impl AwsKeys {
    /// Returns a token for the clusters of a region, which is valid for 15 minutes from `now`.
    pub fn msk_token(&self, region: &str, now: Timestamp) -> String {
        let time = chrono::DateTime::from_timestamp_millis(now.0).unwrap_or_default();
        let date = time.format("%Y%m%d").to_string();
        let time = time.format("%Y%m%dT%H%M%SZ");
        let host = format!("kafka.{region}.amazonaws.com");
        let scope = [&date, region, SERVICE, "aws4_request"];
        let credential = escape(&format!("{}/{}", self.key_id, scope.join("/")));
        let session = self.session_token.as_deref().map(escape);
        let session = session.map(|it| format!("&X-Amz-Security-Token={it}"));
        // The signature covers the parameters in alphabetical order.
        let query = format!(
            "Action={SERVICE}%3AConnect&X-Amz-Algorithm={ALGORITHM}&X-Amz-Credential={credential}\
             &X-Amz-Date={time}&X-Amz-Expires={LIFETIME_SECONDS}{}&X-Amz-SignedHeaders=host",
            session.unwrap_or_default()
        );
        let request = format!("GET\n/\n{query}\nhost:{host}\n\nhost\n{}", sha256(""));
        let signed = format!(
            "{ALGORITHM}\n{time}\n{}\n{}",
            scope.join("/"),
            sha256(&request)
        );
        let first_key = format!("AWS4{}", self.secret).into_bytes();
        let signature = scope
            .iter()
            .chain([&&*signed])
            .fold(first_key, |key, text| {
                let key = hmac::Key::new(hmac::HMAC_SHA256, &key);
                hmac::sign(&key, text.as_bytes()).as_ref().to_vec()
            });
        let signature = hex(&signature);
        URL_SAFE_NO_PAD.encode(format!(
            "https://{host}/?{query}&X-Amz-Signature={signature}&User-Agent=milena"
        ))
    }
}

fn sha256(text: &str) -> String {
    hex(digest::digest(&digest::SHA256, text.as_bytes()).as_ref())
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().fold(String::new(), |mut text, byte| {
        let _ = write!(text, "{byte:02x}");
        text
    })
}

/// Escapes all but the unreserved characters of RFC 3986.
fn escape(text: &str) -> String {
    let form = super::client_credentials::form_encode(text, "~");
    form.replace('+', "%20").replace('*', "%2A")
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The signatures are those of `aws-msk-iam-sasl-signer-python` 1.0.2.
    #[test]
    fn a_token_has_the_signature_of_amazons_signer() {
        for (session_token, signature) in [
            (
                None,
                "71c9a68ff2c90478802cf3d92a91d6c72fdd9106ed4fa0b9cb40bf8b742b2912",
            ),
            (
                Some("session/token+= *~"),
                "fe6942d296cff989710a57e32484dee68aac8b576b57c08a25c3f98a4437136b",
            ),
        ] {
            let keys = AwsKeys {
                key_id: "AKIDEXAMPLE".to_owned(),
                secret: "secret/key+1".to_owned(),
                session_token: session_token.map(str::to_owned),
            };
            let token = keys.msk_token("eu-west-1", Timestamp(1_767_225_600_000));
            let url = String::from_utf8(URL_SAFE_NO_PAD.decode(token).unwrap()).unwrap();
            assert!(
                url.contains(&format!("&X-Amz-Signature={signature}&")),
                "{url}"
            );
        }
    }
}
