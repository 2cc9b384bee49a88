use super::*;

fn providers(more: &[(&str, &str)]) -> Providers {
    let classes = [("file", "File"), ("dir", "Directory"), ("env", "EnvVar")];
    let mut settings = BTreeMap::from(classes.map(|(name, class)| {
        let key = format!("config.providers.{name}.class");
        (key, format!("{PACKAGE}{class}ConfigProvider"))
    }));
    settings.insert(CONFIG_PROVIDERS.to_owned(), "file, dir,env".to_owned());
    for (key, value) in more {
        settings.insert(format!("config.providers.{key}"), (*value).to_owned());
    }
    Providers::new(|key| settings.get(key).map(String::as_str))
}

fn secrets() -> (tempfile::TempDir, String) {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path();
    std::fs::create_dir(path.join("open")).unwrap();
    std::fs::write(path.join("open/p"), "a=old\na=one\nb=${env:PATH}").unwrap();
    std::fs::write(path.join("token"), "\u{feff}two\r\n").unwrap();
    let path = path.display().to_string();
    (directory, path)
}

#[test]
fn each_provider_replaces_its_references_once() {
    let (_directory, root) = secrets();
    let resolve = |value: &str| providers(&[]).resolve(&value.replace("ROOT", &root));
    let both = resolve("<${file:ROOT/open/p:a}|${dir:ROOT:token}|${name}>");
    assert_eq!(both.unwrap(), "<one|two|${name}>");
    assert_eq!(resolve("${file:ROOT/open/p:b}").unwrap(), "${env:PATH}");
    let path = std::env::var("PATH").unwrap();
    assert_eq!(resolve("${env:PATH}").unwrap(), path);
}

#[test]
fn a_reference_that_cannot_be_resolved_is_an_error() {
    let (_directory, root) = secrets();
    for (value, expected) in [
        ("${hunter:2}", "does not list that provider"),
        ("${env:MILENA_NOT_SET}", "is not set"),
        ("${env:}", "is not set"),
        ("${env:PATH:-default}", "no default value"),
        ("${file:a}", "needs a path"),
        ("${file:ROOT/none:a}", "No such file"),
        ("${file:ROOT/open/p:c}", "no such key"),
        ("${dir:ROOT:open}", "Is a directory"),
    ] {
        let error = providers(&[]).resolve(&value.replace("ROOT", &root));
        let error = error.unwrap_err().to_string();
        assert!(error.contains(expected), "{value}: {error}");
        assert!(!error.contains("hunter"), "{error}");
    }
}

#[test]
fn parameters_restrict_what_a_provider_reads() {
    let (_directory, root) = secrets();
    let open = format!("{root}/open");
    let providers = providers(&[
        ("file.param.allowed.paths", &open),
        ("dir.param.allowed.paths", &open),
        ("env.param.allowlist.pattern", r"PAT|MILENA_\w+"),
    ]);
    providers.validate().unwrap();
    let resolve = |value: &str| providers.resolve(&value.replace("ROOT", &root));
    assert_eq!(resolve("${file:ROOT/open/p:a}").unwrap(), "one");
    for (value, expected) in [
        ("${file:ROOT/open/../token:two}", "outside allowed.paths"),
        ("${dir:ROOT:token}", "outside allowed.paths"),
        ("${dir:ROOT/open:../token}", "a file in the directory"),
        ("${env:PATH}", "does not match"),
    ] {
        let error = resolve(value).unwrap_err().to_string();
        assert!(error.contains(expected), "{value}: {error}");
    }
    assert!(providers.reads("config.providers.dir.param.allowed.paths"));
    assert!(!providers.reads("config.providers.env.param.allowed.paths"));
}

#[test]
fn a_misconfigured_provider_fails_validation() {
    for setting in [
        ("file.class", "com.example.FileConfigProvider"),
        ("file.param.allowed.paths", "src"),
        ("env.param.allowlist.pattern", "("),
    ] {
        let error = providers(&[setting]).validate().unwrap_err().to_string();
        assert!(error.contains(setting.0), "{error}");
    }
}
