//! The three kinds of connection file.

use serde_json::{Value, json};

use crate::{Connection, ConnectionReading, ConnectionSource, ErrorKind, Result, read_connection};

const PEM: &str = "-----BEGIN CERTIFICATE-----\nMIIB\n-----END CERTIFICATE-----\n";

fn vault(number: u8, url: &str) -> Value {
    json!({
        "cluster_id": format!("{number:032x}"), "name": "demo", "ca_file": "ca.pem", "tenant": null,
        "endpoints": [{"node": 1, "seat": 1, "dc": "dc1", "url": url, "ops_url": null}],
    })
}

/// Reads like a host, and also returns the paths that were asked for.
fn read(
    file: &Value,
    account: Option<&str>,
    platform_trust: bool,
) -> Result<(Connection, Vec<String>)> {
    let mut source = ConnectionSource {
        text: file.to_string(),
        files: None,
        account: account.map(String::from),
        platform_trust,
    };
    let mut asked = Vec::new();
    loop {
        let path = match read_connection(source.clone())? {
            ConnectionReading::Ready { connection } => return Ok((*connection, asked)),
            ConnectionReading::Missing { path } => path,
        };
        let text = match path.as_str() {
            "a/vault.json" => vault(1, "https://a").to_string(),
            "b/vault.json" => vault(2, "https://b").to_string(),
            "itself.json" => file.to_string(),
            _ => PEM.into(),
        };
        source
            .files
            .get_or_insert_default()
            .insert(path.clone(), text);
        asked.push(path);
    }
}

#[test]
fn the_file_of_one_vault_needs_its_authority_unless_the_platform_has_one() {
    let (pinned, asked) = read(&vault(1, " HTTPS://a:8443/ "), None, false).unwrap();
    assert_eq!(
        (pinned.current.ca_pem.as_deref(), asked),
        (Some(PEM), vec!["ca.pem".into()])
    );
    assert_eq!(pinned.current.endpoints[0].url, "https://a:8443");
    assert_eq!(pinned.current.nfd_guess, Some(true));
    let (public, asked) = read(&vault(1, "https://a"), None, true).unwrap();
    assert_eq!((public.current.ca_pem, asked.len()), (None, 0));
}

#[test]
fn paths_start_at_the_folder_of_the_file_that_names_them() {
    let file = json!({"current": "b/vault.json", "previous": "a/vault.json"});
    let (connection, asked) = read(&file, None, false).unwrap();
    assert_eq!(
        asked,
        ["b/vault.json", "b/ca.pem", "a/vault.json", "a/ca.pem"]
    );
    let in_one_text = serde_json::to_value(&connection).unwrap();
    assert_eq!(
        read(&in_one_text, None, false).unwrap(),
        (connection, vec![])
    );
}

#[test]
fn an_account_belongs_to_the_last_range_that_starts_at_or_below_its_hash() {
    // The hash of "bob" begins with 81b6.
    for (start, url) in [
        ("8000", "https://b"),
        ("81B6", "https://b"),
        ("81b7", "https://a"),
    ] {
        let file = json!({"ranges": [
            {"start": "0000", "current": "a/vault.json"},
            {"start": start, "current": "b/vault.json", "previous": "a/vault.json"},
        ]});
        let (connection, _) = read(&file, Some("bob"), false).unwrap();
        assert_eq!(connection.current.endpoints[0].url, url);
        assert_eq!(connection.previous.is_some(), url == "https://b");
    }
}

#[test]
fn plain_http_is_only_for_this_machine_without_an_authority() {
    for (url, platform_trust, expected) in [
        ("http://localhost:8701/node/1", true, true),
        ("http://[::1]:8701", true, true),
        ("https://[::1]", false, true),
        ("http://localhost:8701", false, false),
        ("http://localhost.example", true, false),
        ("http://localhost:1@example", true, false),
        ("https://a:0", true, false),
        ("https://a:65536", true, false),
        ("https://::1", true, false),
        ("https://a?b", true, false),
        ("https://", true, false),
        ("a:8443", true, false),
    ] {
        assert_eq!(
            read(&vault(1, url), None, platform_trust).is_ok(),
            expected,
            "{url}"
        );
    }
}

#[test]
fn without_an_authority_one_url_cannot_stand_for_two_nodes() {
    let mut two_seats = vault(1, "https://a");
    let second = json!({"node": 2, "seat": 2, "url": "https://A/"});
    two_seats["endpoints"].as_array_mut().unwrap().push(second);
    let two_vaults = json!({"current": vault(1, "https://a"), "previous": vault(2, "https://a")});
    for file in [two_seats, two_vaults] {
        let error = read(&file, None, true).unwrap_err();
        assert!(error.message.contains("https://a twice"), "{error}");
        assert!(read(&file, None, false).is_ok());
    }
}

#[test]
fn a_malformed_file_is_explained() {
    let changed = |field: &str, value: Value| {
        let mut file = vault(1, "https://a");
        file[field] = value;
        file
    };
    let ranges = |starts: &[&str]| {
        let range = |start| json!({"start": start, "current": "a/vault.json"});
        json!({"ranges": starts.iter().map(range).collect::<Vec<_>>()})
    };
    for (file, cause) in [
        (json!([]), "not a JSON object"),
        (json!({}), "missing field `endpoints`"),
        (json!({"endpoints": []}), "missing field `cluster_id`"),
        (changed("cluster_id", json!("demo")), "not a UUID"),
        (changed("endpoints", json!([])), "endpoints"),
        (changed("ca_file", Value::Null), "names no authority"),
        (changed("ca_pem", json!("text")), "no certificate"),
        (
            json!({"current": "a/vault.json"}),
            "either `previous` or `retired`",
        ),
        (
            json!({"current": "a/vault.json", "previous": "a/vault.json"}),
            "one vault twice",
        ),
        (
            json!({"current": "a/vault.json", "previous": "itself.json"}),
            "itself.json: it names two",
        ),
        (ranges(&["0000", "8000"]), "give the account's name"),
        (ranges(&["0001"]), "ranges[0].start must be \"0000\""),
        (ranges(&["0000", "800"]), "ranges[1].start must be four"),
        (ranges(&["0000", "0000"]), "sort the ranges"),
    ] {
        let error = read(&file, None, false).unwrap_err();
        assert_eq!(error.kind, ErrorKind::ConnectionFile);
        assert!(error.message.contains(cause), "{error}");
    }
}
