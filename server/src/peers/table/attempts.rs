//! The attempts to connect that are under way, and their limits.

use super::addresses::Target;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Instant;

/// Maximum number of simultaneous attempts to connect to an address. At the limit no new one is
/// made. A new attempt is made while older ones may still succeed.
const ATTEMPTS_MAX: usize = 8;
/// Maximum number of such further attempts that begin together, over all addresses. The others
/// wait: the cause may be a busy processor, and each attempt would take more of it.
const FURTHER_ATTEMPTS_MAX: usize = 3;

/// The open attempts of all addresses.
#[derive(Default)]
pub(in crate::peers) struct Attempts {
    open: BTreeMap<Target, usize>,
    /// The time of the last success at each address that still has open attempts.
    reached: BTreeMap<SocketAddr, Instant>,
}

impl Attempts {
    /// Returns the targets that get a new attempt, and counts these as open.
    pub(in crate::peers) fn begin(&mut self, mut targets: Vec<Target>) -> Vec<Target> {
        targets.sort_by_key(|target| self.open.get(target).copied());
        let mut further = 0;
        targets.retain(|target| {
            let attempts = self.open.entry(target.clone()).or_default();
            further += usize::from(*attempts > 0);
            let begins = *attempts == 0 || *attempts < ATTEMPTS_MAX && further <= FURTHER_ATTEMPTS_MAX;
            *attempts += usize::from(begins);
            begins
        });
        targets
    }

    /// Ends an attempt, with the time of its success if it had one. Returns the time at which an
    /// attempt last reached the same address.
    pub(in crate::peers) fn end(&mut self, target: &Target, succeeded: Option<Instant>) -> Option<Instant> {
        self.reached.extend(succeeded.map(|time| (target.address, time)));
        let reached = self.reached.get(&target.address).copied();
        self.open.retain(|other, attempts| {
            *attempts -= usize::from(other == target);
            *attempts > 0
        });
        if !self.open.keys().any(|other| other.address == target.address) {
            self.reached.remove(&target.address);
        }
        reached
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn target(port: u16) -> Target {
        Target { node: None, name: String::new(), address: ([127, 0, 0, 1], port).into() }
    }

    fn begin(attempts: &mut Attempts, ports: impl IntoIterator<Item = u16>) -> Vec<u16> {
        attempts.begin(ports.into_iter().map(target).collect()).iter().map(|it| it.address.port()).collect()
    }

    #[test]
    fn slow_handshakes_do_not_multiply_and_delay_no_first_attempt() {
        let attempts = &mut Attempts::default();
        assert_eq!(begin(attempts, 0..29).len(), 29);
        assert_eq!(begin(attempts, 0..29), [0, 1, 2]);
        assert_eq!(begin(attempts, 0..30), [29, 3, 4, 5]);
        let rounds = (0..20).map(|_| begin(attempts, [40, 41, 42]).len());
        assert_eq!(rounds.sum::<usize>(), 3 * ATTEMPTS_MAX, "a few are all tried in each round");
    }

    #[test]
    fn a_success_counts_only_for_the_open_attempts_of_its_address() {
        let (attempts, now) = (&mut Attempts::default(), Some(Instant::now()));
        assert_eq!(begin(attempts, [1, 1, 2]), [1, 1, 2]);
        attempts.end(&target(1), now);
        assert_eq!([2, 1].map(|port| attempts.end(&target(port), None)), [None, now]);
        assert!(attempts.open.is_empty() && attempts.reached.is_empty());
    }
}
