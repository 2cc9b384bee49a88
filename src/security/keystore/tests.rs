use super::*;

macro_rules! file {
    ($name:literal) => {
        include_bytes!(concat!("../../../tests/fixtures/keystores/", $name)).as_slice()
    };
}

const PASSWORD: Passwords<'_> = Passwords {
    store: Some("secret"),
    key: None,
};

fn certificate() -> Vec<u8> {
    let store = Keystore::open(file!("certificate.pem"), Passwords::default());
    store.expect("PEM").trusted.remove(0)
}

#[test]
fn files_from_every_tool_yield_the_same_key_and_certificate() {
    let of_key = Passwords {
        key: Some("another"),
        ..PASSWORD
    };
    let expected = certificate();
    let mut found = Vec::new();
    for (name, bytes, passwords) in [
        ("keytool.p12", file!("keytool.p12"), PASSWORD),
        ("keytool-legacy.p12", file!("keytool-legacy.p12"), PASSWORD),
        ("keytool.jks", file!("keytool.jks"), of_key),
        ("openssl.p12", file!("openssl.p12"), PASSWORD),
        ("openssl-legacy.p12", file!("openssl-legacy.p12"), PASSWORD),
        ("bouncycastle.p12", file!("bouncycastle.p12"), PASSWORD),
        (
            "bouncycastle-no-password.p12",
            file!("bouncycastle-no-password.p12"),
            Passwords::default(),
        ),
        ("encrypted.pem", file!("encrypted.pem"), PASSWORD),
    ] {
        let store = Keystore::open(bytes, passwords);
        let mut store = store.unwrap_or_else(|error| panic!("{name}: {error}"));
        let entry = store.keys.remove(0);
        assert_eq!(entry.chain, [expected.as_slice()], "{name}");
        let PrivateKey::Pkcs8(key) = entry.key else {
            panic!("{name} has a key in PKCS #8");
        };
        // Compare only the private scalar; some tools append attributes and the public key.
        let secret = key.windows(34).find(|part| part.starts_with(&[0x04, 0x20]));
        found.push(secret.expect("the private scalar").to_vec());
    }
    found.dedup();
    assert_eq!(found.len(), 1);
}

#[test]
fn truststores_load_with_or_without_javas_trust_attribute() {
    for bytes in [
        file!("trusted.p12"),
        file!("trusted.jks"),
        file!("openssl-trusted.p12"),
    ] {
        let store = Keystore::open(bytes, PASSWORD).expect("a truststore");
        assert_eq!(store.trusted, [certificate()]);
        assert!(store.keys.is_empty());
    }
    // As in Java, the certificate of a key is trusted too.
    let store = Keystore::open(file!("keytool.p12"), PASSWORD).expect("a keystore");
    assert_eq!(store.anchors().collect::<Vec<_>>(), [certificate()]);
}

#[test]
fn wrong_password_is_reported() {
    let wrong = Passwords {
        store: Some("guess"),
        key: None,
    };
    for bytes in [
        file!("keytool.p12"),
        file!("keytool-legacy.p12"),
        file!("keytool.jks"),
        file!("openssl.p12"),
        file!("encrypted.pem"),
    ] {
        assert_eq!(Keystore::open(bytes, wrong), Err(KeystoreError::Password));
    }
}

#[test]
fn pem_on_a_single_line_is_accepted() {
    let text = std::str::from_utf8(file!("sec1.pem")).expect("text");
    let lines = Keystore::open(text.as_bytes(), Passwords::default());
    let one = Keystore::open(text.replace('\n', " ").as_bytes(), Passwords::default());
    assert_eq!(lines, one);
    let store = lines.expect("a key");
    assert!(matches!(store.keys[0].key, PrivateKey::Sec1(_)));
    assert_eq!(format!("{:?}", store.keys[0].key), "PrivateKey");
}

#[test]
fn comments_in_pem_files_are_ignored() {
    for comment in [
        &b"Zertifikat f\xfcr den Broker\n"[..],
        b"# Paste everything from -----BEGIN CERTIFICATE----- on\n",
        b"# -----BEGIN CERTIFICATE-----\n# AAAA\n# -----END CERTIFICATE-----\n",
        b"\xef\xbb\xbf",
    ] {
        let file = [comment, file!("certificate.pem"), comment].concat();
        let store = Keystore::open(&file, Passwords::default()).unwrap();
        assert_eq!(store.trusted, [certificate()]);
    }
}

#[test]
fn corrupt_files_never_panic() {
    // Without a password the JKS checksum is skipped, so corrupt bytes reach the parser.
    for (bytes, passwords) in [
        (file!("openssl-trusted.p12"), PASSWORD),
        (file!("trusted.jks"), Passwords::default()),
        (file!("keytool.jks"), Passwords::default()),
        (file!("certificate.pem"), Passwords::default()),
    ] {
        for at in (0..bytes.len()).step_by(7) {
            let _ = Keystore::open(&bytes[..at], passwords);
            let mut changed = bytes.to_vec();
            // The iteration count at the end is skipped below; corrupting it only makes the test
            // slow.
            changed[at] = 0x7f;
            if bytes.starts_with(&[0x30]) && at > bytes.len() - 24 {
                continue;
            }
            let _ = Keystore::open(&changed, passwords);
        }
    }
    let odd: [&[u8]; 3] = [b"", b"no keystore", &[0xce, 0xce, 0xce, 0xce, 0, 0]];
    assert!(
        odd.iter()
            .all(|bytes| Keystore::open(bytes, PASSWORD).is_err())
    );
}
