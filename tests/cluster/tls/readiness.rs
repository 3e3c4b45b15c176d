//! Nodes that are shut out of their cluster are not ready, and their peers are.

use super::operator::{Operator, snippet};
use meridian_harness::{Cluster, NodeProcess, Program, Scratch, wait_until};
use std::time::SystemTime;

/// Starts n1 and n2: neither has a third node to tell it which of the two is wrong.
fn start(operator: &Operator) -> Cluster {
    operator.run("meridian tls issue n2 --dir authority --out n2-tls");
    let (mut cluster, _) = operator.prepare(&["n1", "n2"], &["--shards=4"]);
    cluster.start_nodes().expect("the cluster starts");
    cluster.wait_converged().expect("the nodes connect");
    cluster
}

/// Waits until `bad` is not ready for a reason. Then checks that `good` is ready, also after some
/// more failed handshakes.
#[track_caller]
fn check_shut_out(good: &NodeProcess, bad: &NodeProcess, reason: &str) {
    let ask = |node: &NodeProcess| node.get("/readyz").expect("the node answers");
    wait_until(|| ask(bad).text().contains(reason), || ask(bad).text() + &bad.log());
    let refused = || bad.metric("meridian_peers_refused_total").expect("the node answers");
    let before = refused();
    good.wait_for_log("cannot connect to another node");
    wait_until(|| refused() >= before + 2, || bad.log());
    assert_eq!([ask(good).status, ask(bad).status], [200, 503], "{}", ask(good).text());
}

/// Gives n2 a new certificate, and waits until it is back.
fn renew(operator: &Operator, cluster: &mut Cluster) {
    operator.run(&snippet("n1-new").replace("n1", "n2"));
    cluster.nodes[1].wait_ready().expect("the node becomes ready");
    cluster.wait_converged().expect("the nodes connect");
}

/// Waits for the next second, because certificates have no finer times.
fn let_certificates_age() {
    let second = || SystemTime::UNIX_EPOCH.elapsed().expect("it is after 1970").as_secs();
    let issued = second();
    wait_until(|| second() > issued, String::new);
}

#[test]
fn a_node_with_an_expired_certificate_is_not_ready_until_it_is_renewed() {
    let operator = Operator::new("tls-expired");
    let mut cluster = start(&operator);
    cluster.nodes[1].terminate().unwrap();
    operator.run(
        "names=$(openssl x509 -in n2-tls/node.pem -noout -ext subjectAltName | grep -o 'DNS:[^,]*' | paste -sd, -)
        openssl req -new -key n2-tls/node.key -subj /CN=n2 | openssl x509 -req -days 0 -out n2-tls/node.pem \
            -CA authority/ca.pem -CAkey authority/ca.key -extfile <(echo subjectAltName=$names)",
    );
    let_certificates_age();
    cluster.nodes[1].restart_unready().unwrap();
    check_shut_out(&cluster.nodes[0], &cluster.nodes[1], "its certificate has expired");
    renew(&operator, &mut cluster);
}

#[test]
fn a_node_whose_clock_is_before_the_certificates_of_its_peers_is_not_ready() {
    let scratch = Scratch::new("tls-early");
    let compiler = Program::new("cc").words("-shared -fPIC -x c - -o clock.so");
    compiler.current_dir(scratch.path()).input(include_str!("../../api/backup/clock.c")).run().unwrap();
    let mut cluster = Cluster::start(scratch.path(), 3).unwrap();
    cluster.wait_healthy().unwrap();
    let early = &mut cluster.nodes[2];
    early.terminate().unwrap();
    early.set_env("LD_PRELOAD", scratch.path().join("clock.so"));
    early.set_env("CLOCK_AHEAD_S", "-259200");
    early.restart_unready().unwrap();
    check_shut_out(&cluster.nodes[0], &cluster.nodes[2], "check its clock");
}

#[test]
fn a_revoked_node_is_not_ready_whether_or_not_it_has_the_list() {
    let operator = Operator::new("tls-revoked");
    let mut cluster = start(&operator);
    operator.reload(&cluster.nodes[0], &snippet("tls revoke").replace("n3", "n2"));
    check_shut_out(&cluster.nodes[0], &cluster.nodes[1], "refuses it: its certificate is revoked");
    operator.reload(&cluster.nodes[1], "cp authority/crl.pem n2-tls/");
    check_shut_out(&cluster.nodes[0], &cluster.nodes[1], "not ready: its certificate is revoked");
    renew(&operator, &mut cluster);
    // A peer that is merely away refuses nothing.
    cluster.nodes[0].kill().unwrap();
    cluster.wait_alone(1).unwrap();
    assert_eq!(cluster.nodes[1].get("/readyz").unwrap().status, 200);
}

#[test]
fn of_two_nodes_that_refuse_each_other_the_one_that_missed_the_rotation_is_not_ready() {
    let operator = Operator::new("tls-missed");
    let mut cluster = start(&operator);
    operator.run(
        "for n in n3 n4; do meridian tls issue $n --dir authority; done; meridian tls revoke n4 --dir authority",
    );
    let_certificates_age();
    operator.reload(&cluster.nodes[0], snippet("tls rotate"));
    operator.reload(&cluster.nodes[0], snippet("n1-new"));
    // Only now does n1 begin to dial. An earlier attempt could succeed with its old certificate.
    cluster.nodes[1].terminate().unwrap();
    cluster.nodes[1].restart_unready().unwrap();
    check_shut_out(&cluster.nodes[0], &cluster.nodes[1], "missed a rotation");

    let said = operator.run("meridian tls rotate --dir authority --finish");
    assert!(said.contains("no new certificate, and would be shut out: n2, n3\n"), "{said}");
    operator.reload(&cluster.nodes[0], "cp authority/ca.pem n1-tls/");
    check_shut_out(&cluster.nodes[0], &cluster.nodes[1], "missed a rotation");
    renew(&operator, &mut cluster);
}

#[test]
fn a_lost_authority_is_replaced_while_the_nodes_run() {
    let operator = Operator::new("tls-lost");
    let cluster = start(&operator);
    let [n1, n2] = &cluster.nodes[..] else { panic!("two nodes") };
    operator.run("rm -r authority");
    operator.reload(n1, snippet("cluster.json authority"));
    operator.reload(n2, "cat authority/ca.pem >>n2-tls/ca.pem");
    for node in [n1, n2] {
        operator.reload(node, &snippet("n1-next").replace("n1", node.name()));
    }
    for node in [n1, n2] {
        operator.reload(node, &format!("cp authority/ca.pem {}-tls/", node.name()));
        node.wait_for_log("has a new certificate");
    }
    cluster.wait_converged().unwrap();
    assert!(!n1.log().contains("no longer trusted"), "{}", n1.log());
}
