//! Which certificates are those of node 7 in seat 2.

use crate::{CertificateCheck, ClusterId, Peer, check_certificate};

const CLUSTER: &str = "00112233-4455-6677-8899-aabbccddeeff";

fn der(tag: u8, parts: &[Vec<u8>]) -> Vec<u8> {
    let content = parts.concat();
    let length = match u16::try_from(content.len()).unwrap().to_be_bytes() {
        [0, short @ ..=0x7F] => vec![short],
        [0, low] => vec![0x81, low],
        [high, low] => vec![0x82, high, low],
    };
    [vec![tag], length, content].concat()
}

/// The parts of a certificate that are read, at their places.
fn certificate(uris: &[String], unit: &str, common_name: &str) -> Vec<u8> {
    let oid = |arc: u8, leaf: u8| der(0x06, &[vec![0x55, arc, leaf]]);
    let attribute = |leaf, text: &str| {
        der(
            0x31,
            &[der(0x30, &[oid(4, leaf), der(0x0C, &[text.into()])])],
        )
    };
    let subject = der(0x30, &[attribute(0x0B, unit), attribute(0x03, common_name)]);
    let issuer = der(0x30, &[attribute(0x0B, "seat 2"), attribute(0x03, "7")]);
    let mut names = vec![der(0x82, &["localhost".into()])];
    names.extend(uris.iter().map(|uri| der(0x86, &[uri.clone().into()])));
    let alternative = der(0x30, &[oid(0x1D, 0x11), der(0x04, &[der(0x30, &names)])]);
    let skipped = || der(0x30, &[vec![0; 150]]);
    let (version, serial) = (der(0xA0, &[]), der(0x02, &[vec![1]]));
    let extensions = der(0xA3, &[der(0x30, &[alternative])]);
    let fields = [
        version,
        serial,
        skipped(),
        issuer,
        skipped(),
        subject,
        skipped(),
        extensions,
    ];
    der(0x30, &[der(0x30, &fields), skipped()])
}

fn uri(node: &str) -> String {
    format!("quorumvault://{CLUSTER}/node/{node}")
}

fn is_accepted(certificate: &[u8]) -> bool {
    let peer = Peer {
        cluster_id: ClusterId::parse(CLUSTER),
        node: Some(7),
        seat: Some(2),
    };
    let certificate = certificate.into();
    check_certificate(CertificateCheck { peer, certificate }).is_ok()
}

#[test]
fn the_node_and_its_successors_are_accepted() {
    for (node, unit, common_name, expected) in [
        ("7", "seat 2", "7", true),
        ("7", "nodes", "a name", true),
        ("9", "seat 2", "9", true),
        ("3", "seat 2", "7", false),
        ("3", "seat 2", "9", false),
        ("3", "seat 2", "3", false),
        ("9", "seat 3", "9", false),
        ("9", "seat 22", "9", false),
        ("9", "nodes", "9", false),
    ] {
        let found = is_accepted(&certificate(&[uri(node)], unit, common_name));
        assert_eq!(found, expected, "{node}, {unit}, {common_name}");
    }
}

#[test]
fn a_certificate_needs_exactly_one_uri_of_a_node_of_the_cluster() {
    for uris in [
        vec![],
        vec![uri("7"), uri("7")],
        vec![uri("07")],
        vec![uri("+7")],
        vec![uri("7/")],
        vec![uri("7").replace("node", "operator")],
        vec![uri("7").replace("0011", "0012")],
        vec![uri("7").replace("aabb", "AABB")],
    ] {
        assert!(!is_accepted(&certificate(&uris, "seat 2", "7")), "{uris:?}");
    }
}

#[test]
fn a_part_of_a_certificate_is_refused() {
    let whole = certificate(&[uri("7")], "seat 2", "7");
    assert!((0..whole.len()).all(|length| !is_accepted(&whole[..length])));
}
