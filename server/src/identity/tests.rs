//! Tests of authorities, bundles and the development authority.

use super::authority::{Authority, NODE_DAYS};
use super::files::CLUSTER_FILE;
use super::*;
use std::path::Path;
use std::{fs, thread};
use uuid::Uuid;
use x509_parser::oid_registry::OID_SIG_ECDSA_WITH_SHA256;

fn authority(directory: &Path) -> Authority {
    Authority::init(directory).unwrap();
    Authority::read(directory).unwrap()
}

#[test]
fn a_bundle_belongs_to_one_node_and_can_be_read_again() {
    let dir = tempfile::tempdir().unwrap();
    let authority = authority(&dir.path().join("ca"));
    let bundle_dir = dir.path().join("n1");
    authority.issue_into(&bundle_dir, "n1", &[], NODE_DAYS).unwrap();
    let bundle = Bundle::read(&bundle_dir, "n1").unwrap();
    assert_eq!(bundle.cluster.node_of(&bundle.certificate.chain()[0]), Some(bundle.node()));
    assert_eq!(
        bundle.node(),
        authority.issue("n1", &[], 1).unwrap().node(),
        "the id depends only on the name"
    );
    assert_ne!(bundle.node(), authority.issue("n2", &[], 1).unwrap().node());
    let refused = Bundle::read(&bundle_dir, "n2").err().unwrap().to_string();
    assert!(refused.contains("does not belong to node \"n2\""), "{refused}");
    let refused = Bundle::read(&dir.path().join("ca"), "n1").err().unwrap().to_string();
    assert!(refused.contains("meridian tls issue n1"), "{refused}");
}

#[test]
fn authorities_and_nodes_get_keys_on_the_fast_curve() {
    let dir = tempfile::tempdir().unwrap();
    let bundle = authority(dir.path()).issue("n1", &[], 1).unwrap();
    let certificate = files::parsed(&bundle.certificate.chain()[0]);
    assert_eq!(certificate.public_key().parsed().unwrap().key_size(), 256);
    // rcgen signs with SHA-256 only if the authority's key is on P-256.
    assert_eq!(certificate.signature_algorithm.algorithm, OID_SIG_ECDSA_WITH_SHA256);
}

#[test]
fn nothing_is_overwritten() {
    let dir = tempfile::tempdir().unwrap();
    let authority = authority(dir.path());
    assert!(matches!(Authority::init(dir.path()), Err(IdentityError::Exists { .. })));
    authority.issue_into(&dir.path().join("n1"), "n1", &[], 1).unwrap();
    let again = authority.issue_into(&dir.path().join("n1"), "n1", &[], 1);
    assert!(matches!(again, Err(IdentityError::Exists { .. })));
}

#[test]
fn a_certificate_of_another_cluster_names_no_node_of_this_one() {
    let dir = tempfile::tempdir().unwrap();
    let ours = authority(&dir.path().join("a")).issue("n1", &[], 1).unwrap();
    let theirs = authority(&dir.path().join("b")).issue("n1", &[], 1).unwrap();
    assert_eq!(ours.cluster.node_of(&theirs.certificate.chain()[0]), None);
    assert_ne!(ours.node(), theirs.node());
}

#[test]
fn processes_that_start_together_make_one_development_authority() {
    let dir = tempfile::tempdir().unwrap();
    let home = dir.path().join("meridian");
    let starts: Vec<_> = (0..8)
        .map(|index| {
            let home = home.clone();
            thread::spawn(move || development::bundle(&home, &format!("n{index}"), &[]).unwrap().cluster.id)
        })
        .collect();
    let ids: Vec<Uuid> = starts.into_iter().map(|start| start.join().unwrap()).collect();
    assert!(ids.iter().all(|id| *id == ids[0]), "{ids:?}");
}

#[test]
fn an_unfinished_development_authority_is_created_again() {
    let dir = tempfile::tempdir().unwrap();
    Authority::init(dir.path()).unwrap();
    fs::write(dir.path().join(CLUSTER_FILE), "").unwrap();
    let cluster = || development::bundle(dir.path(), "n1", &[]).unwrap().cluster.id;
    assert_eq!(cluster(), cluster());
}

#[test]
fn the_development_authority_lies_where_xdg_says() {
    let find = |xdg: &str, home: &str| {
        let (xdg, home) = (xdg.to_owned(), home.to_owned());
        development::directory(move |name| match name {
            "XDG_DATA_HOME" => Some(xdg.clone().into()),
            _ => Some(home.clone().into()),
        })
        .map(|path| path.display().to_string())
    };
    assert_eq!(find("/data", "/home/ada").unwrap(), "/data/meridian/development");
    assert_eq!(find("", "/home/ada").unwrap(), "/home/ada/.local/share/meridian/development");
    assert_eq!(find("relative", "/home/ada").unwrap(), "/home/ada/.local/share/meridian/development");
    assert!(matches!(find("", ""), Err(IdentityError::NoHome)));
}

#[test]
fn a_proof_holds_only_for_its_node_its_challenge_and_a_trusted_certificate() {
    let dir = tempfile::tempdir().unwrap();
    let authority = authority(dir.path());
    let verifier = || authority.issue("n1", &[], 1).unwrap();
    authority.issue_into(&dir.path().join("n2"), "n2", &[], 1).unwrap();
    let n2 = Bundle::read(&dir.path().join("n2"), "n2").unwrap();
    let proof = n2.prove(b"one").unwrap();
    let n1 = verifier();
    assert_eq!(n1.verify_proof(n2.node(), b"one", &proof).unwrap(), n2.certificate.chain());
    assert!(n1.verify_proof(n2.node(), b"two", &proof).is_err());
    assert!(n1.verify_proof(n1.node(), b"one", &proof).is_err());
    for invalid in
        ["", r#"{"chain":[],"scheme":0,"signature":[]}"#, r#"{"chain":[[]],"scheme":0,"signature":[]}"#]
    {
        assert!(n1.verify_proof(n2.node(), b"one", invalid.as_bytes()).is_err());
    }
    authority.revoke_node("n2").unwrap();
    assert!(verifier().verify_proof(n2.node(), b"one", &proof).is_err());
}

#[test]
fn a_name_revokes_the_certificates_of_earlier_releases_and_no_later_one() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = authority(dir.path()).issue("n1", &[], 1).unwrap().cluster;
    // The releases left the serial numbers to rcgen, and kept no record.
    let key = rcgen::KeyPair::generate().unwrap();
    let mut params = rcgen::CertificateParams::default();
    params.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Constrained(0));
    fs::write(dir.path().join("ca.pem"), params.self_signed(&key).unwrap().pem()).unwrap();
    fs::write(dir.path().join("ca.key"), key.serialize_pem()).unwrap();
    let issuer = rcgen::Issuer::new(params, key);
    let [stolen, other] = ["n2", "n3"].map(|name| {
        let params = rcgen::CertificateParams::new([cluster.server_name(cluster.node_id(name))]).unwrap();
        [params.signed_by(&rcgen::KeyPair::generate().unwrap(), &issuer).unwrap().into()]
    });
    let authority = Authority::read(dir.path()).unwrap();
    assert_eq!(authority.revoke_node("n2").unwrap(), 0);
    let renewed = authority.issue("n2", &[], 1).unwrap();
    assert_eq!(renewed.verify(&stolen), Err(rustls::CertificateError::Revoked.into()));
    assert_eq!(renewed.verify(&other), Ok(cluster.node_id("n3")));
    assert!(!renewed.is_revoked());
}
